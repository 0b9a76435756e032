"""The report on runs that compare systems, as one HTML page."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from html import escape
from typing import Final

from quorate.bench.harness.pages import document
from quorate.bench.load.runs.elements import STYLE, origin, plots, swatch, table, text_cell, word_cell
from quorate.bench.load.runs.medians import BETTER, FAILED, WORSE, Spread
from quorate.bench.load.runs.merging import Merged
from quorate.bench.load.runs.panels import panels
from quorate.bench.load.runs.plots import Panel
from quorate.bench.load.runs.results import Run, Shape, SubjectInfo
from quorate.bench.load.runs.shapes import describe_loads, shared
from quorate.bench.load.runs.summary import (
    describe_failures,
    describe_warnings,
    explain_ratios,
    failure_totals,
    format_figure,
    format_ratio,
)
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.bench.load.targets.capacity import conclusions

DASH: Final = "–"


def page(merged: Merged, progress: Callable[[str], None] = lambda workload: None) -> str:
    """Renders the report as a complete HTML page. ``progress`` is called after each workload. Raises
    ValueError for latencies that cannot be decoded."""
    parts = [
        _head(merged),
        _listed("Failures", map(describe_failures, merged.failures)),
        _listed("Warnings", describe_warnings(merged)),
        _listed("Highest rates", (line for run in merged.runs for line in conclusions(run))),
        _systems(merged),
        _ratios(merged),
    ]
    for workload in merged.workloads:
        parts.append(_workload(merged, workload, panels(merged, workload)))
        progress(workload)
    parts += ["<h2>Host and command</h2>", *map(origin, merged.runs)]
    return document("Benchmark", STYLE, "\n".join(filter(None, parts)))


def _listed(title: str, lines: Iterable[str]) -> str:
    items = "".join(f"<li>{escape(line)}</li>" for line in lines)
    return f"<h2>{title}</h2><ul>{items}</ul>" if items else ""


def _total(merged: Merged, noun: str) -> str:
    return f"{sum(failures.by_repeat.total() for failures in merged.failures if failures.noun == noun):,}"


def _head(merged: Merged) -> str:
    counts = [len(one.measurements) for one in merged.medians] or [0]
    repeats = (min(counts), max(counts))
    taken = [one for group in merged.medians for one in group.measurements]
    tiles = {
        "systems": f"{len(merged.subjects)}",
        "missing": f"{len(merged.missing)}",
        "workloads": f"{len(merged.workloads)}",
        "repeats": " to ".join(map(str, dict.fromkeys(repeats))),
        "operations": f"{sum(one.load.operations for one in taken):,}",
        **{f"{noun}s": _total(merged, noun) for noun in ("failed repeat", "failed call", "lost lock")},
    }
    shown = "".join(f"<div><b>{value}</b><span>{name}</span></div>" for name, value in tiles.items())
    links = " · ".join(f'<a href="#{escape(one)}">{escape(one)}</a>' for one in merged.workloads)
    return (
        "<h1>Benchmark</h1><p>Results are medians of the repeats; "
        "bands, and the lines on bars, show their range. At a rate, latencies count from when a call was "
        "due.</p>"
        f'<div class="tiles">{shown}</div>{_warning(merged.runs)}<nav>{links}</nav>'
    )


def _warning(runs: Sequence[Run]) -> str:
    if not any(run.machine.differences(runs[0].machine) for run in runs):
        return ""
    return '<p><em class="bad">These runs are from different hosts, which changes the results, too.</em></p>'


def _systems(merged: Merged) -> str:
    rows = [
        (f"<th>{_system(merged, one)}</th>", *map(text_cell, (one.title, one.version, one.note)))
        for one in merged.subjects
    ]
    rows += [
        (word_cell(one.name, "th"), *map(text_cell, (one.title, "missing", one.missing or "")))
        for one in merged.missing
    ]
    head = ["", *(word_cell(one, "th") for one in ("system", "version", "note"))]
    return "<h2>Systems</h2>" + table(head, rows)


def _system(merged: Merged, subject: SubjectInfo) -> str:
    """The name of a system beside its colour."""
    return swatch(merged.subjects.index(subject)) + escape(subject.name)


def _ratios(merged: Merged) -> str:
    """Renders the table of each other system's ratio to the base. Returns an empty string if there is nothing
    to compare."""
    if len(merged.subjects) < 2 or merged.subjects[0].name != merged.base:
        return ""
    rows = []
    for workload in merged.workloads:
        shapes = merged.shapes(workload)
        loads = describe_loads(shapes)
        for shape in shapes:
            cells = [_ratio(merged, subject.name, shape) for subject in merged.subjects]
            if any(cell != DASH for cell in cells):
                rows.append((word_cell(workload, "th"), word_cell(loads[shape]), *cells))
    base = escape(merged.base)
    return (
        f"<h2>{base} beside each other system</h2><p>{escape(explain_ratios(merged.base))} "
        "The notes above say what a system does not do.</p>"
        + table(
            ["workload", word_cell("load", "th"), *(_system(merged, one) for one in merged.subjects)], rows
        )
    )


def _ratio(merged: Merged, subject: str, shape: Shape) -> str:
    found, failures = merged.ratio(subject, shape), _failures(merged, subject, shape)
    if found is None:
        return failures or DASH
    times, verdict = map(escape, format_ratio(*found, merged.base, shape))
    style = {BETTER: "good", WORSE: "open"}.get(found[1], "")
    return f'<td class="{style}">{times}<br><small>{verdict}</small> {failures}</td>'


def _failures(merged: Merged, subject: str, shape: Shape) -> str:
    totals = ", ".join(failure_totals(merged, subject, shape))
    return f'<em class="bad">{totals}</em>' if totals else ""


def _workload(merged: Merged, workload: str, shown: Iterator[Panel]) -> str:
    known = WORKLOADS.get(workload)
    about = f"One operation: {known.title}. " if known else ""
    legend = "".join(f"<span>{_system(merged, one)}</span>" for one in merged.of(workload))
    return (
        f'<section id="{escape(workload)}"><h2>{escape(workload)}</h2>'
        f"<p>{escape(about)}All loads: {escape(shared(merged.shapes(workload)))}.</p>"
        f'<div class="legend">{legend}</div>{plots(shown)}{_details(merged, workload)}</section>'
    )


def _details(merged: Merged, workload: str) -> str:
    """Renders a collapsible table with the median and range of every metric of a workload."""
    shapes = merged.shapes(workload)
    loads = describe_loads(shapes)
    groups = [
        found
        for shape in shapes
        for one in merged.subjects
        if (found := merged.find(one.name, shape)) is not None
    ]
    if not groups:
        return '<p><em class="bad">Every repeat failed.</em></p>'
    names = dict.fromkeys(name for one in groups for name in one.figures)
    if not any(one.figures[FAILED.name].high for one in groups):
        del names[FAILED.name]
    rows = [
        (
            word_cell(loads[one.shape], "th"),
            word_cell(one.subject),
            f"{len(one.measurements)} {_failures(merged, one.subject, one.shape)}",
            *(_spread(one.figures.get(name)) for name in names),
        )
        for one in groups
    ]
    head = ["load", word_cell("system", "th"), "repeats", *map(escape, names)]
    return f"<details><summary>all results: median and range</summary>{table(head, rows)}</details>"


def _spread(spread: Spread | None) -> str:
    if spread is None:
        return DASH
    low, high = format_figure(spread.low), format_figure(spread.high)
    around = f" <small>{low} … {high}</small>" if low != high else ""
    return f"{format_figure(spread.median)}{around}"
