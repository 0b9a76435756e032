"""Describes loads in words: what varies among them, and what they share."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

from quorate.bench.load.runs.options import OPTIONS, chosen
from quorate.bench.load.runs.results import Shape


class Dimension(NamedTuple):
    """A property in which loads can differ."""

    name: str
    """The name of the ``Shape`` field that holds this property."""
    title: str
    format: Callable[[Any], str]
    """Formats a value with its unit."""


def _counted(noun: str) -> Callable[[int], str]:
    return lambda number: f"{number:,} {noun}" if number == 1 else f"{number:,} {noun}s"


def format_bytes(number: float) -> str:
    """Formats a size, such as ``128 B`` or ``64 KiB``."""
    unit = next((size for size in (2**20, 2**10) if number >= size and not number % size), 1)
    return f"{number / unit:g} {({1: 'B', 2**10: 'KiB', 2**20: 'MiB'})[unit]}"


def _format_rate(rate: float | None) -> str:
    return "" if rate is None else f"{rate:,g}/s due"


DIMENSIONS: Final = (
    Dimension("rate", "calls due a second", _format_rate),
    Dimension("callers", "callers", _counted("caller")),
    Dimension("clients", "clients", _counted("client")),
    Dimension("watchers", "watchers", _counted("watcher")),
    Dimension("idle_watchers", "idle watchers", _counted("idle watcher")),
    Dimension("groups", "groups", _counted("group")),
    Dimension("value_bytes", "size of values", format_bytes),
    Dimension("keys", "keys", _counted("key")),
    Dimension("nodes", "nodes", _counted("node")),
    Dimension("distribution", "distribution of keys", "{} keys".format),
    Dimension("read_share", "share of reads", lambda share: f"{100 * share:g}% reads"),
    Dimension(
        "incompressible", "values", lambda is_random: "incompressible" if is_random else "compressible"
    ),
    Dimension("leases", "leases", lambda has_leases: "with leases" if has_leases else "without leases"),
    Dimension("processes", "load processes", lambda count: f"{count} process{'es' if count > 1 else ''}"),
)
"""All properties in which shapes can differ, except the workload."""


def varying(shapes: Iterable[Shape]) -> list[Dimension]:
    """The dimensions in which the shapes differ."""
    known = set(shapes)
    return [one for one in DIMENSIONS if len({getattr(shape, one.name) for shape in known}) > 1]


def describe(shape: Shape, dimensions: Sequence[Dimension]) -> str:
    """Describes a shape in the given dimensions: ``64 callers, 128 B``."""
    return ", ".join(filter(None, (one.format(getattr(shape, one.name)) for one in dimensions)))


def stated(shape: Shape) -> list[Dimension]:
    """Returns the dimensions worth mentioning when a shape is described on its own. A single client and
    default options are left out."""
    implied = {*OPTIONS, "clients"} - {*chosen(shape), *(["clients"] if shape.clients > 1 else [])}
    if shape.workload == "fanout":
        implied.discard("watchers")
    return [one for one in DIMENSIONS if one.name not in implied]


def shared(shapes: Iterable[Shape]) -> str:
    """Describes the dimensions that all shapes share: ``3 nodes, 16 groups``."""
    known = list(shapes)
    vary = varying(known)
    return describe(known[0], [one for one in stated(known[0])[::-1] if one not in vary])


def describe_loads(shapes: Iterable[Shape]) -> dict[Shape, str]:
    """Describes each shape by the dimensions in which the shapes of its workload differ. If they differ in
    none, describes it by its callers and clients."""
    by_workload: dict[str, list[Shape]] = {}
    for shape in shapes:
        by_workload.setdefault(shape.workload, []).append(shape)
    return {
        shape: describe(shape, vary)
        for ones in by_workload.values()
        for vary in [varying(ones) or [one for one in stated(ones[0]) if one.name in ("callers", "clients")]]
        for shape in ones
    }


def order(shape: Shape) -> tuple[Any, ...]:
    """The sort key for shapes of a workload: closed loops come first."""
    values = (getattr(shape, one.name) for one in DIMENSIONS if one.name != "rate")
    return (shape.rate is not None, shape.rate or 0.0, *values)
