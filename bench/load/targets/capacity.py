"""Searches for the highest rate at which a cluster keeps p99 below a limit.

The search doubles the rate until a measurement misses the limit, and then bisects. Latencies count from when
a call was due, so a cluster that falls behind misses the limit.
"""

from __future__ import annotations

import statistics
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from quorate.bench.load.runs.recording import INTERRUPTED_WARNING
from quorate.bench.load.runs.results import Load, Measurement, Run, Shape
from quorate.bench.load.runs.shapes import describe_loads

FIRST_RATE: Final = 500.0
LOWEST_RATE: Final = 10.0
"""The search gives up below this rate."""
USUAL_STEPS: Final = 9
"""The typical number of measurements in one search."""
_PRECISION: Final = 1.05
"""The search ends when the lowest failing rate is at most this many times the highest passing rate."""
_MIN_ANSWERED_SHARE: Final = 0.9
"""The share of the offered rate that must be answered for a rate to pass. p99 alone is not enough, since a
short overload can stay below a generous limit."""


@dataclass(slots=True)
class RateSearch:
    """The search for the highest rate of one system, load and repeat."""

    limit_ms: float
    loads: dict[float, Load] = field(default_factory=dict)
    """The result of each rate measured so far."""
    operations_each: int = 1
    """The number of operations per call. In ``fanout``, one call produces an event for each watcher."""

    def _is_within_limit(self, rate: float) -> bool:
        load = self.loads[rate]
        is_complete = not load.errors and not load.extra.get("given_up_calls")
        seconds = load.seconds - load.p50_ms / 1000  # Leave out the typical wait for the last answer.
        calls = load.operations / self.operations_each
        return is_complete and load.p99_ms < self.limit_ms and calls >= _MIN_ANSWERED_SHARE * rate * seconds

    @property
    def highest_passing(self) -> float:
        """The highest rate that stayed within the limit; 0 if none did."""
        return max(filter(self._is_within_limit, self.loads), default=0.0)

    @property
    def lowest_failing(self) -> float | None:
        """The lowest rate that missed the limit; None if none did."""
        return min((rate for rate in self.loads if not self._is_within_limit(rate)), default=None)

    def next_rate(self) -> float | None:
        """The rate to measure next; None if the search is over."""
        passed, missed = self.highest_passing, self.lowest_failing
        if missed is None:
            return 2 * passed
        middle = float(round((passed + missed) / 2))
        is_over = middle < LOWEST_RATE or missed <= _PRECISION * passed or not passed < middle < missed
        return None if is_over else middle


def collect_searches(run: Run, limit_ms: float) -> dict[tuple[str, Shape], dict[int, RateSearch]]:
    """Groups a run's measurements into rate searches. The outer key is the system and the shape with its rate
    removed. The inner key is the repeat."""
    searches_by_load: dict[tuple[str, Shape], dict[int, RateSearch]] = {}
    for measurement in run.measurements:
        if measurement.shape.rate is not None and INTERRUPTED_WARNING not in measurement.load.warnings:
            repeats = searches_by_load.setdefault(
                (measurement.subject, replace(measurement.shape, rate=None)), {}
            )
            operations_per_call = measurement.shape.watchers if measurement.shape.workload == "fanout" else 1
            search = repeats.setdefault(
                measurement.repeat, RateSearch(limit_ms, operations_each=operations_per_call)
            )
            search.loads[measurement.shape.rate] = measurement.load
    return searches_by_load


def next_rate(run: Run, last: Measurement) -> float | None:
    """Returns the rate to measure after the result ``last``. Returns None if the run is not a rate search, or
    if the search is over or was interrupted."""
    if run.max_p99_ms is None or INTERRUPTED_WARNING in last.load.warnings:
        return None
    repeats = collect_searches(run, run.max_p99_ms)[last.subject, replace(last.shape, rate=None)]
    return repeats[last.repeat].next_rate()


def describe_searches(run: Run) -> Iterator[str]:
    """Yields a line with the highest rate for each system and load. Yields nothing if the run was not a rate
    search."""
    if run.max_p99_ms is None:
        return
    searches_by_load = collect_searches(run, run.max_p99_ms)
    loads = describe_loads(shape for _, shape in searches_by_load)
    for (subject, shape), repeats in searches_by_load.items():
        rates = sorted(search.highest_passing for search in repeats.values())
        outcome = f"{statistics.median_low(rates):,.0f}/s" if rates[-1] else "none of those tried"
        if len(rates) > 1:
            outcome += f" (median of {len(rates)} searches, {rates[0]:,.0f} to {rates[-1]:,.0f})"
        if any(search.next_rate() is not None for search in repeats.values()):
            outcome += "; the search did not finish"
        elif any(
            search.lowest_failing and search.loads[search.lowest_failing].warnings
            for search in repeats.values()
        ):
            outcome += "; the load itself may be the limit, see the warnings"
        load_label = f"{subject}, {shape.workload}, {loads[shape]}"
        yield f"{load_label}: highest rate with p99 below {run.max_p99_ms:g} ms: {outcome}"
