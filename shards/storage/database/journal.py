"""The interface to the journal: a sequence of records in a database, plus a status report from each process.

Its methods are coroutines so that the simulator can delay them. With a real database they block their thread,
and :func:`run_blocking` runs them.
"""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.succession import is_successor
from quorate.shards.replica.interfaces.database_flags import RECOVER_COMMAND

T = TypeVar("T")

FORMAT: Final = 2
"""The version number of the database schema and of the encoding in ``steps.py``. The SQL function
``journal_format()`` returns it. A change needs no new version if it is written only at a new feature level,
since the level is written to the journal first."""
UNFINISHED: Final = 0
"""A special timeline value that marks the records of a ``snapshot restore`` or ``recover`` in progress. Only
the last record of such an operation has the real timeline."""
DIVERGED: Final = 1 << 62
"""A special sequence number that means that the journal has diverged. If a process saw a record that the
journal later replaced with a different record, the process reports this number as its newest seen record."""
ACCEPTS_LOSS: Final = "which accepts the loss and raises the fencing tokens"
"""A phrase that marks error messages. If a message contains it, only ``quorate recover`` can resolve the
problem."""
RECOVER_ADVICE: Final = f"run {RECOVER_COMMAND}, {ACCEPTS_LOSS}"
LOADING: Final = "loading"
"""The role of a process whose cache has not caught up with the journal yet."""
STANDBY: Final = "standby"
ACTIVE: Final = "active"
STOPPED: Final = "stopped"
"""The role in a process's last report; see ``witnesses.py``."""


class JournalError(Exception):
    """A database statement failed, or its outcome is unknown. The message is one line for the user."""


class Refused(JournalError):
    """The database refuses access until an operator changes something, such as a password."""


class NoJournal(Refused):
    """The schema has no journal."""


class Incompatible(Exception):
    """This process must not use the journal. The message is one line for the user."""


class OutdatedFormat(Incompatible):
    """The journal has an earlier format, which ``shards/storage/migrations/journal.py`` converts."""


class Record(NamedTuple):
    """A row of the journal. ``seq`` and ``writer`` identify it."""

    seq: int
    writer: bytes
    """The writer's id: 16 random bytes, generated at each takeover."""
    cluster: bytes
    base: int
    """The sequence number at which a replay must start in order to rebuild the whole store. During a restore,
    it is 0 until everything has been copied."""
    timeline: int
    """The PostgreSQL timeline on which the writer last knew the journal to be complete. The timeline
    increases with each failover, and with each point-in-time restore."""
    body: bytes = b""
    turns: bool = False
    """Whether a new copy of the store begins with this record. Only the simulator reads it: the database
    does not store it."""


class Report(NamedTuple):
    """A process's status report, which it writes to the database about once a second."""

    id: bytes
    """The process's id: 16 random bytes, generated when it starts."""
    name: str
    address: str
    """The address at which the process serves clients while it is active."""
    role: str
    release: str
    level: int
    """The highest feature level that the process supports."""
    cluster: bytes
    seen: int
    """The sequence number of the newest record of ``cluster`` that the process has seen."""
    applied: int
    """The sequence number of the newest record in the process's cache."""
    lag_ms: int = 0
    """How far the process's cache lags: the age of the oldest record that the cache did not have yet. The
    database fills in this field and ``silent_ms``."""
    silent_ms: int = 0
    """The age of the report."""
    ports: str = ""
    """An encoded :class:`~quorate.shards.storage.database.ports.Ports`. It is stored in the address column,
    after the address and a space."""


class JournalState(NamedTuple):
    """The state of the journal, and the reports of all processes, at one moment."""

    head: Record
    """The newest record, without its body."""
    head_age_ms: int
    timeline: int
    """The database's current PostgreSQL timeline."""
    is_copy: bool
    """Whether the newest record was loaded from a database dump, rather than appended by its writer."""
    size: int
    """The bytes that the journal takes in the database."""
    reports: Sequence[Report]


class Journal(Protocol):
    """One process's access to the journal. Every method may raise :class:`JournalError`, and
    :class:`Incompatible` for a schema that this release does not know."""

    async def create(self, first: Record) -> None:
        """Creates the journal with its first record, in one transaction, unless it exists."""

    async def look(self, report: Report | None = None, forget: Sequence[bytes] = ()) -> JournalState:
        """Stores ``report``, deletes the reports with the ids in ``forget``, and returns the journal's
        current state."""

    async def read_since(self, seq: int) -> Sequence[Record]:
        """Returns the records from ``seq`` on, in order, up to a few megabytes. The body of record ``seq`` is
        omitted. Records before the newest ``base`` may be missing."""

    async def append(self, record: Record, previous_writer: bytes, timeline: int) -> None:
        """Commits ``record``. The append fails unless three conditions hold. The journal's newest record must
        directly precede ``record``. That newest record must have been written by ``previous_writer``. And the
        database must be on ``timeline``."""

    def seek(self, timeline: int) -> None:
        """Starts a background search for another primary that is on ``timeline`` or a later timeline. The
        search runs until the next :meth:`look`. If such a server answers, one statement fails, and later
        statements go to that server."""


def is_ahead(report: Report, head: Record) -> bool:
    """Whether the process that wrote ``report`` has seen records that the journal lacks. ``head`` is the
    journal's newest record."""
    if report.cluster == head.cluster:
        return report.seen > head.seq
    return is_successor(report.cluster, head.cluster)


def describe_lost_records(state: JournalState) -> str:
    """Returns an error message if some process has seen records that the journal lacks; otherwise an empty
    string."""
    for report in state.reports:
        if is_ahead(report, state.head):
            problem = f"the database has lost records that {report.name} has seen, by a failover or a restore"
            if report.cluster == state.head.cluster:
                return f"{problem}; if no process sends them again, {RECOVER_ADVICE}"
            return (
                f"{problem}, or {report.name} belongs to a copy of this database; if it does, stop it and "
                f"delete its rows from the table `processes`; otherwise {RECOVER_ADVICE}"
            )
    return ""


def find_takeover_obstacle(state: JournalState, is_lossless: bool) -> str:
    """Checks whether the journal may lack acknowledged records. If so, no process may take it over, and the
    function returns the reason. Returns an empty string if a takeover is safe. ``is_lossless`` says that the
    operator has declared that failovers lose nothing."""
    if state.head.timeline == UNFINISHED:
        return "`quorate snapshot restore` or `quorate recover` is under way; if it has ended, run it again"
    if state.is_copy:
        return (
            "the database was restored from a dump and lacks all later writes, or a tool such as pg_repack "
            f"has rewritten the journal; in both cases, {RECOVER_ADVICE}"
        )
    if state.head.timeline != state.timeline and not is_lossless:
        return (
            f"the database went from timeline {state.head.timeline} to {state.timeline}, by a failover "
            "or a restore, and only the process that was active knows whether writes are missing; "
            f"if that process is gone, {RECOVER_ADVICE}; only if it was a failover to a synchronous replica, "
            "and no restore, use --database-failover lossless"
        )
    return describe_lost_records(state)


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine to completion without an event loop, and returns its result. Everything that it awaits
    must block instead of yielding."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise InvariantViolation("a coroutine of the journal waits for an event loop")
