"""Summarizes the repeats of each measurement. It computes the median, range and ratios of each metric, and
adds up the failures. This package calls a metric a *figure*."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from statistics import mean, median
from typing import Final, NamedTuple

from msgspec.structs import replace

from quorate.bench.load.runs.ratios import Ratio, paired_ratio
from quorate.bench.load.runs.results import Failed, Load, Measurement, Run, Shape, StoredRatio


class Figure(NamedTuple):
    """A metric of a measurement, such as throughput or p99 latency."""

    name: str
    """The metric's display name, including its unit."""
    more_is_better: bool
    of: Callable[[Measurement], float | None]
    """Extracts the metric from a measurement. Returns None if it was not measured."""


def _per_operation(measurement: Measurement, amount: float | None) -> float | None:
    return (
        amount / measurement.load.operations if amount is not None and measurement.load.operations else None
    )


def _server_cpu_us_per_op(measurement: Measurement) -> float | None:
    return _per_operation(measurement, measurement.cost.cpu_seconds * 1e6 if measurement.cost else None)


def _client_cpu_us_per_op(measurement: Measurement) -> float | None:
    return _per_operation(
        measurement, measurement.load.cpu_seconds * 1e6 if measurement.load.cpu_seconds is not None else None
    )


def _largest_node_mb(measurement: Measurement) -> float | None:
    return max(measurement.cost.resident_mb, default=None) if measurement.cost else None


def _written_bytes_per_op(measurement: Measurement) -> float | None:
    return _per_operation(measurement, measurement.cost.written_bytes if measurement.cost else None)


def _syncs_per_op(measurement: Measurement) -> float | None:
    return _per_operation(measurement, measurement.cost.syncs if measurement.cost else None)


def _failed_percent(measurement: Measurement) -> float:
    failed = measurement.load.errors + measurement.load.extra.get("given_up_calls", 0.0)
    calls = measurement.load.operations + failed
    return 100 * failed / calls if calls else 0.0


THROUGHPUT: Final = Figure("ops/s", True, lambda one: one.rate)
P50: Final = Figure("p50 ms", False, lambda one: one.load.p50_ms)
P99: Final = Figure("p99 ms", False, lambda one: one.load.p99_ms)
SERVER_CPU: Final = Figure("servers' CPU µs/op", False, _server_cpu_us_per_op)
CLIENT_CPU: Final = Figure("client's CPU µs/op", False, _client_cpu_us_per_op)
MEMORY: Final = Figure("memory MB of the largest node", False, _largest_node_mb)
CLIENT_MEMORY: Final = Figure("memory MB of the client", False, lambda one: one.load.peak_mb)
WRITTEN: Final = Figure("bytes written/op", False, _written_bytes_per_op)
SYNCS: Final = Figure("syncs/op", False, _syncs_per_op)
FAILED: Final = Figure("failed %", False, _failed_percent)

FIGURES: Final = (THROUGHPUT, P50, P99, SERVER_CPU, CLIENT_CPU, MEMORY, CLIENT_MEMORY, WRITTEN, SYNCS, FAILED)
"""The metrics that every workload has. Some loads report others in addition."""
GENERATOR_DELAY: Final = "load's own delay, p99 ms"
"""The name of the metric that shows how late the load generator starts its calls. This metric says nothing
about the measured system, so it is never rated better or worse."""
BETTER: Final = "better"
WORSE: Final = "worse"
FAILED_REPEATS: Final = "failed repeats %"
LOCKS_LOST: Final = "locks_lost"
FAILURE_FIGURES: Final = (FAILED_REPEATS, FAILED.name, LOCKS_LOST)
"""The names of the failure metrics. Even one bad repeat matters for these, so their median would mislead."""
_MORE_IS_BETTER_BY_SUFFIX: Final = {
    "_per_s": True,
    "_s": False,
    "_ms": False,
    "_us": False,
    "_mb": False,
    "_bytes": False,
    "_cores": False,
    "_lost": False,
}
"""Maps the name suffix of a workload-specific metric to whether a higher value is better. Metrics with other
suffixes are not rated."""
_HEADLINES: Final = {
    "recovery": "gap_s",
    "election": P50.name,
    "hold": "servers_cores",
    "hold-kill": "served_s",
    "hold-restart": "served_s",
}


@dataclass(frozen=True, slots=True)
class Spread:
    """The values of one metric across all repeats."""

    values: tuple[float, ...]
    """The values in ascending order. There is at least one."""

    @property
    def median(self) -> float:
        """The median."""
        return median(self.values)

    @property
    def mean(self) -> float:
        """The arithmetic mean."""
        return mean(self.values)

    @property
    def low(self) -> float:
        """The smallest value."""
        return self.values[0]

    @property
    def high(self) -> float:
        """The largest value."""
        return self.values[-1]


@dataclass(frozen=True, slots=True)
class Medians:
    """All repeats of one load on one system."""

    subject: str
    shape: Shape
    measurements: tuple[Measurement, ...]
    figures: Mapping[str, Spread]
    """The values of each metric across the repeats, by the metric's name."""

    def median(self, figure: Figure) -> float | None:
        """The median of a figure, if it was measured."""
        spread = self.figures.get(figure.name)
        return None if spread is None else spread.median


def group_repeats(measurements: Iterable[Measurement]) -> list[Medians]:
    """Groups the repeats of each load on each system, in the order of their first measurements."""
    repeats_by_load: dict[tuple[str, Shape], list[Measurement]] = {}
    for measurement in measurements:
        repeats_by_load.setdefault((measurement.subject, measurement.shape), []).append(measurement)
    return [
        Medians(subject, shape, tuple(repeats), _collect_spreads(repeats))
        for (subject, shape), repeats in repeats_by_load.items()
    ]


def _collect_spreads(measurements: Iterable[Measurement]) -> dict[str, Spread]:
    values: dict[str, list[float]] = {}
    for measurement in measurements:
        for name, value in _figures_of(measurement).items():
            values.setdefault(name, []).append(value)
    return {name: Spread(tuple(sorted(samples))) for name, samples in values.items()}


def _figures_of(measurement: Measurement) -> dict[str, float]:
    figures = {figure.name: figure.of(measurement) for figure in FIGURES} | {
        GENERATOR_DELAY: measurement.load.late_p99_ms
    }
    for kind, calls in measurement.load.kinds.items():
        figures |= {f"{kind}_p50_ms": calls.p50_ms, f"{kind}_p99_ms": calls.p99_ms}
    return {name: value for name, value in {**figures, **measurement.load.extra}.items() if value is not None}


def more_is_better(name: str) -> bool | None:
    """Whether a higher value of the named metric is better. None if the metric is not rated."""
    standard_figure = next((figure for figure in FIGURES if figure.name == name), None)
    if standard_figure is not None:
        return standard_figure.more_is_better
    return next(
        (better for suffix, better in _MORE_IS_BETTER_BY_SUFFIX.items() if name.endswith(suffix)), None
    )


def headline_figure(shape: Shape) -> str:
    """Returns the name of the main metric by which systems are compared under this load."""
    if shape.rate is not None:
        # At a fixed rate, every system that keeps up has the same throughput, so compare latency. A fan-out
        # and a calm queue have too few calls for a stable p99.
        return P50.name if shape.workload in ("fanout", "serve-calm") else P99.name
    return _HEADLINES.get(shape.workload, THROUGHPUT.name)


def ratio_by_repeat(system: Medians, base: Medians, figure: str) -> Ratio | None:
    """Returns the ratio of the metric ``figure`` on ``system`` to the same metric on ``base``. Both must come
    from the same run. Their repeats are paired by number, and a repeat that only one side has is ignored."""
    numerators, denominators = (
        {one.repeat: _figures_of(one).get(figure) for one in side.measurements} for side in (system, base)
    )
    pairs = [(value, denominators.get(repeat)) for repeat, value in numerators.items()]
    return paired_ratio([(value, other) for value, other in pairs if value is not None and other is not None])


def with_ratios(run: Run) -> Run:
    """Returns a copy of the run with ``ratios`` filled in. Each ratio compares a system with the run's first
    system."""
    loads = group_repeats(run.measurements)
    bases = {load.shape: load for load in loads if load.subject == loads[0].subject}
    ratios = [
        StoredRatio(
            subject=load.subject,
            base=base.subject,
            shape=load.shape,
            figure=figure,
            times=ratio.times,
            interval=ratio.interval,
            verdict=verdict_on(figure, ratio),
        )
        for load in loads
        if (base := bases.get(load.shape)) is not None and base is not load
        for figure in load.figures
        if more_is_better(figure) is not None and (ratio := ratio_by_repeat(load, base, figure)) is not None
    ]
    return replace(run, ratios=ratios)


def verdict_on(figure: str, ratio: Ratio) -> str:
    """Returns the verdict, such as better or worse, for the system in the numerator of ``ratio``."""
    if not ratio.is_clear:
        return "too few repeats" if ratio.interval is None else "no clear difference"
    return BETTER if (ratio.times > 1) is more_is_better(figure) else WORSE


@dataclass(frozen=True, slots=True)
class Failures:
    """Counts the failures that share one reason, over all repeats of one load on one system."""

    subject: str
    shape: Shape
    noun: str
    """The kind of failure: ``failed repeat``, ``failed call`` or ``lost lock``."""
    reason: str
    by_repeat: Counter[int]


def count_failures(measurements: Iterable[Measurement], failed: Iterable[Failed]) -> list[Failures]:
    """Counts the failed repeats, failed calls and lost locks, by system, load and reason. Terminal tables,
    HTML pages and comparisons all use these counts."""
    counts: dict[tuple[str, Shape, str, str], Counter[int]] = {}

    def add(result: Measurement | Failed, noun: str, reason: str, count: int) -> None:
        if count > 0:
            counts.setdefault((result.subject, result.shape, noun, reason), Counter())[result.repeat] += count

    for failure in failed:
        add(failure, "failed repeat", failure.reason, 1)
    for measurement in measurements:
        for noun, reason, count in _failures_of(measurement.load):
            add(measurement, noun, reason, count)
    return [Failures(*key, by_repeat=by_repeat) for key, by_repeat in counts.items()]


def _failures_of(load: Load) -> Iterator[tuple[str, str, int]]:
    for reason, count in load.reasons.items():
        yield "failed call", reason, count
    yield "failed call", "the load generator recorded no reason", load.errors - sum(load.reasons.values())
    given_up, lost = (round(load.extra.get(name, 0.0)) for name in ("given_up_calls", LOCKS_LOST))
    yield "failed call", "due but never begun, since all callers were busy", given_up
    yield "lost lock", "no longer held at the last check, although never released", lost
