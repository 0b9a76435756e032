"""The results of runs on a terminal: a table for each workload."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from typing import Final

from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

from quorate.bench.load.runs.medians import (
    FAILED,
    FIGURES,
    P50,
    P99,
    SERVER_CPU,
    THROUGHPUT,
    Medians,
    headline,
    times_better,
)
from quorate.bench.load.runs.merging import Merged, merge
from quorate.bench.load.runs.results import Failed, Run, Shape
from quorate.bench.load.runs.shapes import describe, describe_loads, shared, stated, varying
from quorate.bench.load.runs.workloads import HOLDING

WIDTH: Final = 200
"""Characters in a line of output that does not go to a terminal."""


def show_here(runs: Sequence[Run], base: str) -> None:
    """Prints all results, and notes on the systems."""
    console = Console(highlight=False, width=None if sys.stdout.isatty() else WIDTH)
    merged = merge(runs, base)
    for workload in merged.workloads:
        console.print(Text(f"{workload}: {shared(merged.shapes(workload))}", style="bold"))
        console.print(table(merged, workload))
    console.print(Text("\n".join(_legend(merged))))


def table(merged: Merged, workload: str) -> Table:
    """A workload: a row for each load, a column for each system."""
    shapes, subjects = merged.shapes(workload), merged.of(workload)
    loads, rows = describe_loads(shapes), varying(shapes)
    shown = Table(box=box.SIMPLE_HEAD, pad_edge=False, leading=1)
    shown.add_column(Text(", ".join(one.title for one in rows) or "callers"), overflow="fold")
    for subject in subjects:
        shown.add_column(Text(subject.name), justify="right", overflow="fold")
    for shape in shapes:
        base = merged.find(merged.base, shape)
        cells = (_cell(shape, merged.find(subject.name, shape), base) for subject in subjects)
        shown.add_row(Text(loads[shape]), *cells)
    return shown


def format_figure(value: float) -> str:
    """A figure with as many digits as make sense."""
    if value and abs(value) < 0.1:
        return f"{value:.3g}"
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def format_ratio(ratio: float) -> str:
    """A ratio: ``2.5×``."""
    return f"{format_figure(ratio)}×"


def describe_failure(one: Failed) -> str:
    """Which measurement failed, and why."""
    shape = f"{one.shape.workload}, {describe(one.shape, stated(one.shape))}"
    return f"{one.subject}, {shape}, repeat {one.repeat + 1}: {one.reason}"


def _cell(shape: Shape, one: Medians | None, base: Medians | None) -> Text:
    if one is None:
        return Text("–")
    operations, p50, p99 = (one.median(figure) or 0.0 for figure in (THROUGHPUT, P50, P99))
    lines = [f"{operations:,.0f}/s", f"{format_figure(p50)} / {format_figure(p99)} ms"]
    if (cpu_us := one.median(SERVER_CPU)) is not None:
        lines.append(f"{format_figure(cpu_us)} µs CPU")
    if shape.workload in HOLDING:
        lines = []  # Holders make no calls.
    known = {figure.name for figure in FIGURES}
    lines += [f"{name} {format_figure(own.median)}" for name, own in one.figures.items() if name not in known]
    if failed := one.median(FAILED):
        lines.append(f"{format_figure(failed)} % failed")
    text = Text("\n".join(lines))
    ratio = times_better(headline(shape), base, one) if base is not one else None
    if ratio is not None:
        text.append(f"\n{format_ratio(ratio)}", style="green" if ratio >= 1 else "red")
    return text


def _legend(merged: Merged) -> Iterator[str]:
    yield (
        "Each cell: operations a second; p50 / p99; the CPU time of all servers for each operation. Medians"
        " of the repeats."
    )
    if len(merged.subjects) > 1 and merged.subjects[0].name == merged.base:
        yield (
            f"× says how many times better {merged.base} is: in operations a second; at a rate, in p99; in"
            " election, in p50; in recovery, in gap_s."
        )
    if HOLDING.intersection(merged.workloads):
        yield (
            "Lock holders: servers_cores and per_client_bytes are those of all servers together while the"
            " holders are idle. × compares servers_cores in hold, and otherwise served_s: the time from the"
            " exit of a node until every client has had an answer."
        )
    for one in merged.subjects:
        about = " · ".join(part for part in (one.title, one.version, one.note) if part)
        yield f"{one.name}: {about}"
    for one in merged.missing:
        yield f"{one.name}: not measured: {one.missing or 'it has no results'}"
    for failure in merged.failed:
        yield f"failed: {describe_failure(failure)}"
