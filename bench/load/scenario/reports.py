"""Reports for the scenarios that measure only Quorate. A report consists of sections, each with a table and
plots. It can be printed on a terminal or written as an HTML page."""

from __future__ import annotations

import argparse
import shlex
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from html import escape
from pathlib import Path
from tempfile import gettempdir
from typing import Any

from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

from quorate.bench.harness.arguments import directory, option, say
from quorate.bench.harness.launcher import describe_version
from quorate.bench.harness.pages import render_document
from quorate.bench.harness.program import Program
from quorate.bench.load.runs.elements import (
    STYLE,
    MeasuredResults,
    render_origin,
    render_plots,
    render_table,
    swatch,
    word_cell,
)
from quorate.bench.load.runs.machine import describe_host
from quorate.bench.load.runs.plots import Panel
from quorate.bench.load.runs.results import save_atomically, save_json
from quorate.bench.load.runs.summary import WIDTH
from quorate.router.small_files import check_file_writable


@dataclass(frozen=True, slots=True, kw_only=True)
class Section:
    """One part of a report."""

    name: str
    title: str
    about: str
    """Explains the measurement, and how to read it."""
    head: Sequence[str]
    rows: Sequence[Sequence[str]]
    """The first cell of each row is its title."""
    panels: Sequence[Panel] = ()
    legend: Sequence[tuple[int, str]] = ()
    """The legend of the plots, as pairs of a colour index and a label."""
    notes: Sequence[str] = ()


def add_file_options(program: Program) -> None:
    """Adds ``--data``, ``--json`` and ``--report``."""
    option(program, "--data", "directory for the nodes' temporary data", type=directory, metavar="DIR")
    option(program, "--json", "save the results in this file", type=_parse_output_path, metavar="FILE")
    option(
        program,
        "--report",
        "write a page with tables and plots",
        type=_parse_output_path,
        metavar="PAGE.html",
    )


def _parse_output_path(text: str) -> Path:
    """Parses the path of an output file, and checks that the file is writable. A bad path then fails before
    the measurement rather than after it."""
    try:
        check_file_writable(Path(text))
    except OSError as error:
        raise argparse.ArgumentTypeError(f"{text} cannot be written: {error.strerror}") from None
    return Path(text)


def describe_run(name: str, data: Path | None) -> dict[str, Any]:
    """Returns the header fields for a result file: start time, version, host and command line. ``name`` is
    the name of the benchmark program."""
    return {
        "began": datetime.now(UTC).isoformat(timespec="seconds"),
        "product": describe_version(),
        "machine": describe_host(data or Path(gettempdir())),
        "command": shlex.join(["python", "-m", f"quorate.bench.{name}", *sys.argv[1:]]),
    }


def publish(
    title: str,
    about: str,
    sections: Sequence[Section],
    measured: MeasuredResults,
    *,
    json: Path | None,
    report: Path | None,
) -> None:
    """Prints the sections, and then writes the files that were asked for. Raises OSError."""
    console = Console(highlight=False, width=None if sys.stdout.isatty() else WIDTH)
    for section in sections:
        print_section(section, console)
    if json is not None:
        save_json(json, measured)
    if report is not None:
        save_atomically(report, render_page(title, about, sections, measured).encode())
        say(f"the page is in {report}")


def print_section(section: Section, console: Console) -> None:
    """Prints a section."""
    console.print(Text(section.title, style="bold"))
    section_table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for index, title in enumerate(section.head):
        section_table.add_column(Text(title), justify="right" if index else "left", overflow="fold")
    for row in section.rows:
        section_table.add_row(*map(Text, row))
    console.print(section_table)
    for note in section.notes:
        console.print(Text(note))
    if section.notes:
        console.print()


def render_page(title: str, about: str, sections: Sequence[Section], measured: MeasuredResults) -> str:
    """The sections as one HTML page."""
    links = " · ".join(f'<a href="#{escape(one.name)}">{escape(one.title)}</a>' for one in sections)
    parts = [
        f"<h1>{escape(title)}</h1><p>{escape(about)}</p><nav>{links}</nav>",
        *map(_render_section, sections),
        "<h2>Host and command</h2>",
        render_origin(measured),
    ]
    return render_document(title, STYLE, "\n".join(parts))


def _render_section(section: Section) -> str:
    head = [
        word_cell(title, "th") if index == 0 else escape(title) for index, title in enumerate(section.head)
    ]
    rows = [[word_cell(row[0], "th"), *map(escape, row[1:])] for row in section.rows]
    legend = "".join(f"<span>{swatch(number)}{escape(label)}</span>" for number, label in section.legend)
    notes = "".join(f"<p>{escape(note)}</p>" for note in section.notes)
    return (
        f'<section id="{escape(section.name)}"><h2>{escape(section.title)}</h2><p>{escape(section.about)}</p>'
        f'<div class="legend">{legend}</div>{render_plots(section.panels)}'
        f"{render_table(head, rows)}{notes}</section>"
    )
