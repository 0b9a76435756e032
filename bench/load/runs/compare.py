"""Compares two runs, or two systems of one run, with a verdict on each figure (a metric such as throughput or
p99).

A figure has changed if the confidence interval of its ratio excludes 1, and the ratio exceeds the threshold;
see ``ratios.py``. The systems of one run get the same 95 % interval as in a report. Two runs get a 99 %
interval: comparing them is a test for regressions, which many figures must pass at once. A figure that may be
0 has no ratio, and has changed if its ranges do not overlap.

Failures are never treated as noise. A higher mean of failures over the repeats is worse, whatever the
threshold and the number of repeats. The exception: failed calls on both sides of a workload that kills
servers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from quorate.bench.load.runs.medians import (
    FAILED,
    FAILED_REPEATS,
    FAILURE_FIGURES,
    LOCKS_LOST,
    Medians,
    Spread,
    group,
    more_is_better,
    turn_by_turn,
)
from quorate.bench.load.runs.merging import BASE, merge
from quorate.bench.load.runs.ratios import REPEATS_MIN, STRICT, USUAL, Ratio, unpaired
from quorate.bench.load.runs.results import Run, Shape
from quorate.bench.load.runs.shapes import order
from quorate.bench.load.runs.summary import describe_failures, describe_warnings
from quorate.bench.load.runs.workloads import WORKLOADS

THRESHOLD: Final = 0.05
_NO_FAILURES: Final = Spread((0.0,))


class Verdict(StrEnum):
    """Whether a metric got better or worse, stayed the same, or has too few repeats to tell."""

    BETTER = "better"
    WORSE = "worse"
    SAME = "same within noise"
    TOO_FEW = "too few repeats"


@dataclass(frozen=True, slots=True)
class Compared:
    """The comparison of one metric that both sides measured."""

    subject: str
    """The system. If two systems are compared, the one that is not the base."""
    shape: Shape
    figure: str
    old: Spread
    new: Spread
    verdict: Verdict
    ratio: Ratio | None = None
    """The new side divided by the old one."""

    @property
    def change(self) -> float | None:
        """The relative change from the old median to the new one, or None if the old median is 0. Failure
        metrics use the means instead."""
        if self.figure in FAILURE_FIGURES:
            return self.new.mean / self.old.mean - 1 if self.old.mean else None
        return self.new.median / self.old.median - 1 if self.old.median else None


@dataclass(frozen=True, slots=True)
class Unmatched:
    """The metrics of one load that only one side measured."""

    subject: str
    shape: Shape
    side: str
    """The side that measured them: ``old``, ``new``, or the name of a system."""
    figures: tuple[str, ...]


@dataclass(slots=True)
class Comparison:
    """The verdicts on all metrics of a comparison."""

    confidence: float
    """The confidence level of the intervals."""
    lines: list[Compared] = field(default_factory=list)
    alone: list[Unmatched] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """Failures with their reasons, warnings, and other causes of a change, such as different hosts."""

    def of(self, verdict: Verdict) -> list[Compared]:
        """Returns the lines that have the given verdict."""
        return [line for line in self.lines if line.verdict is verdict]


def judge(
    name: str, old: Spread, new: Spread, threshold: float = THRESHOLD, ratio: Ratio | None = None
) -> Verdict:
    """Returns the verdict on the metric ``name``. ``ratio`` is the paired ratio if the two sides ran
    alternately; otherwise an unpaired ratio is computed."""
    ratio = ratio or unpaired(new.values, old.values, STRICT)
    if min(len(old.values), len(new.values)) < REPEATS_MIN or (ratio is not None and ratio.interval is None):
        return Verdict.TOO_FEW
    if ratio is None:
        is_clear, change = new.low > old.high or old.low > new.high, new.median - old.median
    else:
        is_clear, change = ratio.is_clear, (ratio.times - 1) * old.median
    if not is_clear or abs(change) <= threshold * old.median:
        return Verdict.SAME
    return Verdict.BETTER if (change > 0) is bool(more_is_better(name)) else Verdict.WORSE


def compare_runs(old: Run, new: Run, threshold: float = THRESHOLD) -> Comparison:
    """Compares two runs."""
    found = Comparison(STRICT, notes=list(_differences(old, new)))
    olds, news = _figures(old), _figures(new)
    if new.max_p99_ms is not None:
        # A rate search overloads the system on purpose, and a faster system is overloaded at rates that the
        # old run never tried. So failed calls at those rates do not count.
        for key in news.keys() - olds.keys():
            news[key].pop(FAILED.name, None)
    for key in sorted((*olds, *(key for key in news if key not in olds)), key=_place):
        _add(found, key, ("old", olds.get(key, {})), ("new", news.get(key, {})), threshold)
    return found


def compare_subjects(run: Run, base: str, threshold: float = THRESHOLD) -> Comparison:
    """Compares ``base``, as the new side, with each other system of a run."""
    found = Comparison(USUAL, notes=[f"{one.name}: {one.note}" for one in run.subjects if one.note])
    found.notes += _problems(run)
    medians, loads = _figures(run), {(load.subject, load.shape): load for load in group(run.measurements)}
    for peer in dict.fromkeys(subject for subject, _ in medians if subject != base):
        for shape in sorted({shape for subject, shape in medians if subject in (peer, base)}, key=_by_load):
            theirs, ours = (medians.get((name, shape), {}) for name in (peer, base))
            sides = [loads[name, shape] for name in (base, peer) if (name, shape) in loads]
            _add(found, (peer, shape), (peer, theirs), (base, ours), threshold, sides)
    return found


def _add(
    found: Comparison,
    key: tuple[str, Shape],
    old: tuple[str, dict[str, Spread]],
    new: tuple[str, dict[str, Spread]],
    threshold: float,
    turns: Sequence[Medians] = (),
) -> None:
    """Compares the metrics of one load, and adds the results to ``found``. ``turns`` holds the new and the
    old side if they ran alternately."""
    subject, shape = key
    olds, news = old[1], new[1]
    for name, now in news.items():
        if name in FAILURE_FIGURES:
            was = olds.get(name, _NO_FAILURES)
            if was.high or now.high or (name == LOCKS_LOST and name in olds):
                verdict = _judge_failures(name, shape, was, now, threshold)
                found.lines.append(Compared(subject, shape, name, was, now, verdict=verdict))
        elif name in olds:
            was = olds[name]
            ratio = (
                turn_by_turn(turns[0], turns[1], name) if turns else unpaired(now.values, was.values, STRICT)
            )
            verdict = judge(name, was, now, threshold, ratio)
            found.lines.append(Compared(subject, shape, name, was, now, verdict=verdict, ratio=ratio))
    for (side, mine), others in ((old, news), (new, olds)):
        if only := tuple(name for name in mine if name not in others and name not in FAILURE_FIGURES):
            found.alone.append(Unmatched(subject, shape, side, only))


def _judge_failures(name: str, shape: Shape, old: Spread, new: Spread, threshold: float) -> Verdict:
    workload = WORKLOADS.get(shape.workload)
    if name == FAILED.name and old.high and new.high and workload is not None and workload.ends_servers:
        return judge(name, old, new, threshold)
    if new.mean == old.mean:
        return Verdict.SAME
    return Verdict.WORSE if new.mean > old.mean else Verdict.BETTER


def _figures(run: Run) -> dict[tuple[str, Shape], dict[str, Spread]]:
    """Returns the metrics that can be better or worse, by system and load. Loads whose repeats all failed are
    included."""
    found = {
        (load.subject, load.shape): {
            name: spread for name, spread in load.figures.items() if more_is_better(name) is not None
        }
        for load in group(run.measurements)
    }
    passed = Counter((one.subject, one.shape) for one in run.measurements)
    failed = Counter((one.subject, one.shape) for one in run.failed)
    for key in passed + failed:
        found.setdefault(key, {})[FAILED_REPEATS] = Spread((0.0,) * passed[key] + (100.0,) * failed[key])
    return found


def _problems(run: Run) -> list[str]:
    """The warnings and failures of a run, a line for each."""
    merged = merge([run], BASE)
    return [*describe_warnings(merged), *map(describe_failures, merged.failures)]


def _place(key: tuple[str, Shape]) -> tuple[Any, ...]:
    """The sort key of a load on a system."""
    return (key[0], *_by_load(key[1]))


def _by_load(shape: Shape) -> tuple[Any, ...]:
    return (shape.workload, *order(shape))


def _differences(old: Run, new: Run) -> Iterable[str]:
    """Yields notes on different hosts, different versions and failures, since these can also change the
    metrics."""
    for name, was, now in old.machine.differences(new.machine):
        yield f"the hosts differ: {name} was {was}, now {now}"
    versions = {one.name: one.version for one in old.subjects}
    for one in new.subjects:
        was = versions.get(one.name, one.version)
        if was != one.version:
            yield f"{one.name}: version {was or 'unknown'} before, {one.version or 'unknown'} now"
    for side, run in (("old", old), ("new", new)):
        yield from (f"{side}: {problem}" for problem in _problems(run))


def counts(comparison: Comparison) -> str:
    """The number of figures with each verdict, as one line."""
    parts: Sequence[str] = [f"{len(comparison.of(verdict))} {verdict}" for verdict in Verdict]
    return f"{len(comparison.lines)} figures: {', '.join(parts)}"
