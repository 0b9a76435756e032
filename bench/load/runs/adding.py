"""Adds up the results of loads that ran at the same time in several processes or on several hosts.

Percentiles come from the sum of the histograms. Throughput is computed over the time from the earliest start
to the latest end. This keeps it from being overstated when the loads overlap only in part.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from quorate.bench.load.runs.histograms import INTERVAL_DIGITS, latency_fields, merge_histograms
from quorate.bench.load.runs.results import Calls, Failed, Interval, Load, Measurement, Run, Shape

_OVERLAP_MIN: Final = 0.9
"""The result gets a warning if the loads overlapped for less than this share of the total time."""


def add_loads(loads: Sequence[Load]) -> Load:
    """Returns the sum of concurrent loads. Raises ValueError if a load has no histogram or no start time."""
    starts = _start_offsets(loads)
    seconds = max(start + load.seconds for start, load in zip(starts, loads, strict=True))
    reasons: Counter[str] = Counter()
    extra: defaultdict[str, float] = defaultdict(float)
    kinds: defaultdict[str, list[Calls]] = defaultdict(list)
    for load in loads:
        reasons.update(load.reasons)
        for name, count in load.extra.items():
            extra[name] += count
        for name, calls in load.kinds.items():
            kinds[name].append(calls)
    return Load(
        operations=sum(load.operations for load in loads),
        seconds=seconds,
        errors=sum(load.errors for load in loads),
        longest_ms=max(load.longest_ms for load in loads),
        late_p50_ms=max(load.late_p50_ms or 0.0 for load in loads) or None,
        late_p99_ms=max(load.late_p99_ms or 0.0 for load in loads) or None,
        cpu_seconds=sum(load.cpu_seconds or 0.0 for load in loads) or None,
        peak_mb=sum(load.peak_mb or 0.0 for load in loads) or None,
        extra=dict(extra),
        reasons=dict(reasons),
        kinds={name: _add_calls(parts) for name, parts in kinds.items()},
        series=_add_series(loads, starts, seconds),
        warnings=list(dict.fromkeys(warning for load in loads for warning in load.warnings)),
        began_at=loads[starts.index(0)].began_at,
        **latency_fields(merge_histograms(load.latencies for load in loads), 90, 99.9),
    )


def _start_offsets(loads: Sequence[Load]) -> list[float]:
    """Returns the start time of each load, in seconds after the earliest start."""
    times = [load.began_at for load in loads if load.began_at is not None and load.latencies]
    if len(times) < len(loads):
        raise ValueError("it has no histogram or no start time; only loads of calls in Python record both")
    return [time - min(times) for time in times]


def _add_calls(parts: Sequence[Calls]) -> Calls:
    histogram = merge_histograms(part.latencies for part in parts)
    return Calls(operations=sum(part.operations for part in parts), **latency_fields(histogram))


def _add_series(loads: Sequence[Load], starts: Sequence[float], seconds: float) -> list[Interval]:
    """Merges the loads' time series into one-second intervals. Each input interval goes to the second that
    contains its midpoint."""
    parts_by_second: list[list[Interval]] = [[] for _ in range(max(round(seconds), 1))]
    for start, load in zip(starts, loads, strict=True):
        for part in load.series:
            parts_by_second[
                min(math.floor(start + part.end_s - part.seconds / 2), len(parts_by_second) - 1)
            ].append(part)
    ends: list[float] = [*range(1, len(parts_by_second)), seconds]
    return [
        Interval(
            end_s=end,
            seconds=end - second,
            operations=sum(part.operations for part in parts),
            errors=sum(part.errors for part in parts),
            **latency_fields(merge_histograms((part.latencies for part in parts), INTERVAL_DIGITS)),
        )
        for second, (end, parts) in enumerate(zip(ends, parts_by_second, strict=True))
    ]


def add_runs(runs: Sequence[Run]) -> Run:
    """Adds up the runs that several hosts made with the same command. A measurement counts as failed if any
    host lacks it. Raises ValueError if the runs cannot be added."""
    hosts = len(runs)
    steps: defaultdict[tuple[str, Shape, int], list[Load]] = defaultdict(list)
    for run in runs:
        for measurement in run.measurements:
            steps[measurement.subject, measurement.shape, measurement.repeat].append(measurement.load)
    failed = [replace(step, shape=_scale_shape(step.shape, hosts)) for run in runs for step in run.failed]
    failed_steps = {(step.subject, step.shape, step.repeat) for run in runs for step in run.failed}
    measurements = []
    for (subject, shape, repeat), loads in steps.items():
        total = _scale_shape(shape, hosts)
        if len(loads) == hosts:
            try:
                load = _add_hosts(loads)
            except ValueError as error:
                raise ValueError(f"cannot merge {shape.workload} on {subject}: {error}") from error
            measurements.append(Measurement(subject=subject, shape=total, repeat=repeat, load=load))
        elif (subject, shape, repeat) not in failed_steps:
            reason = f"only {len(loads)} of {hosts} hosts measured it"
            failed.append(Failed(subject=subject, shape=total, repeat=repeat, reason=reason))
    if not measurements:
        raise ValueError("the runs have no measurement in common; use the same options on each host")
    return replace(runs[0], measurements=measurements, failed=failed, ratios=[])


def _add_hosts(loads: Sequence[Load]) -> Load:
    starts = _start_offsets(loads)
    if len({(load.began_at, load.latencies) for load in loads}) < len(loads):
        raise ValueError("the same result is given twice; name each host's file once")
    overlap = min(start + load.seconds for start, load in zip(starts, loads, strict=True)) - max(starts)
    remedy = "start the hosts together, raise --seconds, and check their clocks"
    if overlap <= 0:
        raise ValueError(f"the loads began {max(starts):,.1f} s apart, and never all ran at once; {remedy}")
    total = add_loads(loads)
    if overlap < _OVERLAP_MIN * total.seconds:
        total.warnings.append(
            f"the hosts overlap for only {overlap / total.seconds:.0%} of the time; {remedy}"
        )
    return total


def _scale_shape(shape: Shape, hosts: int) -> Shape:
    """Returns the combined shape of ``hosts`` hosts that each run ``shape``. ``clients=1`` is not multiplied,
    because it means one client in each process."""
    return replace(
        shape,
        callers=shape.callers * hosts,
        clients=shape.clients * hosts if shape.clients > 1 else 1,
        processes=shape.processes * hosts,
        idle_watchers=shape.idle_watchers * hosts,
        rate=None if shape.rate is None else shape.rate * hosts,
    )
