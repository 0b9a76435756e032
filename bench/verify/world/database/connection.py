"""One simulated process's connection to the journal. Requests and answers take time, and may be lost."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, Final, Protocol, TypeVar

from quorate.bench.verify.world.clock import Action, Heap
from quorate.bench.verify.world.database.invariants import Commit
from quorate.bench.verify.world.database.server import SINCE_RECORDS, Server
from quorate.bench.verify.world.tasks import Future
from quorate.primitives.wire.ids import NodeId
from quorate.shards.storage.database.journal import JournalError, JournalState, Record, Report

T = TypeVar("T")

SHORT_READS: Final = 100
"""The chance, per thousand, that a read returns only a few records. Real reads do that when records are
large."""


@dataclass(frozen=True, slots=True)
class Quality:
    """The delays and failure rates of database statements. Chances are per thousand."""

    delay_ms: int = 2
    """The maximum delay of a request, and of an answer."""
    lost_requests: int = 0
    lost_answers: int = 0
    late: int = 0
    """The chance that a statement fails with a connection error, but still runs on the server later."""


@dataclass(slots=True)
class Conditions:
    """The faults that currently affect the link to the database. Faults of the same kind may overlap, so most
    fields are counts of active faults."""

    quality: Quality = Quality()
    outages: int = 0
    stalls: int = 0
    """How many replica stalls are active. During a stall, commits become visible but are reported as
    errors."""
    cuts: Counter[NodeId] = field(default_factory=Counter)
    held: list[Action] = field(default_factory=list)
    """The held-back requests of processes that are cut off from the database. They are delivered when the cut
    ends."""


class Owner(Protocol):
    """The process that has the connection."""

    @property
    def number(self) -> NodeId:
        """The id of the process's host."""

    def run(self, action: Action) -> None:
        """Runs an action in the process."""

    def after(self, delay_ms: int, action: Action) -> None:
        """Runs an action in the process after a delay, measured by the process's clock."""

    def on_statement_begun(self) -> None:
        """Called when the process begins a statement."""

    def on_statement_ended(self, error: JournalError | None) -> None:
        """Called when a statement has ended. ``error`` is None if it succeeded."""


class SimJournal:
    """Implements :class:`quorate.shards.storage.database.journal.Journal` on the simulated database."""

    def __init__(
        self,
        heap: Heap,
        random: Random,
        server: Server,
        conditions: Conditions,
        owner: Owner,
        patience_ms: int,
        entered: Callable[[Record], Commit],
    ) -> None:
        """``patience_ms`` is the timeout of a statement. ``entered`` is called for each record that is
        appended to the journal."""
        self._heap: Final = heap
        self._random: Final = random
        self._server: Final = server
        self._conditions: Final = conditions
        self._owner: Final = owner
        self._patience_ms: Final = patience_ms
        self._on_appended: Final = entered
        self._pending_answer = Future()
        self._has_given_up = False
        self.commit: Commit | None = None
        """The last append that the process knows to have succeeded."""

    def give_up(self) -> None:
        """Fails the statement in progress and all later statements. This simulates the expiry of the deadline
        that ``Connection.set_final_deadline`` sets."""
        self._has_given_up = True
        self._pending_answer.resume(error=JournalError("no answer before this process stopped"))

    async def create(self, first: Record) -> None:
        await self._execute(partial(self._server.create, first))

    async def look(self, report: Report | None = None, forget: Sequence[bytes] = ()) -> JournalState:
        return await self._execute(partial(self._server.look, report, forget))

    async def read_since(self, seq: int) -> Sequence[Record]:
        count = self._random.randint(2, 9) if self._happens(SHORT_READS) else SINCE_RECORDS
        return await self._execute(partial(self._server.since, seq, count))

    async def append(self, record: Record, previous_writer: bytes, timeline: int) -> None:
        self.commit = await self._execute(partial(self._append, record, previous_writer, timeline))

    def seek(self, timeline: int) -> None:
        """Does nothing: the model has one primary at a time, so there is no other server to find."""

    def _append(self, record: Record, previous_writer: bytes, timeline: int) -> Commit:
        self._server.append(record, previous_writer, timeline)
        commit = self._on_appended(record)
        if self._conditions.stalls:
            raise JournalError("the wait for the replica was cancelled")
        self._server.replicated = record.seq
        return commit

    async def _execute(self, statement: Callable[[], T]) -> T:
        self._owner.on_statement_begun()
        answer = self._pending_answer = Future()
        if self._has_given_up:
            self.give_up()
        else:
            self._send(statement, answer)
        try:
            result: T = await answer
        except JournalError as error:
            self._owner.on_statement_ended(error)
            raise
        self._owner.on_statement_ended(None)
        return result

    def _send(self, statement: Callable[[], object], answer: Future) -> None:
        quality, arrive = self._conditions.quality, partial(self._arrive, statement, answer)
        self._owner.after(self._patience_ms, lambda: answer.resume(error=JournalError("no answer in time")))
        if self._happens(quality.lost_requests):
            self._break_connection(answer)
        elif self._happens(quality.late):
            self._break_connection(answer)
            latest_ms = self._random.choice((20, 3 * self._patience_ms))
            self._heap.after(self._random.randint(1, latest_ms), arrive)
        else:
            self._heap.after(self._random.randint(0, quality.delay_ms), arrive)

    def _arrive(self, statement: Callable[[], object], answer: Future) -> None:
        conditions, number = self._conditions, self._owner.number
        if conditions.cuts[number]:
            conditions.held.append(partial(self._arrive, statement, answer))
        elif conditions.outages:
            self._reply(answer, None, JournalError("the connection was refused"))
        else:
            try:
                self._reply(answer, statement(), None)
            except JournalError as error:
                self._reply(answer, None, error)

    def _reply(self, answer: Future, result: Any, error: JournalError | None) -> None:
        if self._conditions.outages == 0 and self._happens(self._conditions.quality.lost_answers):
            self._break_connection(answer)
        else:
            self._deliver(partial(answer.resume, result, error))

    def _break_connection(self, answer: Future) -> None:
        """Breaks the connection. Usually the process gets an error at once. Sometimes it gets no error, and
        its statement times out."""
        if self._random.randrange(8):
            self._deliver(lambda: answer.resume(error=JournalError("the connection was reset")))

    def _deliver(self, action: Action) -> None:
        def arrive() -> None:
            if not self._conditions.cuts[self._owner.number]:
                self._owner.run(action)

        self._heap.after(self._random.randint(1, self._conditions.quality.delay_ms), arrive)

    def _happens(self, chance: int) -> bool:
        return chance > 0 and self._random.randrange(1000) < chance
