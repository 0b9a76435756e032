"""The port to the journal: a sequence of records in a database, and the reports of the processes beside it.

Its methods are coroutines so that the simulator can delay them. With a real database they block their thread,
and :func:`finish` runs them.
"""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.succession import is_successor
from quorate.shards.replica.interfaces.database_flags import RECOVER_COMMAND

T = TypeVar("T")

FORMAT: Final = 2
"""The version of the schema and of ``steps.py``. ``journal_format()`` returns it. Changes that only a new
feature level writes need no new version, since the level enters the journal first."""
UNFINISHED: Final = 0
"""The timeline in the records of ``snapshot restore`` and ``recover``, except in their last one."""
DIVERGED: Final = 1 << 62
"""A process reports to have seen this record if the journal has another one in place of one that it saw."""
ACCEPTS_LOSS: Final = "which accepts the loss and raises the fencing tokens"
"""Marks a problem that only ``quorate recover`` ends."""
RECOVER: Final = f"run {RECOVER_COMMAND}, {ACCEPTS_LOSS}"


class JournalError(Exception):
    """A statement failed, or may have. The message is one line for the user."""


class Refused(JournalError):
    """The database refuses until an operator changes something, such as a password."""


class NoJournal(Refused):
    """The schema has no journal."""


class Incompatible(Exception):
    """This process must not use the journal. The message is one line for the user."""


class Record(NamedTuple):
    """A row of the journal. ``seq`` and ``writer`` identify it."""

    seq: int
    writer: bytes
    """16 bytes, drawn for each takeover."""
    cluster: bytes
    base: int
    """A replay from this record on gives the whole store; 0 until a restore has copied everything."""
    timeline: int
    """The database's timeline on which the writer last knew the journal to be whole. It grows with each
    failover, and with each restore to a point in time."""
    body: bytes = b""
    turns: bool = False
    """Whether a copy of the store begins here. A journal of format 1 then frees records."""


class Report(NamedTuple):
    """A process's description of itself, which it writes about once a second."""

    id: bytes
    """16 bytes, drawn at its start."""
    name: str
    address: str
    """Where it serves clients while it is active."""
    role: str
    release: str
    level: int
    """The highest feature level that it knows."""
    cluster: bytes
    seen: int
    """The newest record of that cluster which it has seen."""
    applied: int
    """The newest record in its cache."""
    lag_ms: int = 0
    """The age of the first record that its cache lacked. The database adds this field and the next."""
    silent_ms: int = 0
    """The age of the report."""
    ports: str = ""
    """An encoded :class:`~quorate.shards.storage.database.ports.Ports`. It follows the address in its column,
    after a space."""


class JournalState(NamedTuple):
    """The journal at one moment."""

    head: Record
    """The newest record, without its body."""
    head_age_ms: int
    timeline: int
    """The database's present timeline."""
    is_copy: bool
    """Whether the newest record came from a dump, not from its writer."""
    size: int
    """The bytes that the journal takes in the database."""
    reports: Sequence[Report]
    format: int = FORMAT


class Journal(Protocol):
    """One process's access to the journal. Every method may raise :class:`JournalError`, and
    :class:`Incompatible` for a schema that this release does not know."""

    async def create(self, first: Record) -> None:
        """Creates the journal with its first record, in one transaction, unless it exists."""

    async def look(self, report: Report | None = None, forget: Sequence[bytes] = ()) -> JournalState:
        """Stores ``report``, deletes the reports with the ids in ``forget``, and describes the journal."""

    async def since(self, seq: int) -> Sequence[Record]:
        """The records from ``seq`` on, in order, up to a few megabytes. Record ``seq`` has no body. Records
        before the newest ``base`` may be missing."""

    async def append(self, record: Record, former: bytes, timeline: int) -> None:
        """Commits ``record``. Fails unless the newest record is the one before it, by the writer ``former``,
        and the database is on ``timeline``."""

    def seek(self, timeline: int) -> None:
        """Until the next :meth:`look`, searches in the background for another primary, on ``timeline`` or a
        later one. If one answers, a statement fails, and the next ones go there."""


def is_ahead(report: Report, head: Record) -> bool:
    """Whether a process has seen more than the journal has."""
    if report.cluster == head.cluster:
        return report.seen > head.seq
    return is_successor(report.cluster, head.cluster)


def witness(state: JournalState) -> str:
    """Names a process that has seen more than the journal has; empty if there is none."""
    for report in state.reports:
        if is_ahead(report, state.head):
            lost = f"the database has lost records that {report.name} has seen, by a failover or a restore"
            if report.cluster == state.head.cluster:
                return f"{lost}; if no process sends them again, {RECOVER}"
            return (
                f"{lost}, or {report.name} belongs to a copy of this database; if it does, stop it and "
                f"delete its rows from the table `processes`; otherwise {RECOVER}"
            )
    return ""


def objection(state: JournalState, is_lossless: bool) -> str:
    """Why the journal may lack acknowledged records, so that no process may take it over; empty if one may.
    ``is_lossless``: the operator has declared that failovers lose nothing."""
    if state.head.timeline == UNFINISHED:
        return "`quorate snapshot restore` or `quorate recover` is under way; if it has ended, run it again"
    if state.is_copy:
        return (
            "the database was restored from a dump and lacks all later writes, or a tool such as pg_repack "
            f"has rewritten the journal; in both cases, {RECOVER}"
        )
    if state.head.timeline != state.timeline and not is_lossless:
        return (
            f"the database went from timeline {state.head.timeline} to {state.timeline}, by a failover or a "
            "restore, and only the process that was active knows whether writes are missing; if that process "
            f"is gone, {RECOVER}; only if it was a failover to a synchronous replica, and no restore, use "
            "--database-failover lossless"
        )
    return witness(state)


def finish(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine whose ports block instead of yielding."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise InvariantViolation("a coroutine of the journal waits for an event loop")
