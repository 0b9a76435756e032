"""Lays out the page of ``quorate top``. If the terminal is small, the most important parts are kept."""

from __future__ import annotations

import time
from collections.abc import Sequence
from io import StringIO
from typing import TYPE_CHECKING, Final

from quorate.ops.cli.output import Column, Row, make_table, simple_rows
from quorate.ops.cli.tables import printable
from quorate.ops.cli.values import show_rate
from quorate.ops.commands.cluster.columns import database_tables, size
from quorate.ops.commands.cluster.condition import Verdict, reasons, slow_line, waiting_line, word
from quorate.shards.engine.health.rates import Frame

if TYPE_CHECKING:
    from rich.console import Console, RenderableType
    from rich.table import Table

PRINTED_WIDTH: Final = 120
REASONS_MAX: Final = 3
WAITING_MAX: Final = 3
SLOW_MAX: Final = 2
SLOW_S: Final = 60.0
"""A page shows slow calls for this long."""
GROUPS_MIN: Final = 3
"""In a small terminal, this many groups take precedence over waiting sessions and slow calls."""
_TABLE_LINES: Final = 3
"""The lines that a table needs besides its rows: an empty line, the column titles and a rule."""


class Page(Frame, Verdict):
    """Everything that one refresh shows."""


def _percent(share: float | None) -> str:
    return "-" if share is None else f"{share:.0f}%" if share >= 10 else f"{share:.1f}%"


NODES: Final = (
    Column("name", title="node"),
    Column("client"),
    Column("up"),
    Column("groups"),
    Column("leads"),
    Column("entries_s", show_rate, "entries/s"),
    Column("calls_s", show_rate, "calls/s"),
    Column("resident_bytes", size, "memory"),
    Column("cpu_percent", _percent, "cpu"),
)
GROUPS: Final = (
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
_SIMPLE_GROUPS: Final = tuple(column for column in GROUPS if column.name != "reads_s")
"""Scripts rely on the column positions of ``-w simple``, so new columns are left out of that format."""
_DISPENSABLE: Final = (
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


def heading(shown: Page) -> str:
    nodes, groups = shown["nodes"], shown["groups"]
    up = sum(node["up"] for node in nodes)
    led = sum(group["leader"] is not None for group in groups)
    health = f"{word(shown)}   " if "health" in shown else ""
    members = f"nodes {up} of {len(nodes)} up"
    if database := shown.get("database"):
        members = f"active {database['name']}   standbys {database['standbys']}"
    elif "database" in shown:
        members = "no process answers"
    return (
        f"{health}{members}   groups {led} of {len(groups)} led   "
        f"entries/s {show_rate(shown['entries_s'])}   cluster {(shown['cluster'] or '-')[:8]}"
    )


def printed(shown: Page) -> str:
    """The whole page as text."""
    from rich.console import Console, Group

    console = Console(file=StringIO(), highlight=False, width=PRINTED_WIDTH)
    with console.capture() as capture:
        console.print(Group(*_parts(console, shown, None)))
    return capture.get().rstrip("\n") + "\n"


def fitted(console: Console, shown: Page) -> RenderableType:
    """The part of the page that fits into the terminal."""
    from rich.console import Group

    return Group(*_parts(console, shown, console.height))


def simple(shown: Page) -> str:
    """Formats the nodes and groups for ``-w simple``, which shell scripts read."""
    parts: list[tuple[str, Sequence[Column], Sequence[Row]]] = [
        ("node", NODES, shown["nodes"]),
        ("group", _SIMPLE_GROUPS, shown["groups"]),
        *database_tables(shown.get("database")),
    ]
    return "\n".join(
        simple_rows(("kind", *columns), [{"kind": kind, **row} for row in rows])
        for kind, columns, rows in parts
        if rows
    )


def _parts(console: Console, shown: Page, height: int | None) -> list[RenderableType]:
    from rich.text import Text

    def line(text: str) -> Text:
        return Text(printable(text), no_wrap=True, overflow="ellipsis")

    problems = reasons(shown) if "health" in shown else []
    now_s = time.time()
    others = _some([waiting_line(row) for row in shown.get("waiting", ())], WAITING_MAX, "things waited for")
    others += [slow_line(row) for row in shown.get("slow", ()) if now_s - row["at"] < SLOW_S][-SLOW_MAX:]
    groups = shown["groups"]
    tables = [(columns, rows) for _, columns, rows in database_tables(shown.get("database"))]
    tables.append((NODES, shown["nodes"]))
    if height is not None:
        problems = _some(problems, REASONS_MAX, "problems")
        room = height - 1 - len(problems) - _TABLE_LINES - sum(_TABLE_LINES + len(rows) for _, rows in tables)
        others = others[: max(0, room - 1 - min(GROUPS_MIN, len(groups)))]
        room -= len(others) + bool(others)
        if len(groups) > room:
            groups = sorted(groups, key=lambda group: -(group["entries_s"] or 0) - (group["reads_s"] or 0))
            groups = groups[: max(1, room)]
    parts: list[RenderableType] = [line(heading(shown)), *map(line, problems), ""]
    for columns, rows in tables:
        parts += [_fitting(console, columns, rows), ""]
    if others:
        parts += [*map(line, others), ""]
    return [*parts, _fitting(console, GROUPS, groups)]


def _some(lines: Sequence[str], lines_max: int, what: str) -> list[str]:
    if len(lines) <= lines_max:
        return list(lines)
    return [*lines[: lines_max - 1], f"{len(lines) - lines_max + 1} more {what}"]


def _fitting(console: Console, columns: Sequence[Column], rows: Sequence[Row]) -> Table:
    """A table with as many columns as the terminal has room for."""
    left_out: set[str] = set()
    table = make_table(columns, rows)
    for name in _DISPENSABLE:
        if console.measure(table, options=console.options.update(width=1000)).maximum <= console.width:
            break
        left_out.add(name)
        table = make_table([column for column in columns if column.name not in left_out], rows)
    return table
