"""The metrics that only processes with ``--database`` have, in every role. ``docs/metrics.md`` lists them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.router.wire.status import Database
from quorate.shards.replica.telemetry.counts import Durations

Samples = list[tuple[tuple[str, ...], float | Durations]]
_ROLES: Final = ("active", "standby", "loading")


class DatabaseFamily(NamedTuple):
    """Like ``Family`` in ``metrics.py``, but it needs no running node."""

    name: str
    type: str
    labels: tuple[str, ...]
    help: str
    read: Callable[[Database], Samples] | None
    """None for the histogram of commits, which is not in the status."""


def _known(value: float | None) -> Samples:
    return [] if value is None else [((), value)]


def _in_role(now: Database, role: str, value: float | None) -> Samples:
    """A sample only in that role and while the database is usable: otherwise the last report may be old."""
    return _known(value) if now["role"] == role and not now["problem"] else []


DATABASE_FAMILIES: Final = (
    DatabaseFamily(
        "database_role", "gauge", ("role",), "1 for the role of this process, 0 for the others.",
        lambda now: [((role,), int(now["role"] == role)) for role in _ROLES],
    ),
    DatabaseFamily(
        "database_usable", "gauge", (),
        "Whether this process reaches the database, and may use its journal.",
        lambda now: [((), int(now["record"] is not None and not now["problem"]))],
    ),
    DatabaseFamily(
        "database_standbys", "gauge", (),
        "Standbys that could take over at once. Only the active process has it.",
        lambda now: _in_role(now, "active", now["standbys"]),
    ),
    DatabaseFamily(
        "database_lag_seconds", "gauge", (), "The age of the oldest record that this standby lacks.",
        lambda now: _in_role(now, "standby", now["lag_s"]),
    ),
    DatabaseFamily(
        "database_journal_bytes", "gauge", (), "Size of the journal in the database.",
        lambda now: _known(now["journal_bytes"]),
    ),
    DatabaseFamily(
        "database_journal_bound_bytes", "gauge", (),
        "The size below which the journal stays, unless a dump or a transaction holds up vacuum.",
        lambda now: _known(now["journal_bound_bytes"]),
    ),
    DatabaseFamily(
        "database_copy_bytes", "gauge", (), "Size of the store at its last copy into the journal.",
        lambda now: _known(now["copy_bytes"]),
    ),
    DatabaseFamily(
        "database_commit_duration_seconds", "histogram", (), "Time of this process's commits to the journal.",
        None,
    ),
    DatabaseFamily(
        "database_takeovers_total", "counter", (), "How often this process became the active one.",
        lambda now: _known(now["takeovers"]),
    ),
    DatabaseFamily(
        "database_errors_total", "counter", (), "Statements and attempts to connect that failed.",
        lambda now: _known(now["errors"]),
    ),
    DatabaseFamily(
        "database_needs_recover", "gauge", (),
        "Whether this process does not take over because the journal may lack acknowledged writes.",
        lambda now: _known(now["needs_recover"]),
    ),
    DatabaseFamily(
        "database_lost_writes", "gauge", (),
        "Whether a client of this active process has seen writes that the database lacks.",
        lambda now: [((), int(now["lost_writes"] is not None))],
    ),
)
