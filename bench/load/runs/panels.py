"""The plots of a comparison: curves over time and over each sweep, and bars where nothing was swept."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from math import log10
from typing import Any, Final, NamedTuple

import msgspec
from hdrh.histogram import HdrHistogram

from quorate.bench.load.runs.medians import (
    CLIENT_CPU,
    FIGURES,
    MEMORY,
    P50,
    P99,
    SERVER_CPU,
    THROUGHPUT,
    Figure,
    Medians,
    more_is_better,
)
from quorate.bench.load.runs.merging import Merged
from quorate.bench.load.runs.options import DATA_OPTIONS
from quorate.bench.load.runs.plots import Axis, Bar, Panel, Point, Series, bars, curves
from quorate.bench.load.runs.results import Interval, Measurement, Shape
from quorate.bench.load.runs.shapes import DIMENSIONS, Dimension, describe_loads, shared

STEPS: Final = 60
"""The number of points at which a latency distribution is plotted."""
_FLEET: Final = Dimension("clients", "clients with one caller each", "{:,}".format)


class Sweep(NamedTuple):
    """A series of loads that differ in only one dimension, or only in the number of single-caller clients."""

    over: Dimension
    shapes: Sequence[Shape]


def sweeps(shapes: Iterable[Shape]) -> list[Sweep]:
    """All sweeps among the loads of a workload."""
    known = list(shapes)
    found = []
    for dimension in DIMENSIONS:
        if dimension.name in (*DATA_OPTIONS, "leases"):  # Their values do not fit on a logarithmic axis.
            continue
        lines: dict[Shape, list[Shape]] = {}
        for shape in known:
            if getattr(shape, dimension.name) is not None:
                rest = msgspec.structs.replace(shape, **{dimension.name: 0})
                lines.setdefault(rest, []).append(shape)
        found += [Sweep(dimension, line) for line in lines.values() if len(line) > 1]
    fleets: dict[Shape, list[Shape]] = {}
    for shape in known:
        if shape.clients == shape.callers:
            fleets.setdefault(msgspec.structs.replace(shape, callers=0, clients=0), []).append(shape)
    return found + [Sweep(_FLEET, line) for line in fleets.values() if len(line) > 1]


def panels(merged: Merged, workload: str) -> Iterator[Panel]:
    """The plots of a workload. Raises ValueError for latencies that cannot be decoded."""
    shapes = merged.shapes(workload)
    loads = describe_loads(shapes)
    found = sorted(sweeps(shapes), key=lambda sweep: sweep.over.name == "rate")
    for sweep in found:
        yield from _swept(merged, sweep)
    swept = {shape for sweep in found for shape in sweep.shapes}
    for has_rate in (False, True):
        shape = _heaviest(merged, [shape for shape in shapes if (shape.rate is not None) is has_rate])
        if shape is not None:
            yield from _at(merged, shape, loads[shape], shape not in swept)
    for shape in shapes:
        yield from _over_time(merged, shape, loads[shape])


def _heaviest(merged: Merged, shapes: Sequence[Shape]) -> Shape | None:
    """Picks the load to plot in detail. Prefers loads that the base system ran, then those that the most
    systems ran, then the heaviest."""

    def weight(shape: Shape) -> tuple[float, ...]:
        systems = [name for name, one in merged.by_load if one == shape]
        load = shape.rate or 0.0, shape.callers, shape.clients, -shape.value_bytes
        return merged.base in systems, len(systems), *load

    return max(shapes, key=weight, default=None)


def _swept(merged: Merged, sweep: Sweep) -> Iterator[Panel]:
    over = sweep.over
    ticks = [float(getattr(shape, over.name)) for shape in sweep.shapes]
    form = over.format if over.name == "value_bytes" else "{:,g}".format
    x = Axis(over.title, ticks[-1] >= 8 * ticks[0] > 0, ticks, form)
    fixed = shared(sweep.shapes)
    for figure, title, unit in (
        (THROUGHPUT, "Throughput", "operations a second"),
        (P50, "Latency, p50,", "ms"),
        (P99, "Latency, p99,", "ms"),
    ):
        lines = _lines(merged, sweep, figure)
        if lines:
            name = f"{title} over {over.title}"
            yield Panel(name, fixed, curves(f"{name}: {fixed}", x, Axis(unit), lines))


def _lines(merged: Merged, sweep: Sweep, figure: Figure) -> list[Series]:
    """A line for each system that was measured at more than one point."""
    found = []
    for number, subject in enumerate(merged.subjects):
        points = []
        for shape in sweep.shapes:
            one = merged.find(subject.name, shape)
            if one is not None and (spread := one.figures.get(figure.name)) is not None and spread.low > 0:
                x = float(getattr(shape, sweep.over.name))
                points.append(Point(x, spread.median, spread.low, spread.high))
        if len(points) > 1:
            found.append(Series(number, points))
    return found


def _at(merged: Merged, shape: Shape, where: str, alone: bool) -> Iterator[Panel]:
    """Yields the plots of one load's latency distribution and costs. With ``alone``, no sweep shows this
    load, so its other metrics are plotted too."""
    known = [
        (number, one)
        for number, subject in enumerate(merged.subjects)
        if (one := merged.find(subject.name, shape)) is not None
    ]
    if alone:
        common = {figure.name for figure in FIGURES}
        own = dict.fromkeys(name for _, one in known for name in one.figures if name not in common)
        judged = [name for name in own if more_is_better(name) is not None]
        for name in (THROUGHPUT.name, P50.name, P99.name, *judged):
            yield from _bars(name, where, known, (name,))
    histograms = [(number, distribution(one.measurements)) for number, one in known]
    yield from distribution_panel(where, histograms)
    costs = f"{where}; µs an operation: servers, and the client paler"
    yield from _bars("CPU time", costs, known, (SERVER_CPU.name, CLIENT_CPU.name))
    if shape.rate is None:
        yield from _bars("Memory", f"{where}; resident MB of the largest node", known, (MEMORY.name,))


def _bars(
    title: str, about: str, known: Sequence[tuple[int, Medians]], names: Sequence[str]
) -> Iterator[Panel]:
    rows = []
    for number, one in known:
        spreads = [one.figures[name] for name in names if name in one.figures]
        if spreads:
            # Only a single metric gets a range: the range of a sum of metrics is unknown.
            ends = (spreads[0].low, spreads[0].high) if len(spreads) == 1 else (None, None)
            rows.append(Bar(one.subject, number, [spread.median for spread in spreads], *ends))
    if rows:
        x = Axis("", format=lambda value: f"{value:,.0f}" if value >= 100 else f"{value:.3g}")
        yield Panel(title, about, bars(f"{title}: {about}", x, rows))


# --- Over time ----------------------------------------------------------------------------------------

_OVER_TIME: Final[Sequence[tuple[str, str, Callable[[Interval], float | None]]]] = (
    ("Throughput over time", "operations a second", lambda interval: interval.operations / interval.seconds),
    ("Latency, p50, over time", "ms", lambda interval: interval.p50_ms),
    ("Latency, p99, over time", "ms", lambda interval: interval.p99_ms),
)


def _over_time(merged: Merged, shape: Shape, where: str) -> Iterator[Panel]:
    """Yields the plots of one load over time. Each repeat gets its own line, since a median would hide a
    stall in one of them."""
    repeats = [
        (number, measurement.load.series)
        for number, subject in enumerate(merged.subjects)
        if (medians := merged.find(subject.name, shape)) is not None
        for measurement in medians.measurements
        if len(measurement.load.series) > 1
    ]
    failing = {(one.end_s - one.seconds, one.end_s) for _, series in repeats for one in series if one.errors}
    about = f"{where}; a line for each repeat" + ("; shaded where calls failed" if failing else "")
    for title, unit, value in _OVER_TIME:
        lines = [Series(number, part) for number, series in repeats for part in segments(series, value)]
        if lines:
            image = curves(f"{title}: {where}", Axis("seconds"), Axis(unit), lines, sorted(failing))
            yield Panel(title, about, image)


def segments(series: Iterable[Interval], value: Callable[[Interval], float | None]) -> Iterator[list[Point]]:
    """Yields the segments of a line through the midpoints of the intervals. The line has a gap wherever
    ``value`` returns None."""
    values = [(interval.end_s - interval.seconds / 2, value(interval)) for interval in series]
    for _, part in groupby(values, key=lambda pair: pair[1] is None):
        if points := [Point(x, y, y, y) for x, y in part if y is not None]:
            yield points


# --- Distributions of latencies -----------------------------------------------------------------------


def distribution(measurements: Iterable[Measurement]) -> Any | None:
    """Merges the latency histograms of all repeats, in microseconds. Returns None if a repeat has no
    histogram. Raises ValueError if a histogram cannot be decoded."""
    whole: Any = HdrHistogram(1, 3_600_000_000, 3)
    for one in measurements:
        if one.load.latencies is None:
            return None
        try:
            whole.add(HdrHistogram.decode(one.load.latencies))
        except Exception as error:  # The library's errors have no common base class.
            what = f"the latencies of {one.subject}, {one.shape.workload} cannot be decoded"
            raise ValueError(f"{what}: {str(error) or type(error).__name__}") from error
    return whole


def nines(histogram: Any) -> list[tuple[float, float]]:
    """The distribution as pairs: a percentile as its number of nines (1 is 90 %, 2 is 99 %), and
    milliseconds."""
    furthest = log10(max(histogram.get_total_count(), 10))
    places = [furthest * step / STEPS for step in range(STEPS + 1)]
    values = histogram.get_percentile_to_value_dict([100 - 100 / 10**at for at in places])
    return [(at, value / 1e3) for at, value in zip(places, values.values(), strict=True)]


def distribution_panel(where: str, histograms: Iterable[tuple[int, Any | None]]) -> Iterator[Panel]:
    """Yields a plot of latency distributions, unless there are none. Each histogram comes with the index of
    its colour."""
    lines = [
        Series(number, [Point(at, y, y, y) for at, y in nines(histogram) if y > 0])
        for number, histogram in histograms
        if histogram is not None
    ]
    if lines:
        furthest = int(max(point.x for line in lines for point in line.points))
        x = Axis("percentile", ticks=range(furthest + 1), format=lambda at: f"{100 - 100 / 10**at:.10g} %")
        title, about = "Distribution of latencies", f"{where}; so many of all calls took no longer"
        yield Panel(title, about, curves(f"{title}: {where}", x, Axis("ms"), lines))
