"""Describes load shapes in words, both the parameters that vary among them and those that they share."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

from quorate.bench.load.runs.options import OPTIONS, non_default_options
from quorate.bench.load.runs.results import Shape


class Dimension(NamedTuple):
    """A property in which loads can differ."""

    name: str
    """The name of the ``Shape`` field that holds this property."""
    title: str
    format: Callable[[Any], str]
    """Formats a value with its unit."""


def _make_count_formatter(noun: str) -> Callable[[int], str]:
    return lambda number: f"{number:,} {noun}" if number == 1 else f"{number:,} {noun}s"


def format_bytes(number: float) -> str:
    """Formats a size, such as ``128 B`` or ``64 KiB``."""
    unit = next((size for size in (2**20, 2**10) if number >= size and not number % size), 1)
    return f"{number / unit:g} {({1: 'B', 2**10: 'KiB', 2**20: 'MiB'})[unit]}"


def _format_rate(rate: float | None) -> str:
    return "" if rate is None else f"{rate:,g}/s due"


DIMENSIONS: Final = (
    Dimension("rate", "calls due a second", _format_rate),
    Dimension("callers", "callers", _make_count_formatter("caller")),
    Dimension("clients", "clients", _make_count_formatter("client")),
    Dimension("watchers", "watchers", _make_count_formatter("watcher")),
    Dimension("idle_watchers", "idle watchers", _make_count_formatter("idle watcher")),
    Dimension("groups", "groups", _make_count_formatter("group")),
    Dimension("value_bytes", "size of values", format_bytes),
    Dimension("keys", "keys", _make_count_formatter("key")),
    Dimension("nodes", "nodes", _make_count_formatter("node")),
    Dimension("distribution", "distribution of keys", "{} keys".format),
    Dimension("read_share", "share of reads", lambda share: f"{100 * share:g}% reads"),
    Dimension(
        "incompressible", "values", lambda is_random: "incompressible" if is_random else "compressible"
    ),
    Dimension("leases", "leases", lambda has_leases: "with leases" if has_leases else "without leases"),
    Dimension("processes", "load processes", lambda count: f"{count} process{'es' if count > 1 else ''}"),
    Dimension("delay_ms", "delay between nodes", "{:g} ms between nodes".format),
    Dimension("beside", "place of the load", lambda node: node and f"beside the {node}"),
)
"""All properties in which shapes can differ, except the workload."""


def varying_dimensions(shapes: Iterable[Shape]) -> list[Dimension]:
    """The dimensions in which the shapes differ."""
    distinct_shapes = set(shapes)
    return [one for one in DIMENSIONS if len({getattr(shape, one.name) for shape in distinct_shapes}) > 1]


def describe_shape(shape: Shape, dimensions: Sequence[Dimension]) -> str:
    """Describes a shape in the given dimensions: ``64 callers, 128 B``."""
    return ", ".join(filter(None, (one.format(getattr(shape, one.name)) for one in dimensions)))


def notable_dimensions(shape: Shape) -> list[Dimension]:
    """Returns the dimensions worth mentioning when a shape is described on its own. A single client and
    default options are left out."""
    implied = {*OPTIONS, "clients"} - {
        *non_default_options(shape),
        *(["clients"] if shape.clients > 1 else []),
    }
    if not shape.delay_ms:
        implied |= {"delay_ms", "beside"}
    if shape.workload == "fanout":
        implied.discard("watchers")
    return [one for one in DIMENSIONS if one.name not in implied]


def describe_shared(shapes: Iterable[Shape]) -> str:
    """Describes the dimensions that all shapes share: ``3 nodes, 16 groups``."""
    all_shapes = list(shapes)
    differing = varying_dimensions(all_shapes)
    return describe_shape(
        all_shapes[0], [one for one in notable_dimensions(all_shapes[0])[::-1] if one not in differing]
    )


def describe_loads(shapes: Iterable[Shape]) -> dict[Shape, str]:
    """Returns a label for each shape. The label lists the dimensions that vary among the shapes of the same
    workload. If nothing varies, it gives the numbers of callers and clients."""
    by_workload: dict[str, list[Shape]] = {}
    for shape in shapes:
        by_workload.setdefault(shape.workload, []).append(shape)
    return {
        shape: describe_shape(shape, dimensions)
        for workload_shapes in by_workload.values()
        for dimensions in [
            varying_dimensions(workload_shapes)
            or [one for one in notable_dimensions(workload_shapes[0]) if one.name in ("callers", "clients")]
        ]
        for shape in workload_shapes
    }


def shape_order(shape: Shape) -> tuple[Any, ...]:
    """The sort key for shapes of a workload: closed loops come first."""
    values = (getattr(shape, one.name) for one in DIMENSIONS if one.name != "rate")
    return (shape.rate is not None, shape.rate or 0.0, *values)
