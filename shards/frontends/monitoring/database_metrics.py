"""The metrics that only processes with ``--database`` have, in every role. ``docs/metrics.md`` lists them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from quorate.shards.replica.telemetry.counts import Durations

Facts = Mapping[str, Any]
"""What ``OnDatabase.describe`` returns, and the histogram ``commits``."""
Samples = list[tuple[tuple[str, ...], float | Durations]]
_ROLES: Final = ("active", "standby", "loading")


class DatabaseFamily(NamedTuple):
    """Like ``Family`` in ``metrics.py``, but it needs no running node."""

    name: str
    type: str
    labels: tuple[str, ...]
    help: str
    read: Callable[[Facts], Samples]


def _field(name: str, role: str = "") -> Callable[[Facts], Samples]:
    """Reads a field if it is known. With ``role``, only in that role and while the database is usable: the
    last report may be old otherwise."""

    def samples(now: Facts) -> Samples:
        if now[name] is None or (role and (now["role"] != role or now["problem"])):
            return []
        return [((), now[name])]

    return samples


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
        _field("standbys", "active"),
    ),
    DatabaseFamily(
        "database_lag_seconds", "gauge", (), "The age of the oldest record that this standby lacks.",
        _field("lag_s", "standby"),
    ),
    DatabaseFamily(
        "database_journal_bytes", "gauge", (), "Size of the journal in the database.",
        _field("journal_bytes"),
    ),
    DatabaseFamily(
        "database_journal_bound_bytes", "gauge", (),
        "The size below which the journal stays, unless a dump or a transaction holds up vacuum.",
        _field("journal_bound_bytes"),
    ),
    DatabaseFamily(
        "database_copy_bytes", "gauge", (), "Size of the store at its last copy into the journal.",
        _field("copy_bytes"),
    ),
    DatabaseFamily(
        "database_commit_duration_seconds", "histogram", (), "Time of this process's commits to the journal.",
        _field("commits"),
    ),
    DatabaseFamily(
        "database_takeovers_total", "counter", (), "How often this process became the active one.",
        _field("takeovers"),
    ),
    DatabaseFamily(
        "database_errors_total", "counter", (), "Statements and attempts to connect that failed.",
        _field("errors"),
    ),
    DatabaseFamily(
        "database_needs_recover", "gauge", (),
        "Whether this process does not take over because the journal may lack acknowledged writes.",
        _field("needs_recover"),
    ),
    DatabaseFamily(
        "database_lost_writes", "gauge", (),
        "Whether a client of this active process has seen writes that the database lacks.",
        lambda now: [((), int(now["lost_writes"] is not None))],
    ),
)
