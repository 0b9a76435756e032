"""The results of a run, and their tables."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from quorate.bench.load.runs.results import MachineInfo
from quorate.bench.load.scenario.reports import Section
from quorate.bench.load.wide.meter import Cost

ABOUT: Final = (
    "The CPU time of one operation in µs, as client + nodes, and as a multiple (×) of a map's put or get "
    "through the async client. A lone put or get has one caller, and the others have 64. Where the "
    "client is not Quorate's, only the nodes count."
)


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """One feature through one interface, at one size."""

    interface: str
    name: str
    size: int
    like: str
    cost: Cost
    multiple: float


class Wide(msgspec.Struct, kw_only=True):
    """All rows, with a description of the run."""

    began: str
    command: str
    machine: MachineInfo
    product: str
    rows: list[Row] = []


def _cells(row: Row | None) -> tuple[str, str]:
    if row is None:
        return "", ""
    client = f"{row.cost.client:,.1f} + " if row.cost.client else ""
    return f"{client}{row.cost.nodes:,.1f}", f"{row.multiple:,.2f}"


def build_sections(rows: Sequence[Row], sizes: Sequence[int]) -> list[Section]:
    """Returns a table for each interface, with the sizes side by side."""
    tables: dict[str, dict[tuple[str, str], dict[int, Row]]] = {}
    for row in sorted(rows, key=lambda row: row.name):
        tables.setdefault(row.interface, {}).setdefault((row.name, row.like), {})[row.size] = row
    return [
        Section(
            name=interface,
            title=interface,
            about="",
            head=["call", "beside", *(title for size in sizes for title in (f"µs at {size:,}", "×"))],
            rows=[
                [*titles, *(cell for size in sizes for cell in _cells(by_size.get(size)))]
                for titles, by_size in tables[interface].items()
            ],
        )
        for interface in dict.fromkeys(row.interface for row in rows)
    ]
