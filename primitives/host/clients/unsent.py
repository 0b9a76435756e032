"""Marks the calls whose reply was never sent. When their session ends, whatever they were granted is taken
back.

The rule: **while a call is marked, no leader has sent its reply.** Only a leader can know that, so it sets
the mark by an UNSENT record (``shards/replica/group/undelivered.py``). From then on, the reply is sent only
for a retry of the call. Each retry is logged, and removes the mark on every replica before it is answered.
The one exception applies once the session's end has been proposed: a reply may still be sent, but its client
ignores it.

A mark is stored as a row of the call's slot. So it survives leader changes and restarts, and snapshots and
moves include it.

Without marks, nothing here has an effect.
"""

from __future__ import annotations

import struct
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.deduplication import DeduplicationTable
from quorate.primitives.host.context import WAITER
from quorate.primitives.host.execution import Execution
from quorate.primitives.host.rows.layout import HostTable, prefix_end
from quorate.primitives.host.rows.tables import BufferedTable
from quorate.primitives.wire.records import ANSWER_HEADER, U64, Unsent, encode_answer

_KEY: Final = struct.Struct(">QQ")
"""The key of a mark: the session's number in the slot, and the call's sequence number."""
_MARKED: Final = b"\x01"
_BYTES_PER_ROW: Final = 4096
"""The number of bytes that count as one row of a cleanup step's budget, when the step takes back a grant."""


class UnsentMarks:
    """Records which waiting calls never had their reply sent, for example because the client had
    disconnected. If the session then ends, whatever these replies carried is given back. So an element that a
    queue handed to a dead client is not lost."""

    __slots__ = ("_execution", "_instances", "_sessions", "_slots", "_tables")

    def __init__(self, execution: Execution) -> None:
        context = execution.context
        self._execution: Final = execution
        self._sessions: Final = context.sessions
        self._instances: Final = context.instances
        self._tables: Final = context.tables
        self._slots: Final = context.slots

    def _table(self, slot: int) -> BufferedTable:
        return self._instances.slot_table(slot, HostTable.UNSENT)

    def has(self, dedup: DeduplicationTable, sequence: int) -> bool:
        """Returns whether the group has recorded that no leader has sent the reply to a call. The call is
        identified by its session's deduplication table and its sequence number."""
        return self._table(dedup.slot).get(_KEY.pack(dedup.session, sequence)) is not None

    def has_any(self, dedup: DeduplicationTable) -> bool:
        """Whether any call in this deduplication table is marked as having an unsent reply."""
        start = U64.pack(dedup.session)
        return next(self._table(dedup.slot).scan(start, prefix_end(start)), None) is not None

    def list_marked(self, dedup: DeduplicationTable) -> list[int]:
        """Returns the sequence numbers of the calls in this deduplication table that are marked as having an
        unsent reply."""
        start = U64.pack(dedup.session)
        return [_KEY.unpack(key)[1] for key, _ in self._table(dedup.slot).scan(start, prefix_end(start))]

    def apply(self, record: Unsent) -> bytes:
        """Applies a record in which the leader lists calls whose replies it has not sent, for example because
        the client has disconnected. Stores that fact for each call, so that whatever the call obtains, such
        as a queue's element, is given back if the session ends. Returns the record's encoded answer."""
        revision = self._execution.context.revision
        if self._slots.epochs.get(record.slot) != record.epoch:
            return encode_answer(Code.WRONG_SLOT, revision)
        session = self._sessions.find_in_slot(record.slot, record.number)
        if session is None or record.slot not in session.dedups:
            return encode_answer(Code.SESSION_LOST, revision)
        dedup = session.dedups[record.slot]
        for sequence in record.sequences:
            if sequence > dedup.last:
                # The call was refused when it was applied, so do not mark it. If the client sends it again,
                # that will not count as a retry, and would not remove the mark.
                continue
            self._tables.begin()
            self._table(record.slot).put(_KEY.pack(record.number, sequence), _MARKED)
        return encode_answer(Code.OK, revision)

    def remove(self, dedup: DeduplicationTable, sequence: int) -> None:
        """Removes a call's "reply never sent" mark, for example because a retry now fetches the reply. Does
        nothing if the call is not marked. This sets a new savepoint, so do not call it while a state machine
        is executing."""
        if self.has(dedup, sequence):
            self._tables.begin()
            self._table(dedup.slot).delete(_KEY.pack(dedup.session, sequence))

    def take_back(self, dedup: DeduplicationTable, rows_left: int) -> int:
        """Undoes the grants of an ended session whose replies were never sent to the client. For example, an
        element goes back to its queue. ``dedup`` is the session's deduplication table in one slot. The oldest
        call is handled first.

        ``rows_left`` limits the work, measured in written rows. Returns what remains of that limit; if that
        is 0 or less, call this method again in a later cleanup step.
        """
        start = U64.pack(dedup.session)
        for key, _ in self._table(dedup.slot).scan(start, prefix_end(start)):
            sequence: int = _KEY.unpack(key)[1]
            rows_left -= 1 + self._withdraw(dedup, sequence)
            self.remove(dedup, sequence)
            if rows_left <= 0:
                break
        return rows_left

    def _withdraw(self, dedup: DeduplicationTable, sequence: int) -> int:
        """Undoes the grant of the call with this sequence number. For example, an element goes back to its
        queue. Returns the work done, measured in written rows."""
        stored = dedup.find(sequence)
        if stored is None:
            return 0
        answer, target = stored
        instance = None if target is None else self._instances.find(target)
        if instance is None or answer[0] != Code.OK:
            return 0
        waiter = WAITER.pack(dedup.session, dedup.slot, sequence)
        self._execution.run(instance, 0, 0, instance.machine.withdraw, waiter, answer[ANSWER_HEADER.size :])
        return self._tables.rows_written() + len(answer) // _BYTES_PER_ROW
