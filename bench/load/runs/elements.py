"""Elements of HTML reports: tables, plots, and the origin of the results."""

from __future__ import annotations

from collections.abc import Iterable
from html import escape
from typing import Final, Protocol

from quorate.bench.harness.pages import CSS
from quorate.bench.load.runs.plots import Panel, colour
from quorate.bench.load.runs.results import MachineInfo

STYLE: Final = (
    CSS
    + """
@media(prefers-color-scheme:dark){
:root{color-scheme:dark;--ink:#e3e6ea;--soft:#9aa3ad;--line:#2f363f;--good:#56c490;--bad:#e5604f;--open:#dcb65a;
--paper:#171b20;--back:#0f1216}
img{filter:invert(1) hue-rotate(180deg)}}
img{width:100%}figure{margin:0}nav{margin:8px 0}
.plots{display:grid;grid-template-columns:repeat(auto-fill,minmax(min(100%,330px),1fr));gap:22px 26px}
figcaption{color:var(--soft);font-size:12px}
figcaption b{display:block;font-weight:600;color:var(--ink);font-size:13px}
.scroll,pre{overflow-x:auto}
td.text{min-width:11em}td.word,th.word{text-align:left}td small{color:var(--soft)}
"""
)


class MeasuredResults(Protocol):
    """Benchmark results that record when, where and how they were measured. msgspec must be able to encode
    them."""

    @property
    def began(self) -> str:
        """When the measurement began, in UTC."""

    @property
    def machine(self) -> MachineInfo:
        """The host on which the measurement ran."""

    @property
    def command(self) -> str:
        """The command line that repeats the measurement."""


def render_table(head: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """Renders an HTML table from cells that are already HTML. A cell that begins with ``<t`` already has its
    ``<td>`` or ``<th>`` tag. All other cells get such a tag here."""

    def render_row(cells: Iterable[str], tag: str) -> str:
        return "<tr>" + "".join(c if c.startswith("<t") else f"<{tag}>{c}</{tag}>" for c in cells) + "</tr>"

    inner = render_row(head, "th") + "".join(render_row(cells, "td") for cells in rows)
    return f'<div class="scroll"><table>{inner}</table></div>'


def text_cell(text: str) -> str:
    """A cell for long text."""
    return f'<td class="text">{escape(text)}</td>'


def word_cell(text: str, tag: str = "td") -> str:
    """A cell for a few words."""
    return f'<{tag} class="word">{escape(text)}</{tag}>'


def swatch(number: int) -> str:
    """A square in the colour of a series."""
    return f'<i style="background:{colour(number)}"></i>'


def render_plots(panels: Iterable[Panel]) -> str:
    """Renders plots in a grid, with as many in a row as fit."""
    figures = "".join(
        f"<figure><figcaption><b>{escape(panel.title)}</b>{escape(panel.about)}</figcaption>{panel.image}</figure>"
        for panel in panels
    )
    return f'<div class="plots">{figures}</div>' if figures else ""


def render_origin(results: MeasuredResults) -> str:
    """Renders the host, the start time and the command line of a measurement as HTML."""
    machine = results.machine
    facts = (
        f"begun {results.began}",
        machine.cpu,
        f"{machine.cores} cores",
        f"{machine.memory_gb:g} GB",
        machine.system,
        f"Python {machine.python}",
        machine.disk,
    )
    return f"<p>{escape(' · '.join(facts))}</p><pre>{escape(results.command)}</pre>"
