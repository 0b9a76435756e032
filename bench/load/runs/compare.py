"""Compares two runs, or two systems within one run, and gives a verdict on each figure. A figure is a metric
such as throughput or p99 latency.

A figure has changed if the confidence interval of its ratio excludes 1, and the ratio exceeds the threshold;
see ``ratios.py``. Comparing two systems within one run uses the same 95 % interval as a report. Comparing two
runs uses a 99 % interval, because it is a regression test that many figures must pass at once. A figure that
may be 0 has no ratio. Such a figure has changed if its old and new ranges do not overlap.

Failures are never treated as noise. The side with more failures per repeat is worse, whatever the threshold
and the number of repeats. There is one exception. If a workload kills servers and both sides have failed
calls, those calls are judged like any other figure.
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
    group_repeats,
    more_is_better,
    ratio_by_repeat,
)
from quorate.bench.load.runs.merging import BASE, merge
from quorate.bench.load.runs.ratios import (
    REPEATS_MIN,
    STRICT_CONFIDENCE,
    USUAL_CONFIDENCE,
    Ratio,
    unpaired_ratio,
)
from quorate.bench.load.runs.results import Run, Shape
from quorate.bench.load.runs.shapes import shape_order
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
class FigureComparison:
    """The comparison of one metric that both sides measured."""

    subject: str
    """The name of the system. When two systems are compared, this names the system that is not the base."""
    shape: Shape
    figure: str
    old: Spread
    new: Spread
    verdict: Verdict
    ratio: Ratio | None = None
    """The ratio of the new value to the old value."""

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
    """The side of the comparison that measured the metrics in ``figures``: ``old``, ``new``, or the name of a
    system."""
    figures: tuple[str, ...]


@dataclass(slots=True)
class Comparison:
    """The verdicts on all metrics of a comparison."""

    confidence: float
    """The confidence level of the intervals."""
    lines: list[FigureComparison] = field(default_factory=list)
    alone: list[Unmatched] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """Failures with their reasons, warnings, and other causes of a change, such as different hosts."""

    def with_verdict(self, verdict: Verdict) -> list[FigureComparison]:
        """Returns the lines that have the given verdict."""
        return [line for line in self.lines if line.verdict is verdict]


def judge(
    name: str, old: Spread, new: Spread, threshold: float = THRESHOLD, ratio: Ratio | None = None
) -> Verdict:
    """Returns the verdict on the metric ``name``. ``ratio`` is the paired ratio if the two sides ran
    alternately; otherwise an unpaired ratio is computed."""
    ratio = ratio or unpaired_ratio(new.values, old.values, STRICT_CONFIDENCE)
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
    comparison = Comparison(STRICT_CONFIDENCE, notes=list(_describe_differences(old, new)))
    old_figures, new_figures = _collect_figures(old), _collect_figures(new)
    if new.max_p99_ms is not None:
        # A search for the highest rate overloads the system on purpose. A faster system is overloaded at
        # rates that the old run never tried, so failed calls at those rates do not count.
        for key in new_figures.keys() - old_figures.keys():
            new_figures[key].pop(FAILED.name, None)
    for key in sorted(
        (*old_figures, *(key for key in new_figures if key not in old_figures)), key=_subject_sort_key
    ):
        _compare_load(
            comparison, key, ("old", old_figures.get(key, {})), ("new", new_figures.get(key, {})), threshold
        )
    return comparison


def compare_subjects(run: Run, base: str, threshold: float = THRESHOLD) -> Comparison:
    """Compares the system ``base`` with each other system of a run. In the result, ``base`` is the new side
    and the other system is the old side."""
    comparison = Comparison(
        USUAL_CONFIDENCE, notes=[f"{one.name}: {one.note}" for one in run.subjects if one.note]
    )
    comparison.notes += _describe_problems(run)
    medians, loads = (
        _collect_figures(run),
        {(load.subject, load.shape): load for load in group_repeats(run.measurements)},
    )
    for peer in dict.fromkeys(subject for subject, _ in medians if subject != base):
        for shape in sorted(
            {shape for subject, shape in medians if subject in (peer, base)}, key=_shape_sort_key
        ):
            theirs, ours = (medians.get((name, shape), {}) for name in (peer, base))
            sides = [loads[name, shape] for name in (base, peer) if (name, shape) in loads]
            _compare_load(comparison, (peer, shape), (peer, theirs), (base, ours), threshold, sides)
    return comparison


def _compare_load(
    comparison: Comparison,
    key: tuple[str, Shape],
    old: tuple[str, dict[str, Spread]],
    new: tuple[str, dict[str, Spread]],
    threshold: float,
    paired_sides: Sequence[Medians] = (),
) -> None:
    """Compares the metrics of one load, and adds the results to ``comparison``. ``paired_sides`` holds the
    new and the old side if they ran alternately."""
    subject, shape = key
    old_figures, new_figures = old[1], new[1]
    for name, new_spread in new_figures.items():
        if name in FAILURE_FIGURES:
            old_spread = old_figures.get(name, _NO_FAILURES)
            if old_spread.high or new_spread.high or (name == LOCKS_LOST and name in old_figures):
                verdict = _judge_failures(name, shape, old_spread, new_spread, threshold)
                comparison.lines.append(
                    FigureComparison(subject, shape, name, old_spread, new_spread, verdict=verdict)
                )
        elif name in old_figures:
            old_spread = old_figures[name]
            ratio = (
                ratio_by_repeat(paired_sides[0], paired_sides[1], name)
                if paired_sides
                else unpaired_ratio(new_spread.values, old_spread.values, STRICT_CONFIDENCE)
            )
            verdict = judge(name, old_spread, new_spread, threshold, ratio)
            comparison.lines.append(
                FigureComparison(subject, shape, name, old_spread, new_spread, verdict=verdict, ratio=ratio)
            )
    for (side, side_figures), other_figures in ((old, new_figures), (new, old_figures)):
        if unmatched := tuple(
            name for name in side_figures if name not in other_figures and name not in FAILURE_FIGURES
        ):
            comparison.alone.append(Unmatched(subject, shape, side, unmatched))


def _judge_failures(name: str, shape: Shape, old: Spread, new: Spread, threshold: float) -> Verdict:
    workload = WORKLOADS.get(shape.workload)
    if name == FAILED.name and old.high and new.high and workload is not None and workload.ends_servers:
        return judge(name, old, new, threshold)
    if new.mean == old.mean:
        return Verdict.SAME
    return Verdict.WORSE if new.mean > old.mean else Verdict.BETTER


def _collect_figures(run: Run) -> dict[tuple[str, Shape], dict[str, Spread]]:
    """Returns the metrics that can get a verdict, by system and load. A load is included even if all its
    repeats failed."""
    figures = {
        (load.subject, load.shape): {
            name: spread for name, spread in load.figures.items() if more_is_better(name) is not None
        }
        for load in group_repeats(run.measurements)
    }
    passed = Counter((one.subject, one.shape) for one in run.measurements)
    failed = Counter((one.subject, one.shape) for one in run.failed)
    for key in passed + failed:
        figures.setdefault(key, {})[FAILED_REPEATS] = Spread((0.0,) * passed[key] + (100.0,) * failed[key])
    return figures


def _describe_problems(run: Run) -> list[str]:
    """The warnings and failures of a run, a line for each."""
    merged = merge([run], BASE)
    return [*describe_warnings(merged), *map(describe_failures, merged.failures)]


def _subject_sort_key(key: tuple[str, Shape]) -> tuple[Any, ...]:
    """The sort key of a load on a system."""
    return (key[0], *_shape_sort_key(key[1]))


def _shape_sort_key(shape: Shape) -> tuple[Any, ...]:
    return (shape.workload, *shape_order(shape))


def _describe_differences(old: Run, new: Run) -> Iterable[str]:
    """Yields notes on different hosts, different versions and failures, since these can also change the
    metrics."""
    for name, old_value, new_value in old.machine.differences(new.machine):
        yield f"the hosts differ: {name} was {old_value}, now {new_value}"
    versions = {one.name: one.version for one in old.subjects}
    for subject in new.subjects:
        old_value = versions.get(subject.name, subject.version)
        if old_value != subject.version:
            yield (
                f"{subject.name}: version {old_value or 'unknown'} before, {subject.version or 'unknown'} now"
            )
    for side, run in (("old", old), ("new", new)):
        yield from (f"{side}: {problem}" for problem in _describe_problems(run))


def format_verdict_counts(comparison: Comparison) -> str:
    """The number of figures with each verdict, as one line."""
    parts: Sequence[str] = [f"{len(comparison.with_verdict(verdict))} {verdict}" for verdict in Verdict]
    return f"{len(comparison.lines)} figures: {', '.join(parts)}"
