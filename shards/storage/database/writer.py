"""Appends records to the journal, and repairs it after an error whose outcome is unknown."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final

from quorate.shards.replica.interfaces.database_flags import RECOVER_COMMAND
from quorate.shards.storage.database.journal import Journal, JournalError, JournalState, Record
from quorate.shards.storage.database.kept import KeptRecords
from quorate.shards.storage.database.shipping import Message
from quorate.shards.storage.database.steps import BODY_BYTES, encode_message


class Deposed(Exception):
    """Raised when this process can no longer be the journal's writer. The message says why."""


class Writer:
    """Appends records to the journal on behalf of the active process. A writer is created at each
    takeover."""

    def __init__(
        self,
        journal: Journal,
        kept: KeptRecords,
        takeover: Record,
        timeline: int,
        body_bytes: int = BODY_BYTES,
    ) -> None:
        """``takeover`` is this writer's first record. It is already committed on ``timeline``, directly after
        the last record in ``kept``."""
        self._journal: Final = journal
        self._body_bytes: Final = body_bytes
        self.timeline = timeline
        """The timeline of the server that has acknowledged the last record."""
        self.acknowledged = takeover
        """The last record whose commit the database has confirmed."""
        self._last = takeover
        """The last record that was added."""
        self._copy_start_seq = 0
        """The sequence number of the record with which the last copy of the store began."""
        self._kept: Final = kept
        """The latest records, up to ``acknowledged``, kept for resending after a failover."""
        kept.add(takeover)
        self._unsent: Final[deque[Record]] = deque()
        """Records that are not acknowledged. The first may have been sent."""

    @property
    def has_unsent(self) -> bool:
        """Whether any added records are not yet acknowledged by the database."""
        return bool(self._unsent)

    def add(self, messages: Iterable[Message]) -> None:
        """Splits messages into records, and queues them for the journal."""
        for message in messages:
            bodies = encode_message(message.steps, self._body_bytes)
            if message.begins_copy:
                self._copy_start_seq = self._last.seq + 1
            for position, body in enumerate(bodies):
                completes_copy = message.ends_copy and position == len(bodies) - 1
                self._queue_record(
                    body,
                    self._copy_start_seq if completes_copy else self._last.base,
                    message.begins_copy and not position,
                )

    def add_empty(self) -> None:
        """Queues an empty record, as a heartbeat that shows that this writer is alive."""
        self._queue_record(b"", self._last.base, False)

    def finish(self, cluster: bytes) -> None:
        """Marks the most recently added record as the end of a restore or a recovery. The record gets the new
        cluster id ``cluster`` and the real timeline."""
        self._last = self._unsent[-1] = self._last._replace(cluster=cluster, timeline=self.timeline)

    def _queue_record(self, body: bytes, base: int, begins_copy: bool) -> None:
        last = self._last
        self._last = Record(last.seq + 1, last.writer, last.cluster, base, last.timeline, body, begins_copy)
        self._unsent.append(self._last)

    async def flush(self) -> None:
        """Commits the added records. After a :class:`JournalError`, call :meth:`repair` and then
        :meth:`confirm` instead."""
        while self._unsent:
            await self.send()

    async def send(self) -> None:
        """Commits only the next queued record. After a :class:`JournalError`, call :meth:`repair` and then
        :meth:`confirm` instead."""
        await self._journal.append(self._unsent[0], self._last.writer, self.timeline)
        self._acknowledge()

    def _acknowledge(self) -> None:
        self.acknowledged = self._unsent.popleft()
        self._kept.add(self.acknowledged)

    async def repair(self, state: JournalState) -> int:
        """Sends the records that the journal lacks. Returns how many of them the database had acknowledged
        earlier, and so has lost. The records keep their original writer and timeline, so that no standby
        takes over while some are still missing.

        Raises :class:`Deposed` and :class:`JournalError`.
        """
        head = state.head
        if state.is_copy or head.cluster != self._last.cluster:
            raise Deposed("the database was restored or recovered")
        if state.timeline < self.timeline:
            raise JournalError(
                f"the server is on timeline {state.timeline}, but the journal was on {self.timeline}: it may "
                f"be a previous primary; if it was restored or upgraded, run {RECOVER_COMMAND} once, and "
                "then restart this process"
            )
        if state.timeline == self.timeline and head.seq < self.acknowledged.seq:
            # This server may be a second primary: if two replicas of one server are both promoted, they get
            # the same timeline. This writer has already written to the other primary. If it continued here,
            # the other journal would look complete but abandoned, and a standby would take over there. Two
            # processes would then be active. So refuse this server, and search for the other one.
            self._journal.seek(self.timeline)
            raise JournalError(
                f"the server lacks writes that were acknowledged on its timeline {self.timeline}, so it may "
                "be a second primary; if the server that has them is gone for good, promote a replica of "
                f"this one, and this process sends them again; if it was restored, run {RECOVER_COMMAND}"
            )
        previous_writer = self._kept.writer_of(head.seq)
        if previous_writer is None:
            raise Deposed("the database has lost more records than this process has kept")
        if head.writer != previous_writer:
            raise Deposed("another process has taken over")
        for record in (*self._kept, *self._unsent):
            if record.seq > head.seq:
                await self._journal.append(record, previous_writer, state.timeline)
                previous_writer = record.writer
        return max(0, self.acknowledged.seq - head.seq)

    async def confirm(self, timeline: int) -> None:
        """Commits a new record, which proves that all earlier records are durable, and marks the journal as
        complete on ``timeline``. Call it after :meth:`repair`. Raises :class:`JournalError`."""
        if timeline != self.timeline:
            # Commit a first record that still has the old timeline. It binds this writer to this server
            # before any record permits a standby to take over here. That order matters because the answer to
            # the second record may be lost, and the next connection may lead to another server on this
            # timeline.
            await self._commit_empty(timeline)
            self.timeline = timeline
        self._last = self._last._replace(timeline=timeline)
        await self._commit_empty(timeline)

    async def _commit_empty(self, timeline: int) -> None:
        self.add_empty()
        await self._journal.append(self._last, self._last.writer, timeline)
        while self._unsent:
            self._acknowledge()
