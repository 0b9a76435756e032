"""The plots of a comparison. Metrics are drawn as curves over time, and as curves over each parameter that
was varied (a *sweep*). A load that is part of no sweep is drawn as bars."""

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
from quorate.bench.load.runs.merging import MergedRuns
from quorate.bench.load.runs.options import DATA_OPTIONS
from quorate.bench.load.runs.plots import Axis, Bar, Panel, Point, Series, plot_bars, plot_curves
from quorate.bench.load.runs.results import Interval, Measurement, Shape
from quorate.bench.load.runs.shapes import DIMENSIONS, Dimension, describe_loads, describe_shared

STEPS: Final = 60
"""The number of points at which a latency distribution is plotted."""
_FLEET: Final = Dimension("clients", "clients with one caller each", "{:,}".format)


class Sweep(NamedTuple):
    """A series of loads in which only one parameter varies. The parameter is a field of ``Shape``, or the
    number of clients if each client has one caller."""

    over: Dimension
    shapes: Sequence[Shape]


def find_sweeps(shapes: Iterable[Shape]) -> list[Sweep]:
    """All sweeps among the loads of a workload."""
    all_shapes = list(shapes)
    dimension_sweeps = []
    for dimension in DIMENSIONS:
        if dimension.name in (*DATA_OPTIONS, "leases"):  # Their values do not fit on a logarithmic axis.
            continue
        lines: dict[Shape, list[Shape]] = {}
        for shape in all_shapes:
            if getattr(shape, dimension.name) is not None:
                other_dimensions = msgspec.structs.replace(shape, **{dimension.name: 0})
                lines.setdefault(other_dimensions, []).append(shape)
        dimension_sweeps += [Sweep(dimension, line) for line in lines.values() if len(line) > 1]
    fleets: dict[Shape, list[Shape]] = {}
    for shape in all_shapes:
        if shape.clients == shape.callers:
            fleets.setdefault(msgspec.structs.replace(shape, callers=0, clients=0), []).append(shape)
    return dimension_sweeps + [Sweep(_FLEET, line) for line in fleets.values() if len(line) > 1]


def build_panels(merged: MergedRuns, workload: str) -> Iterator[Panel]:
    """The plots of a workload. Raises ValueError for latencies that cannot be decoded."""
    shapes = merged.shapes(workload)
    loads = describe_loads(shapes)
    sorted_sweeps = sorted(find_sweeps(shapes), key=lambda sweep: sweep.over.name == "rate")
    for sweep in sorted_sweeps:
        yield from _sweep_panels(merged, sweep)
    swept_shapes = {shape for sweep in sorted_sweeps for shape in sweep.shapes}
    for has_rate in (False, True):
        shape = _pick_heaviest(merged, [shape for shape in shapes if (shape.rate is not None) is has_rate])
        if shape is not None:
            yield from _load_panels(merged, shape, loads[shape], shape not in swept_shapes)
    for shape in shapes:
        yield from _time_panels(merged, shape, loads[shape])


def _pick_heaviest(merged: MergedRuns, shapes: Sequence[Shape]) -> Shape | None:
    """Picks the load to plot in detail. The first criterion is whether the base system ran the load, the
    second is how many systems ran it, and the third is how heavy it is."""

    def weight(shape: Shape) -> tuple[float, ...]:
        systems = [name for name, load_shape in merged.by_load if load_shape == shape]
        load = shape.rate or 0.0, shape.callers, shape.clients, -shape.value_bytes
        return merged.base in systems, len(systems), *load

    return max(shapes, key=weight, default=None)


def _sweep_panels(merged: MergedRuns, sweep: Sweep) -> Iterator[Panel]:
    dimension = sweep.over
    ticks = [float(getattr(shape, dimension.name)) for shape in sweep.shapes]
    format_tick = dimension.format if dimension.name == "value_bytes" else "{:,g}".format
    x = Axis(dimension.title, ticks[-1] >= 8 * ticks[0] > 0, ticks, format_tick)
    shared_settings = describe_shared(sweep.shapes)
    for figure, title, unit in (
        (THROUGHPUT, "Throughput", "operations a second"),
        (P50, "Latency, p50,", "ms"),
        (P99, "Latency, p99,", "ms"),
    ):
        lines = _sweep_lines(merged, sweep, figure)
        if lines:
            name = f"{title} over {dimension.title}"
            yield Panel(
                name, shared_settings, plot_curves(f"{name}: {shared_settings}", x, Axis(unit), lines)
            )


def _sweep_lines(merged: MergedRuns, sweep: Sweep, figure: Figure) -> list[Series]:
    """Returns a plot line for each system that was measured at more than one point of the sweep."""
    lines = []
    for number, subject in enumerate(merged.subjects):
        points = []
        for shape in sweep.shapes:
            medians = merged.find(subject.name, shape)
            if (
                medians is not None
                and (spread := medians.figures.get(figure.name)) is not None
                and spread.low > 0
            ):
                x = float(getattr(shape, sweep.over.name))
                points.append(Point(x, spread.median, spread.low, spread.high))
        if len(points) > 1:
            lines.append(Series(number, points))
    return lines


def _load_panels(merged: MergedRuns, shape: Shape, load_label: str, is_unswept: bool) -> Iterator[Panel]:
    """Yields the plots of one load's latency distribution and costs. ``is_unswept`` means that no sweep
    includes this load. Its other metrics are then plotted here too."""
    results = [
        (number, medians)
        for number, subject in enumerate(merged.subjects)
        if (medians := merged.find(subject.name, shape)) is not None
    ]
    if is_unswept:
        common = {figure.name for figure in FIGURES}
        extra_names = dict.fromkeys(name for _, one in results for name in one.figures if name not in common)
        judged_names = [name for name in extra_names if more_is_better(name) is not None]
        for name in (THROUGHPUT.name, P50.name, P99.name, *judged_names):
            yield from _bar_panel(name, load_label, results, (name,))
    histograms = [(number, merge_latencies(one.measurements)) for number, one in results]
    yield from distribution_panel(load_label, histograms)
    costs = f"{load_label}; µs an operation: servers, and the client paler"
    yield from _bar_panel("CPU time", costs, results, (SERVER_CPU.name, CLIENT_CPU.name))
    if shape.rate is None:
        yield from _bar_panel(
            "Memory", f"{load_label}; resident MB of the largest node", results, (MEMORY.name,)
        )


def _bar_panel(
    title: str, about: str, results: Sequence[tuple[int, Medians]], names: Sequence[str]
) -> Iterator[Panel]:
    rows = []
    for number, medians in results:
        spreads = [medians.figures[name] for name in names if name in medians.figures]
        if spreads:
            # Only a bar with a single metric shows a range, because the range of a sum of metrics is unknown.
            ends = (spreads[0].low, spreads[0].high) if len(spreads) == 1 else (None, None)
            rows.append(Bar(medians.subject, number, [spread.median for spread in spreads], *ends))
    if rows:
        x = Axis("", format=lambda value: f"{value:,.0f}" if value >= 100 else f"{value:.3g}")
        yield Panel(title, about, plot_bars(f"{title}: {about}", x, rows))


# --- Over time ----------------------------------------------------------------------------------------

_OVER_TIME: Final[Sequence[tuple[str, str, Callable[[Interval], float | None]]]] = (
    ("Throughput over time", "operations a second", lambda interval: interval.operations / interval.seconds),
    ("Latency, p50, over time", "ms", lambda interval: interval.p50_ms),
    ("Latency, p99, over time", "ms", lambda interval: interval.p99_ms),
)


def _time_panels(merged: MergedRuns, shape: Shape, load_label: str) -> Iterator[Panel]:
    """Yields the plots of one load over time. Each repeat gets its own line, since a median would hide a
    stall in one of them."""
    repeats = [
        (number, measurement.load.series)
        for number, subject in enumerate(merged.subjects)
        if (medians := merged.find(subject.name, shape)) is not None
        for measurement in medians.measurements
        if len(measurement.load.series) > 1
    ]
    failing_spans = {
        (interval.end_s - interval.seconds, interval.end_s)
        for _, series in repeats
        for interval in series
        if interval.errors
    }
    about = f"{load_label}; a line for each repeat" + ("; shaded where calls failed" if failing_spans else "")
    for title, unit, value in _OVER_TIME:
        lines = [
            Series(number, part) for number, series in repeats for part in split_into_segments(series, value)
        ]
        if lines:
            image = plot_curves(
                f"{title}: {load_label}", Axis("seconds"), Axis(unit), lines, sorted(failing_spans)
            )
            yield Panel(title, about, image)


def split_into_segments(
    series: Iterable[Interval], value: Callable[[Interval], float | None]
) -> Iterator[list[Point]]:
    """Yields the segments of a line through the midpoints of the intervals. The line has a gap wherever
    ``value`` returns None."""
    values = [(interval.end_s - interval.seconds / 2, value(interval)) for interval in series]
    for _, part in groupby(values, key=lambda pair: pair[1] is None):
        if points := [Point(x, y, y, y) for x, y in part if y is not None]:
            yield points


# --- Distributions of latencies -----------------------------------------------------------------------


def merge_latencies(measurements: Iterable[Measurement]) -> Any | None:
    """Merges the latency histograms of all repeats, in microseconds. Returns None if a repeat has no
    histogram. Raises ValueError if a histogram cannot be decoded."""
    total: Any = HdrHistogram(1, 3_600_000_000, 3)
    for measurement in measurements:
        if measurement.load.latencies is None:
            return None
        try:
            total.add(HdrHistogram.decode(measurement.load.latencies))
        except Exception as error:  # The library's errors have no common base class.
            message = (
                f"the latencies of {measurement.subject}, {measurement.shape.workload} cannot be decoded"
            )
            raise ValueError(f"{message}: {str(error) or type(error).__name__}") from error
    return total


def latency_by_nines(histogram: Any) -> list[tuple[float, float]]:
    """Returns the latency distribution as pairs of a percentile and a latency in milliseconds. The percentile
    is given as its number of nines: 1 is 90 %, and 2 is 99 %."""
    furthest = log10(max(histogram.get_total_count(), 10))
    positions = [furthest * step / STEPS for step in range(STEPS + 1)]
    values = histogram.get_percentile_to_value_dict([100 - 100 / 10**position for position in positions])
    return [(position, value / 1e3) for position, value in zip(positions, values.values(), strict=True)]


def distribution_panel(load_label: str, histograms: Iterable[tuple[int, Any | None]]) -> Iterator[Panel]:
    """Yields one plot of the latency distributions, or nothing if there are no histograms. ``histograms``
    holds pairs of a colour index and a histogram."""
    lines = [
        Series(number, [Point(position, y, y, y) for position, y in latency_by_nines(histogram) if y > 0])
        for number, histogram in histograms
        if histogram is not None
    ]
    if lines:
        furthest = int(max(point.x for line in lines for point in line.points))
        x = Axis(
            "percentile",
            ticks=range(furthest + 1),
            format=lambda position: f"{100 - 100 / 10**position:.10g} %",
        )
        title, about = "Distribution of latencies", f"{load_label}; so many of all calls took no longer"
        yield Panel(title, about, plot_curves(f"{title}: {load_label}", x, Axis("ms"), lines))
