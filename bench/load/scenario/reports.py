"""Reports of the scenarios, which measure only Quorate: sections with a table and plots, for a terminal and
as an HTML page."""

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
from quorate.bench.harness.launcher import product
from quorate.bench.harness.pages import document
from quorate.bench.harness.program import Program
from quorate.bench.load.runs.elements import STYLE, Measured, origin, plots, swatch, table, word_cell
from quorate.bench.load.runs.machine import describe
from quorate.bench.load.runs.plots import Panel
from quorate.bench.load.runs.results import keep, keep_json
from quorate.bench.load.runs.summary import WIDTH
from quorate.router.small_files import try_to_write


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
    """Pairs of a colour index in the plots and its label."""
    notes: Sequence[str] = ()


def add_file_options(program: Program) -> None:
    """Adds ``--data``, ``--json`` and ``--report``."""
    option(program, "--data", "directory for the nodes' temporary data", type=directory, metavar="DIR")
    option(program, "--json", "save the results in this file", type=_new_file, metavar="FILE")
    option(program, "--report", "write a page with tables and plots", type=_new_file, metavar="PAGE.html")


def _new_file(text: str) -> Path:
    """Parses the path of an output file, and checks that it can be written, so that a bad path fails before
    the measurement."""
    try:
        try_to_write(Path(text))
    except OSError as error:
        raise argparse.ArgumentTypeError(f"{text} cannot be written: {error.strerror}") from None
    return Path(text)


def heading(name: str, data: Path | None) -> dict[str, Any]:
    """Returns the common header fields of the results of the program ``name``: start time, version, host and
    command line."""
    return {
        "began": datetime.now(UTC).isoformat(timespec="seconds"),
        "product": product(),
        "machine": describe(data or Path(gettempdir())),
        "command": shlex.join(["python", "-m", f"quorate.bench.{name}", *sys.argv[1:]]),
    }


def publish(
    title: str,
    about: str,
    sections: Sequence[Section],
    measured: Measured,
    *,
    json: Path | None,
    report: Path | None,
) -> None:
    """Prints the sections, and then writes the files that were asked for. Raises OSError."""
    console = Console(highlight=False, width=None if sys.stdout.isatty() else WIDTH)
    for section in sections:
        show(section, console)
    if json is not None:
        keep_json(json, measured)
    if report is not None:
        keep(report, page(title, about, sections, measured).encode())
        say(f"the page is in {report}")


def show(section: Section, console: Console) -> None:
    """Prints a section."""
    console.print(Text(section.title, style="bold"))
    shown = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for at, title in enumerate(section.head):
        shown.add_column(Text(title), justify="right" if at else "left", overflow="fold")
    for row in section.rows:
        shown.add_row(*map(Text, row))
    console.print(shown)
    for note in section.notes:
        console.print(Text(note))
    if section.notes:
        console.print()


def page(title: str, about: str, sections: Sequence[Section], measured: Measured) -> str:
    """The sections as one HTML page."""
    links = " · ".join(f'<a href="#{escape(one.name)}">{escape(one.title)}</a>' for one in sections)
    parts = [
        f"<h1>{escape(title)}</h1><p>{escape(about)}</p><nav>{links}</nav>",
        *map(_section, sections),
        "<h2>Host and command</h2>",
        origin(measured),
    ]
    return document(title, STYLE, "\n".join(parts))


def _section(one: Section) -> str:
    head = [word_cell(title, "th") if at == 0 else escape(title) for at, title in enumerate(one.head)]
    rows = [[word_cell(row[0], "th"), *map(escape, row[1:])] for row in one.rows]
    legend = "".join(f"<span>{swatch(number)}{escape(label)}</span>" for number, label in one.legend)
    notes = "".join(f"<p>{escape(note)}</p>" for note in one.notes)
    return (
        f'<section id="{escape(one.name)}"><h2>{escape(one.title)}</h2><p>{escape(one.about)}</p>'
        f'<div class="legend">{legend}</div>{plots(one.panels)}{table(head, rows)}{notes}</section>'
    )
