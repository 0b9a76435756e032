"""Renders plots as SVG images that are embedded in an HTML page."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Sequence
from html import escape
from io import BytesIO
from typing import Any, Final, NamedTuple

from matplotlib import rc_context
from matplotlib.axes import Axes
from matplotlib.backends.backend_svg import FigureCanvasSVG
from matplotlib.figure import Figure
from matplotlib.ticker import FixedLocator, FuncFormatter, LogLocator, NullLocator

COLOURS: Final = (
    "#2563c9",
    "#d9662b",
    "#1f8a5b",
    "#8a4fbf",
    "#b8891a",
    "#c43d6b",
    "#2b93a8",
    "#707a85",
    "#7a9a1f",
    "#8c5a3c",
    "#3b3f9e",
    "#d07fb0",
)
"""The colours of the series, by index. They repeat after the last."""
LOG_SCALE_RATIO: Final = 10.0
"""A value axis is logarithmic if the largest value is at least this many times the smallest. Linear axes
begin at 0."""
_SETTINGS: Final[dict[Any, Any]] = {
    "svg.fonttype": "none",
    "text.parse_math": False,
    "font.size": 9.0,
    "font.family": "sans-serif",
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.grid": True,
    "axes.axisbelow": True,
    "grid.color": "#dde2e8",
    "axes.edgecolor": "#dde2e8",
}


class Panel(NamedTuple):
    """A plot with its caption."""

    title: str
    about: str
    """The caption that explains how to read the plot."""
    image: str
    """The plot as an HTML ``img`` element."""


class Point(NamedTuple):
    """A median, and the range of the repeats."""

    x: float
    y: float
    low: float
    high: float


class Series(NamedTuple):
    """One line of a plot."""

    colour: int
    points: Sequence[Point]


class Axis(NamedTuple):
    """How an axis is drawn."""

    title: str
    logarithmic: bool = False
    ticks: Sequence[float] = ()
    """Explicit tick positions. If empty, they are chosen automatically."""
    format: Callable[[float], str] = "{:,g}".format


class Bar(NamedTuple):
    """A bar that consists of one or more stacked parts."""

    label: str
    colour: int
    parts: Sequence[float]
    low: float | None = None
    high: float | None = None
    colours: Sequence[int] = ()
    """A colour index for each part. If empty, the parts get shades of ``colour``."""


def colour(number: int) -> str:
    """The colour of a series."""
    return COLOURS[number % len(COLOURS)]


def plot_curves(
    title: str, x: Axis, y: Axis, series: Sequence[Series], marks: Sequence[tuple[float, float]] = ()
) -> str:
    """Returns a line plot as an ``img`` element. Each line has a band for the range of the repeats. ``marks``
    are ranges of ``x`` to shade."""
    with rc_context(_SETTINGS):
        figure, axes = _create_axes(3.0)
        for low, high in marks:
            axes.axvspan(low, high, color="#5d6773", alpha=0.16, linewidth=0)
        for line in series:
            xs, ys, lows, highs = zip(*sorted(line.points), strict=True)
            axes.plot(
                xs,
                ys,
                color=colour(line.colour),
                linewidth=1.6,
                marker="o" if len(xs) < 20 else "",
                markersize=3.5,
            )
            axes.fill_between(xs, lows, highs, color=colour(line.colour), alpha=0.18, linewidth=0)
        values = [point.y for one in series for point in one.points]
        _configure_axis(axes, axes.xaxis, x, "x")
        _configure_axis(
            axes, axes.yaxis, y._replace(logarithmic=max(values) >= LOG_SCALE_RATIO * min(values) > 0), "y"
        )
        return _render_image(figure, title)


def plot_bars(title: str, x: Axis, rows: Sequence[Bar]) -> str:
    """Returns a plot of horizontal bars as an ``img`` element. Each bar is labelled with its sum, and has a
    line for the range of the repeats."""
    with rc_context({**_SETTINGS, "axes.grid.axis": "x"}):
        figure, axes = _create_axes(0.65 + 0.27 * len(rows))
        for row_index, row in enumerate(rows):
            left = 0.0
            for number, part in enumerate(row.parts):
                shade = colour(row.colours[number] if row.colours else row.colour)
                alpha = 1.0 if row.colours else 1 / (1 + number)
                axes.barh(row_index, part, 0.68, left, color=shade, alpha=alpha, linewidth=0)
                left += part
            if row.low is not None and row.high is not None:
                axes.plot(
                    [row.low, row.high],
                    [row_index, row_index],
                    color="black",
                    linewidth=1,
                    marker="|",
                    markersize=5,
                )
            end = max(left, row.high or 0.0)
            axes.annotate(x.format(left), (end, row_index), (4, 0), textcoords="offset points", va="center")
        axes.set_yticks(range(len(rows)), [row.label for row in rows])
        axes.invert_yaxis()
        axes.margins(x=0.14)
        _configure_axis(axes, axes.xaxis, x._replace(format="{:,g}".format), "x")
        return _render_image(figure, title)


def _create_axes(height: float) -> tuple[Figure, Axes]:
    figure = Figure(figsize=(5.0, height), layout="constrained")
    FigureCanvasSVG(figure)
    return figure, figure.add_subplot()


def _configure_axis(axes: Axes, direction: Any, axis: Axis, name: str) -> None:
    if axis.logarithmic:
        axes.set(**{f"{name}scale": "log"})
        direction.set_major_locator(LogLocator(subs=(1.0, 2.0, 5.0), numticks=8))
        direction.set_minor_locator(NullLocator())
    else:
        axes.set(**{f"{name}lim": (0, None)})
    if axis.ticks:
        direction.set_major_locator(FixedLocator(list(axis.ticks)))
    direction.set_major_formatter(FuncFormatter(lambda value, _: axis.format(value)))
    direction.set_label_text(axis.title)


def _render_image(figure: Figure, title: str) -> str:
    """Returns an ``img`` element that embeds the figure as SVG. The output is deterministic."""
    buffer = BytesIO()
    with rc_context({"svg.hashsalt": title}):
        figure.savefig(buffer, format="svg", transparent=True, metadata={"Date": None})
    data = b64encode(buffer.getvalue()).decode()
    return f'<img alt="{escape(title)}" src="data:image/svg+xml;base64,{data}">'
