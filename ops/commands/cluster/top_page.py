"""Lays out the page of ``quorate top``. If the terminal is small, the most important parts are kept."""

from __future__ import annotations

import time
from collections.abc import Sequence
from io import StringIO
from typing import TYPE_CHECKING, Final

from quorate.ops.cli.output import Column, Row, format_simple_rows, make_table
from quorate.ops.cli.tables import printable
from quorate.ops.cli.values import show_rate
from quorate.ops.commands.cluster.columns import database_tables, size
from quorate.ops.commands.cluster.condition import (
    Verdict,
    format_problems,
    format_short_verdict,
    slow_line,
    waiting_line,
)
from quorate.shards.engine.health.rates import Frame

if TYPE_CHECKING:
    from rich.console import Console, RenderableType
    from rich.table import Table

PRINTED_WIDTH: Final = 120
REASONS_MAX: Final = 3
WAITING_MAX: Final = 3
SLOW_MAX: Final = 2
SLOW_SHOWN_S: Final = 60.0
"""A slow call stays on the page for this many seconds."""
GROUPS_MIN: Final = 3
"""In a small terminal, room is reserved for this many groups before waiting sessions and slow calls are
shown."""
_TABLE_HEADER_LINES: Final = 3
"""The lines that a table needs besides its rows: an empty line, the column titles and a rule."""


class Page(Frame, Verdict):
    """Everything that one refresh shows."""


def _format_percent(share: float | None) -> str:
    return "-" if share is None else f"{share:.0f}%" if share >= 10 else f"{share:.1f}%"


NODE_COLUMNS: Final = (
    Column("name", title="node"),
    Column("client"),
    Column("up"),
    Column("groups"),
    Column("leads"),
    Column("entries_s", show_rate, "entries/s"),
    Column("calls_s", show_rate, "calls/s"),
    Column("resident_bytes", size, "memory"),
    Column("cpu_percent", _format_percent, "cpu"),
)
GROUP_COLUMNS: Final = (
    Column("group"),
    Column("leader"),
    Column("entries_s", show_rate, "entries/s"),
    Column("reads_s", show_rate, "reads/s"),
    Column("commit"),
    Column("behind"),
    Column("term"),
    Column("sessions"),
    Column("slots"),
    Column("replicas"),
)
_SIMPLE_GROUP_COLUMNS: Final = tuple(column for column in GROUP_COLUMNS if column.name != "reads_s")
"""The group columns of ``-w simple``. Scripts rely on the column positions, so newer columns are left out."""
_DROPPABLE_COLUMNS: Final = (
    "client",
    "groups",
    "replicas",
    "term",
    "slots",
    "commit",
    "sessions",
    "resident_bytes",
    "level",
    "copy_bytes",
    "schema",
    "release",
)
"""Columns to drop when the terminal is too narrow, in the order in which they are dropped."""


def format_heading(shown: Page) -> str:
    nodes, groups = shown["nodes"], shown["groups"]
    nodes_up = sum(node["up"] for node in nodes)
    groups_led = sum(group["leader"] is not None for group in groups)
    health = f"{format_short_verdict(shown)}   " if "health" in shown else ""
    members = f"nodes {nodes_up} of {len(nodes)} up"
    if database := shown.get("database"):
        members = f"active {database['name']}   standbys {database['standbys']}"
    elif "database" in shown:
        members = "no process answers"
    return (
        f"{health}{members}   groups {groups_led} of {len(groups)} led   "
        f"entries/s {show_rate(shown['entries_s'])}   cluster {(shown['cluster'] or '-')[:8]}"
    )


def format_page(shown: Page) -> str:
    """The whole page as text."""
    from rich.console import Console, Group

    console = Console(file=StringIO(), highlight=False, width=PRINTED_WIDTH)
    with console.capture() as capture:
        console.print(Group(*_render_sections(console, shown, None)))
    return capture.get().rstrip("\n") + "\n"


def fit_to_terminal(console: Console, shown: Page) -> RenderableType:
    """The part of the page that fits into the terminal."""
    from rich.console import Group

    return Group(*_render_sections(console, shown, console.height))


def simple(shown: Page) -> str:
    """Formats the nodes and groups for ``-w simple``, which shell scripts read."""
    parts: list[tuple[str, Sequence[Column], Sequence[Row]]] = [
        ("node", NODE_COLUMNS, shown["nodes"]),
        ("group", _SIMPLE_GROUP_COLUMNS, shown["groups"]),
        *database_tables(shown.get("database")),
    ]
    return "\n".join(
        format_simple_rows(("kind", *columns), [{"kind": kind, **row} for row in rows])
        for kind, columns, rows in parts
        if rows
    )


def _render_sections(console: Console, page: Page, height: int | None) -> list[RenderableType]:
    from rich.text import Text

    def line(text: str) -> Text:
        return Text(printable(text), no_wrap=True, overflow="ellipsis")

    problems = format_problems(page) if "health" in page else []
    now_s = time.time()
    call_lines = _truncate_lines(
        [waiting_line(row) for row in page.get("waiting", ())], WAITING_MAX, "things waited for"
    )
    call_lines += [slow_line(row) for row in page.get("slow", ()) if now_s - row["at"] < SLOW_SHOWN_S][
        -SLOW_MAX:
    ]
    groups = page["groups"]
    tables = [(columns, rows) for _, columns, rows in database_tables(page.get("database"))]
    tables.append((NODE_COLUMNS, page["nodes"]))
    if height is not None:
        problems = _truncate_lines(problems, REASONS_MAX, "problems")
        free_lines = (
            height
            - 1
            - len(problems)
            - _TABLE_HEADER_LINES
            - sum(_TABLE_HEADER_LINES + len(rows) for _, rows in tables)
        )
        call_lines = call_lines[: max(0, free_lines - 1 - min(GROUPS_MIN, len(groups)))]
        free_lines -= len(call_lines) + bool(call_lines)
        if len(groups) > free_lines:
            groups = sorted(groups, key=lambda group: -(group["entries_s"] or 0) - (group["reads_s"] or 0))
            groups = groups[: max(1, free_lines)]
    parts: list[RenderableType] = [line(format_heading(page)), *map(line, problems), ""]
    for columns, rows in tables:
        parts += [_make_fitting_table(console, columns, rows), ""]
    if call_lines:
        parts += [*map(line, call_lines), ""]
    return [*parts, _make_fitting_table(console, GROUP_COLUMNS, groups)]


def _truncate_lines(lines: Sequence[str], lines_max: int, noun: str) -> list[str]:
    if len(lines) <= lines_max:
        return list(lines)
    return [*lines[: lines_max - 1], f"{len(lines) - lines_max + 1} more {noun}"]


def _make_fitting_table(console: Console, columns: Sequence[Column], rows: Sequence[Row]) -> Table:
    """A table with as many columns as the terminal has room for."""
    left_out: set[str] = set()
    table = make_table(columns, rows)
    for name in _DROPPABLE_COLUMNS:
        if console.measure(table, options=console.options.update(width=1000)).maximum <= console.width:
            break
        left_out.add(name)
        table = make_table([column for column in columns if column.name not in left_out], rows)
    return table
