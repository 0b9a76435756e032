"""Prints the results of runs on a terminal, with a table for each workload."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

from quorate.bench.load.runs.medians import (
    BETTER,
    FIGURES,
    P50,
    P99,
    SERVER_CPU,
    THROUGHPUT,
    WORSE,
    Failures,
    Medians,
    Spread,
    headline_figure,
)
from quorate.bench.load.runs.merging import MergedRuns, merge
from quorate.bench.load.runs.ratios import REPEATS_MIN, Ratio
from quorate.bench.load.runs.results import Run, Shape
from quorate.bench.load.runs.shapes import (
    describe_loads,
    describe_shape,
    describe_shared,
    notable_dimensions,
    varying_dimensions,
)
from quorate.bench.load.runs.workloads import HOLDING_WORKLOADS
from quorate.bench.load.targets.capacity import describe_searches

WIDTH: Final = 200
"""The line width when the output does not go to a terminal."""


def print_summary(runs: Sequence[Run], base: str) -> None:
    """Prints all results, and notes on the systems."""
    console = Console(highlight=False, width=None if sys.stdout.isatty() else WIDTH)
    merged = merge(runs, base)
    for workload in merged.workloads:
        console.print(Text(f"{workload}: {describe_shared(merged.shapes(workload))}", style="bold"))
        console.print(build_table(merged, workload))
    console.print(Text("\n".join(_legend_lines(merged))))
    for warning in describe_warnings(merged):
        console.print(Text(f"warning: {warning}", style="yellow"), soft_wrap=True)
    for failures in merged.failures:
        console.print(Text(f"failed: {describe_failures(failures)}", style="red"), soft_wrap=True)
    for run in runs:
        for conclusion in describe_searches(run):
            console.print(Text(conclusion, style="bold"), soft_wrap=True)


def build_table(merged: MergedRuns, workload: str) -> Table:
    """Builds the table of one workload, with a row for each load and a column for each system."""
    shapes, subjects = merged.shapes(workload), merged.subjects_of(workload)
    loads, dimensions = describe_loads(shapes), varying_dimensions(shapes)
    result_table = Table(box=box.SIMPLE_HEAD, pad_edge=False, leading=1)
    result_table.add_column(Text(", ".join(one.title for one in dimensions) or "callers"), overflow="fold")
    for subject in subjects:
        result_table.add_column(Text(subject.name), justify="right", overflow="fold")
    for shape in shapes:
        cells = (_build_cell(merged, subject.name, shape) for subject in subjects)
        result_table.add_row(Text(loads[shape]), *cells)
    return result_table


def format_figure(value: float) -> str:
    """Formats a number with a precision that suits its magnitude."""
    if value and abs(value) < 0.1:
        return f"{value:.3g}"
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def format_spread(spread: Spread, unit: str = "", format: Callable[[float], str] = format_figure) -> str:
    """A median, with the range if the repeats differ: ``2.50 ms (2.10–3.00)``."""
    low, high = format(spread.low), format(spread.high)
    return f"{format(spread.median)}{unit}" + (f" ({low}–{high})" if low != high else "")


def format_interval(ratio: Ratio) -> str:
    """Formats a ratio's confidence interval, such as ``2.10–3.00``. Returns an empty string if it has
    none."""
    return "–".join(map(format_figure, ratio.interval or ()))


def format_ratio(ratio: Ratio, verdict: str, base: str, shape: Shape) -> list[str]:
    """Formats a ratio as two lines, such as ``2.50× quorate's ops/s`` and ``2.10–3.00: better``."""
    times = f"{format_figure(ratio.times)}× {base}'s {headline_figure(shape).removesuffix(' ms')}"
    return [times, ": ".join(filter(None, (format_interval(ratio), verdict)))]


def explain_ratios(base: str) -> str:
    """Returns the legend text that explains the ratios in a report."""
    return (
        f"× is the column's figure divided by that of {base} in the same repeat, as a geometric mean."
        f" Its 95 % interval needs {REPEATS_MIN} repeats, and more make it narrower. If it contains 1, there"
        " is no clear difference."
    )


def describe_failures(failures: Failures) -> str:
    """Describes failures in one line. The line names the load, the number of failures, the repeats in which
    they occurred, and the reason."""
    count = _format_count(failures.by_repeat.total(), failures.noun)
    repeats = _format_repeats(sorted(failures.by_repeat))
    return f"{_describe_load(failures.subject, failures.shape)}: {count} ({repeats}): {failures.reason}"


def describe_warnings(merged: MergedRuns) -> Iterator[str]:
    """The warnings of the load generators, each with its load and repeats."""
    for load in merged.medians:
        for warning in dict.fromkeys(text for one in load.measurements for text in one.load.warnings):
            repeats = [one.repeat for one in load.measurements if warning in one.load.warnings]
            yield f"{_describe_load(load.subject, load.shape)} ({_format_repeats(repeats)}): {warning}"


def failure_totals(merged: MergedRuns, subject: str, shape: Shape) -> list[str]:
    """Returns the failure totals over all repeats of one load, as texts such as ``1 failed repeat`` or ``7
    lost locks``."""
    totals: Counter[str] = Counter()
    for failures in merged.failures:
        if (failures.subject, failures.shape) == (subject, shape):
            totals[failures.noun] += failures.by_repeat.total()
    return [_format_count(count, noun) for noun, count in totals.items()]


def _format_count(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def _format_repeats(repeats: Sequence[int]) -> str:
    return ("repeat " if len(repeats) == 1 else "repeats ") + ", ".join(f"{repeat + 1}" for repeat in repeats)


def _describe_load(subject: str, shape: Shape) -> str:
    return f"{subject}, {shape.workload}, {describe_shape(shape, notable_dimensions(shape))}"


def _build_cell(merged: MergedRuns, subject: str, shape: Shape) -> Text:
    medians = merged.find(subject, shape)
    lines = [Text(line) for line in _format_figures(medians)] if medians else []
    if (ratio_and_verdict := merged.ratio(subject, shape)) is not None:
        style = {BETTER: "green", WORSE: "yellow"}.get(ratio_and_verdict[1], "")
        lines += [Text(line, style=style) for line in format_ratio(*ratio_and_verdict, merged.base, shape)]
    lines += [Text(total, style="bold red") for total in failure_totals(merged, subject, shape)]
    return Text("\n").join(lines) if lines else Text("–")


def _format_figures(medians: Medians) -> Iterator[str]:
    figures = medians.figures
    if medians.shape.workload not in HOLDING_WORKLOADS:  # Holders make no calls.
        yield format_spread(figures[THROUGHPUT.name], "/s", "{:,.0f}".format)
        yield f"p50 {format_spread(figures[P50.name], ' ms')}"
        yield f"p99 {format_spread(figures[P99.name], ' ms')}"
        if SERVER_CPU.name in figures:
            yield format_spread(figures[SERVER_CPU.name], " µs CPU")
    common = {figure.name for figure in FIGURES}
    yield from (f"{name} {format_spread(spread)}" for name, spread in figures.items() if name not in common)


def _legend_lines(merged: MergedRuns) -> Iterator[str]:
    yield (
        "Each cell: operations a second; latency; the CPU time of all servers for each operation, if known."
        " Medians of the repeats (lowest–highest). Failures are totals of all repeats."
    )
    if len(merged.subjects) > 1 and merged.subjects[0].name == merged.base:
        yield explain_ratios(merged.base)
    if HOLDING_WORKLOADS.intersection(merged.workloads):
        yield (
            "Lock holders: servers_cores and per_client_bytes are those of all servers together while the"
            " holders are idle. × compares servers_cores in hold, and otherwise served_s: the time from the"
            " exit of a node until every client has had an answer."
        )
    for subject in merged.subjects:
        description = " · ".join(part for part in (subject.title, subject.version, subject.note) if part)
        yield f"{subject.name}: {description}"
    for subject in merged.missing:
        yield f"{subject.name}: not measured: {subject.missing or 'it has no results'}"
