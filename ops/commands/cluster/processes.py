"""The processes of a cluster whose data is in a database, and that database, as rows for a terminal."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.ops.cli.output import Column, Row
from quorate.ops.cli.values import show_bytes, show_seconds


def _if_known(show: Callable[[Any], str]) -> Callable[[Any], str]:
    return lambda value: "-" if value is None else show(value)


_SECONDS: Final = _if_known(show_seconds)
_BYTES: Final = _if_known(show_bytes)
_MS: Final = _if_known(lambda ms: show_seconds(ms / 1000))

PROCESSES: Final = (
    Column("name", title="process"), Column("address"), Column("state", title="role"),
    Column("lag_s", _SECONDS, "lag"), Column("release", lambda release: release or "-"), Column("level"),
)
DATABASE: Final = (
    Column("server", title="database"), Column("schema"), Column("journal_bytes", _BYTES, "journal"),
    Column("copy_bytes", lambda size: show_bytes(size) if size else "-", "last copy"),
    Column("commit_ms", _MS, "commit"), Column("commit_p99_ms", _MS, "p99"),
)


def process_rows(database: Row) -> list[Row]:
    """The processes of a status's ``database``. Only standbys that report have a lag."""
    return [
        one if one["state"] in ("standby", "lagging") else {**one, "lag_s": None}
        for one in database["processes"]
    ]
