"""Cell formats and tables that several commands print."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.ops.cli.output import Column, Row
from quorate.ops.cli.values import show_bytes, show_seconds
from quorate.router.wire.status import Database


def seconds(value: float | None) -> str:
    """Formats a duration in seconds for a table cell. None becomes a dash."""
    return "-" if value is None else show_seconds(value)


def milliseconds(value: float | None) -> str:
    """Formats a duration in milliseconds for a table cell. None becomes a dash."""
    return "-" if value is None else show_seconds(value / 1000)


def size(count: int | None) -> str:
    """Formats a number of bytes for a table cell. None becomes a dash."""
    return "-" if count is None else show_bytes(count)


RELEASE: Final = (Column("release", lambda release: release or "-"), Column("level", title="max level"))
"""Two table columns: the release that a node or process runs, and the highest feature level that the release
supports."""
PROCESSES: Final = (
    Column("name", title="process"),
    Column("address"),
    Column("state", title="role"),
    Column("lag_s", seconds, "lag"),
    *RELEASE,
)
_DATABASE: Final = (
    Column("server", title="database"),
    Column("schema"),
    Column("journal_bytes", size, "journal"),
    Column("copy_bytes", lambda count: size(count or None), "last copy"),
    Column("commit_ms", milliseconds, "commit"),
    Column("commit_p99_ms", milliseconds, "p99"),
)


def process_rows(database: Database) -> list[Row]:
    """Returns the rows for the ``PROCESSES`` table. Lag is shown only for standbys that are still
    reporting."""
    return [
        process if process["state"] in ("standby", "lagging") else {**process, "lag_s": None}
        for process in database["processes"]
    ]


def database_tables(database: Database | None) -> list[tuple[str, Sequence[Column], Sequence[Row]]]:
    """Returns the extra status tables of a cluster that is stored in PostgreSQL, each as (kind of row,
    columns, rows). Returns an empty list if ``database`` is None."""
    if database is None:
        return []
    return [("process", PROCESSES, process_rows(database)), ("database", _DATABASE, [database])]
