"""Renders the report that compares systems as one HTML page."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from html import escape
from typing import Final

from quorate.bench.harness.pages import render_document
from quorate.bench.load.runs.elements import (
    STYLE,
    render_origin,
    render_plots,
    render_table,
    swatch,
    text_cell,
    word_cell,
)
from quorate.bench.load.runs.medians import BETTER, FAILED, WORSE, Spread
from quorate.bench.load.runs.merging import MergedRuns
from quorate.bench.load.runs.panels import build_panels
from quorate.bench.load.runs.plots import Panel
from quorate.bench.load.runs.results import Run, Shape, SubjectInfo
from quorate.bench.load.runs.shapes import describe_loads, describe_shared
from quorate.bench.load.runs.summary import (
    describe_failures,
    describe_warnings,
    explain_ratios,
    failure_totals,
    format_figure,
    format_ratio,
)
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.bench.load.targets.capacity import describe_searches

DASH: Final = "–"


def render_page(merged: MergedRuns, progress: Callable[[str], None] = lambda workload: None) -> str:
    """Renders the report as a complete HTML page. ``progress`` is called after each workload. Raises
    ValueError for latencies that cannot be decoded."""
    parts = [
        _render_header(merged),
        _render_list("Failures", map(describe_failures, merged.failures)),
        _render_list("Warnings", describe_warnings(merged)),
        _render_list("Highest rates", (line for run in merged.runs for line in describe_searches(run))),
        _render_systems(merged),
        _render_ratios(merged),
    ]
    for workload in merged.workloads:
        parts.append(_render_workload(merged, workload, build_panels(merged, workload)))
        progress(workload)
    parts += ["<h2>Host and command</h2>", *map(render_origin, merged.runs)]
    return render_document("Benchmark", STYLE, "\n".join(filter(None, parts)))


def _render_list(title: str, lines: Iterable[str]) -> str:
    items = "".join(f"<li>{escape(line)}</li>" for line in lines)
    return f"<h2>{title}</h2><ul>{items}</ul>" if items else ""


def _format_failure_total(merged: MergedRuns, noun: str) -> str:
    return f"{sum(failures.by_repeat.total() for failures in merged.failures if failures.noun == noun):,}"


def _render_header(merged: MergedRuns) -> str:
    counts = [len(one.measurements) for one in merged.medians] or [0]
    repeats = (min(counts), max(counts))
    measurements = [one for group in merged.medians for one in group.measurements]
    tiles = {
        "systems": f"{len(merged.subjects)}",
        "missing": f"{len(merged.missing)}",
        "workloads": f"{len(merged.workloads)}",
        "repeats": " to ".join(map(str, dict.fromkeys(repeats))),
        "operations": f"{sum(one.load.operations for one in measurements):,}",
        **{
            f"{noun}s": _format_failure_total(merged, noun)
            for noun in ("failed repeat", "failed call", "lost lock")
        },
    }
    tiles_html = "".join(f"<div><b>{value}</b><span>{name}</span></div>" for name, value in tiles.items())
    links = " · ".join(f'<a href="#{escape(one)}">{escape(one)}</a>' for one in merged.workloads)
    return (
        "<h1>Benchmark</h1><p>Results are medians of the repeats; "
        "bands, and the lines on bars, show their range. At a rate, latencies count from when a call was "
        "due.</p>"
        f'<div class="tiles">{tiles_html}</div>{_render_host_warning(merged.runs)}<nav>{links}</nav>'
    )


def _render_host_warning(runs: Sequence[Run]) -> str:
    if not any(run.machine.differences(runs[0].machine) for run in runs):
        return ""
    return '<p><em class="bad">These runs are from different hosts, which changes the results, too.</em></p>'


def _render_systems(merged: MergedRuns) -> str:
    rows = [
        (
            f"<th>{_render_system_name(merged, subject)}</th>",
            *map(text_cell, (subject.title, subject.version, subject.note)),
        )
        for subject in merged.subjects
    ]
    rows += [
        (word_cell(subject.name, "th"), *map(text_cell, (subject.title, "missing", subject.missing or "")))
        for subject in merged.missing
    ]
    head = ["", *(word_cell(one, "th") for one in ("system", "version", "note"))]
    return "<h2>Systems</h2>" + render_table(head, rows)


def _render_system_name(merged: MergedRuns, subject: SubjectInfo) -> str:
    """The name of a system beside its colour."""
    return swatch(merged.subjects.index(subject)) + escape(subject.name)


def _render_ratios(merged: MergedRuns) -> str:
    """Renders the table that shows the ratio of each system to the base system. Returns an empty string if
    there is nothing to compare."""
    if len(merged.subjects) < 2 or merged.subjects[0].name != merged.base:
        return ""
    rows = []
    for workload in merged.workloads:
        shapes = merged.shapes(workload)
        loads = describe_loads(shapes)
        for shape in shapes:
            cells = [_render_ratio_cell(merged, subject.name, shape) for subject in merged.subjects]
            if any(cell != DASH for cell in cells):
                rows.append((word_cell(workload, "th"), word_cell(loads[shape]), *cells))
    base = escape(merged.base)
    return (
        f"<h2>{base} beside each other system</h2><p>{escape(explain_ratios(merged.base))} "
        "The notes above say what a system does not do.</p>"
        + render_table(
            [
                "workload",
                word_cell("load", "th"),
                *(_render_system_name(merged, one) for one in merged.subjects),
            ],
            rows,
        )
    )


def _render_ratio_cell(merged: MergedRuns, subject: str, shape: Shape) -> str:
    ratio_and_verdict, failures = merged.ratio(subject, shape), _render_failures(merged, subject, shape)
    if ratio_and_verdict is None:
        return failures or DASH
    times, verdict = map(escape, format_ratio(*ratio_and_verdict, merged.base, shape))
    style = {BETTER: "good", WORSE: "open"}.get(ratio_and_verdict[1], "")
    return f'<td class="{style}">{times}<br><small>{verdict}</small> {failures}</td>'


def _render_failures(merged: MergedRuns, subject: str, shape: Shape) -> str:
    totals = ", ".join(failure_totals(merged, subject, shape))
    return f'<em class="bad">{totals}</em>' if totals else ""


def _render_workload(merged: MergedRuns, workload: str, workload_panels: Iterator[Panel]) -> str:
    definition = WORKLOADS.get(workload)
    description = f"One operation: {definition.title}. " if definition else ""
    legend = "".join(
        f"<span>{_render_system_name(merged, system)}</span>" for system in merged.subjects_of(workload)
    )
    return (
        f'<section id="{escape(workload)}"><h2>{escape(workload)}</h2>'
        f"<p>{escape(description)}All loads: {escape(describe_shared(merged.shapes(workload)))}.</p>"
        f'<div class="legend">{legend}</div>{render_plots(workload_panels)}'
        f"{_render_details(merged, workload)}</section>"
    )


def _render_details(merged: MergedRuns, workload: str) -> str:
    """Renders a collapsible table with the median and range of every metric of a workload."""
    shapes = merged.shapes(workload)
    loads = describe_loads(shapes)
    groups = [
        result
        for shape in shapes
        for subject in merged.subjects
        if (result := merged.find(subject.name, shape)) is not None
    ]
    if not groups:
        return '<p><em class="bad">Every repeat failed.</em></p>'
    names = dict.fromkeys(name for one in groups for name in one.figures)
    if not any(one.figures[FAILED.name].high for one in groups):
        del names[FAILED.name]
    rows = [
        (
            word_cell(loads[medians.shape], "th"),
            word_cell(medians.subject),
            f"{len(medians.measurements)} {_render_failures(merged, medians.subject, medians.shape)}",
            *(_render_spread(medians.figures.get(name)) for name in names),
        )
        for medians in groups
    ]
    head = ["load", word_cell("system", "th"), "repeats", *map(escape, names)]
    return f"<details><summary>all results: median and range</summary>{render_table(head, rows)}</details>"


def _render_spread(spread: Spread | None) -> str:
    if spread is None:
        return DASH
    low, high = format_figure(spread.low), format_figure(spread.high)
    range_html = f" <small>{low} … {high}</small>" if low != high else ""
    return f"{format_figure(spread.median)}{range_html}"
