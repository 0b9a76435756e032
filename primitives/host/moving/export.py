"""Copies slots from the group that owns them, for a move to another group.

The leader of the source makes a :class:`SlotExport` with ``Moves.export``, and then

1. logs each body of :meth:`SlotExport.stage` in the target as ``MoveStep.STAGE``, numbered from 0,
   while the group serves the slots. Each flush of the applier tells the export what changed;
2. logs FREEZE in its own group once :attr:`SlotExport.rows_left` is small, applies it and flushes;
3. logs the remaining bodies until :attr:`SlotExport.is_complete`, and then the body of
   :meth:`SlotExport.encode_activation` as ``MoveStep.ACTIVATE``.

An export belongs to one leader and one attempt. It is lost with the leadership, and the next leader begins
again with a higher attempt.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

from quorate.primitives.host.clients.sessions import (
    ALIVE,
    CLOSING,
    ENDED,
    SESSION_HEAD,
    SLOT_NUMBERING,
    Session,
    SessionTable,
)
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.moving.staging import (
    DELETE,
    DROP,
    NO_DIGEST,
    PUT,
    encode_change,
    encode_head,
    next_digest,
)
from quorate.primitives.host.rows.budget import ROWS_PER_ROUND, WorkBudget
from quorate.primitives.host.rows.layout import HostTable, host_prefix, timer_slot
from quorate.primitives.host.rows.ranges import RangeReader, prefix_ranges
from quorate.primitives.host.rows.tables import Rows, Sink
from quorate.primitives.host.slots import Slots
from quorate.primitives.wire.ids import GROUP_SLOT
from quorate.primitives.wire.records import U16, U64

ACTIVATION: Final = struct.Struct(">16sQQI")
"""The header of an ACTIVATE body. Its fields are the hash of all chunks, the source's revision, the number of
timers that the source has created, and the number of slots. The upper byte of the last field holds the
source's feature level. After the header comes one :data:`SLOT_TIME` for each slot. Last come the numbers of
the sessions that have ended since they were staged."""
LEVEL_SHIFT: Final = 24
"""The bit position of the source's feature level in the last field of ``ACTIVATION``."""
SLOT_TIME: Final = struct.Struct(">HQ")

_TIMERS: Final = host_prefix(GROUP_SLOT, HostTable.TIMER)


class SlotExport:
    """Copies the rows of moving slots into chunks for the target group, and tracks the rows that change
    during the copy."""

    __slots__ = (
        "_changed_keys",
        "_context",
        "_digest",
        "_drops",
        "_is_frozen",
        "_never_moved",
        "_rows",
        "_sent_session_numbers",
        "_session_table",
        "_sessions",
        "_slots",
        "_timers",
        "_to_copy",
        "attempt",
        "chunks",
        "move",
        "sent",
        "slots",
    )

    def __init__(
        self,
        move: int,
        attempt: int,
        slots: Mapping[int, int],
        *,
        rows: Rows,
        owned: Slots,
        sessions: SessionTable,
        context: HostContext,
    ) -> None:
        self.move: Final = move
        self.attempt: Final = attempt
        self.slots: Final = dict(slots)
        """The slots with their current epochs."""
        self.chunks = 0
        """The number of chunks that :meth:`stage` has returned."""
        self.sent = 0
        """The number of changed rows and removed ranges in all chunks so far."""
        self._rows: Final = rows
        self._slots: Final = owned
        self._context: Final = context
        self._session_table: Final = sessions
        self._digest = NO_DIGEST
        self._never_moved: Final = {slot: None for slot in slots if slot not in owned.moved}
        """The exported slots that have never moved before. Their timers are stored in the group's timer
        table, not under the slot."""
        self._timers: dict[bytes, int] = {}
        """Maps a timer's handle to its slot, for the timers that are exported from the group's timer table.
        Only the timers seen so far are included."""
        prefixes = [U16.pack(slot) for slot in slots]
        if self._never_moved:
            prefixes.append(_TIMERS)
        self._to_copy: Final = RangeReader(prefix_ranges(prefixes))
        self._drops: list[tuple[bytes, bytes]] = []
        self._changed_keys: dict[bytes, None] = {}
        """The keys of the changed rows that must still be sent. Each key has the form that it will have in
        the target group."""
        self._is_frozen = False
        self._sessions: list[Session] | None = None
        """The sessions that use the moving slots and have not been sent yet. None until all other rows are
        sent."""
        self._sent_session_numbers: dict[int, None] = {}
        """The numbers of live sessions that were sent."""

    @property
    def rows_left(self) -> int:
        """About how many rows are still to be sent: at least 1 until the first pass over the slots is
        finished."""
        sessions = 0 if self._sessions is None else len(self._sessions)
        return self._to_copy.ranges_left + len(self._drops) + len(self._changed_keys) + sessions

    @property
    def is_scanned(self) -> bool:
        """Whether the initial scan of the moving slots' rows is finished. Rows that changed meanwhile may
        still have to be sent."""
        return not self._to_copy.ranges_left

    @property
    def is_complete(self) -> bool:
        """Whether the copy is finished: the moving slots accept no more commands, and :meth:`stage` has
        returned all their rows."""
        return self._sessions is not None and not self.rows_left

    def stage(self, bytes_max: int, budget: WorkBudget | None = None) -> bytes | None:
        """Returns the body of the next chunk of rows for the target group. The chunk exceeds ``bytes_max`` by
        at most about one row. Returns None if none of the examined rows had to be sent. Reading stops when
        ``budget`` is spent. The default budget is that of a whole round.

        The store must already have the rows of the last flush, or outdated rows would be sent.
        """
        parts = [] if self.chunks else [encode_head({slot: epoch + 1 for slot, epoch in self.slots.items()})]
        size = 0
        for part in self._iter_changes(budget or WorkBudget()):
            parts.append(part)
            self.sent += 1
            size += len(part)
            if size >= bytes_max:
                break
        if not parts:
            return None
        body = b"".join(parts)
        self.chunks += 1
        self._digest = next_digest(self._digest, body)
        return body

    def _iter_changes(self, budget: WorkBudget) -> Iterator[bytes]:
        """Yields the next encoded row changes to send to the moving slots' new group."""
        yield from self._scan_rows(budget)
        if self._to_copy.ranges_left:
            return
        while self._drops:
            yield encode_change(DROP, *self._drops.pop(0))
        # Take many keys at once: each search for a dict's first key steps over all its deleted entries.
        for key in list(islice(self._changed_keys, ROWS_PER_ROUND)):
            if budget.is_spent:
                return
            del self._changed_keys[key]
            change = self._encode_current_row(key)
            budget.count_row(len(change))
            yield change
        # Sessions go last: until the freeze, any session may begin to use the slots. Their deduplication
        # tables are rows of the slots, and were copied above.
        if not self._is_frozen or self._changed_keys:
            return
        if self._sessions is None:
            self._sessions = self._find_sessions()
        while self._sessions:
            yield self._encode_session(self._sessions.pop())

    def _scan_rows(self, budget: WorkBudget) -> Iterator[bytes]:
        """Yields the next rows that are not copied yet. Skips rows that have changed since the export began,
        because they are sent later anyway. Otherwise the scan would never reach the end of a table that grows
        faster than it is sent."""
        for key, row in self._to_copy.read(self._rows, budget):
            target_key = key
            if key.startswith(_TIMERS):
                handle, slot = key[len(_TIMERS) :], timer_slot(row)
                if slot not in self._never_moved:
                    continue
                self._timers[handle] = slot
                target_key = _timer_key(slot, handle)
            if target_key not in self._changed_keys:
                yield encode_change(PUT, target_key, row)

    def _encode_current_row(self, key: bytes) -> bytes:
        """Encodes the current state of the row ``key`` as a change to send to the slots' new group."""
        row = self._rows.get(key)
        # ``key`` is in the target group's form. In this group, the timers of a slot that never moved are in
        # the group's timer table.
        if row is None and key[2 : len(_TIMERS)] == _TIMERS[2:]:
            row = self._rows.get(_TIMERS + key[len(_TIMERS) :])
            if row is not None and U16.pack(timer_slot(row)) != key[:2]:
                row = None
        return encode_change(DELETE, key) if row is None else encode_change(PUT, key, row)

    def _find_sessions(self) -> list[Session]:
        """Returns the sessions that have a deduplication table in one of the moving slots: first the live
        sessions, then the ended sessions that are still being cleaned up."""
        with_rows: list[Session] = []
        for sessions in (self._session_table.alive, self._session_table.ending):
            for session in sessions.values():
                for slot in session.dedups:
                    if slot in self.slots:
                        with_rows.append(session)
                        break
        return with_rows

    def _encode_session(self, session: Session) -> bytes:
        """Encodes a session that has state in the moving slots, as a row to send to their new group.

        The row has the session's state, id, registration counter and timeout (``SESSION_HEAD``). Then comes
        one ``SLOT_NUMBERING`` for each moving slot that the session uses, with the numbers that identify the
        session in that slot.
        """
        state = (CLOSING if session.closing else ALIVE) if session.alive else ENDED
        if session.alive:
            self._sent_session_numbers[session.number] = None
        parts = [SESSION_HEAD.pack(state, session.id, session.count, session.info.timeout_ms)]
        for slot, dedup in session.dedups.items():
            if slot in self.slots:
                incarnation = session.incarnations.get(slot, session.number)
                parts.append(SLOT_NUMBERING.pack(slot, dedup.session, incarnation))
        return encode_change(PUT, staged_prefix(self.move) + U64.pack(session.number), b"".join(parts))

    def encode_activation(self) -> bytes:
        """Returns the body of the ACTIVATE record, which tells the target group to start serving the copied
        slots. The record's ``number`` field must be :attr:`chunks`, the number of chunks sent, so that the
        target can check that it has them all.

        Call this when the export is complete. The body contains the source group's log time, so build it
        again for each attempt.
        """
        timers_created, revision = self._slots.timers.count.made, self._context.revision
        count = len(self.slots) | self._context.level_carried << LEVEL_SHIFT
        parts = [ACTIVATION.pack(self._digest, revision, timers_created, count)]
        for slot in self.slots:
            moved = self._slots.moved.get(slot)
            offset_ms = 0 if moved is None else moved.offset_ms
            parts.append(SLOT_TIME.pack(slot, self._context.group_time_ms + offset_ms))
        # A session can end after it was staged. Its locks must then be free in the target, too.
        parts += [
            U64.pack(number)
            for number in self._sent_session_numbers
            if number not in self._session_table.alive
        ]
        return b"".join(parts)

    # -- what flushes tell ---------------------------------------------------------------------------------

    def on_rows_changed(self, prefix: bytes, keys: Mapping[bytes, bytes | None]) -> None:
        """Records which rows of the exported slots a flush has changed, so that they are sent later. In
        ``keys``, None stands for a removed row."""
        if self._is_frozen:
            return
        if prefix == _TIMERS:
            self._on_timers_changed(keys)
        elif len(prefix) >= U16.size and prefix[0] << 8 | prefix[1] in self.slots:
            for key in keys:
                self._changed_keys[prefix + key] = None

    def _on_timers_changed(self, rows: Mapping[bytes, bytes | None]) -> None:
        for handle, row in rows.items():
            slot = self._timers.pop(handle, GROUP_SLOT) if row is None else timer_slot(row)
            if slot in self._never_moved:
                if row is not None:
                    self._timers[handle] = slot
                self._changed_keys[_timer_key(slot, handle)] = None

    def on_range_dropped(self, first: bytes, last: bytes) -> None:
        """Records a key range that a flush has removed from an exported slot, so that the target removes it,
        too."""
        if not self._is_frozen and first[0] << 8 | first[1] in self.slots:
            self._drops.append((first, last))

    def on_flushed(self) -> None:
        """Notifies this export that everything applied so far is flushed. If the slots are frozen by now, the
        store has their final state, and the export can be completed. Freezing alone is not enough, because
        the export reads only from the store."""
        frozen = self._slots.frozen.get(self.move)
        if frozen is not None and frozen.attempt == self.attempt:
            self._is_frozen = True


def staged_prefix(move: int) -> bytes:
    """Returns the key prefix for the sessions that arrive with a slot move. The target group keeps them under
    this prefix until it serves the slots."""
    return host_prefix(GROUP_SLOT, HostTable.STAGED) + U64.pack(move)


def _timer_key(slot: int, handle: bytes) -> bytes:
    return host_prefix(slot, HostTable.TIMER) + handle


class TrackingSink:
    """A sink that forwards the writes of a flush to the real sink. It also reports the changed keys to each
    :class:`SlotExport` in progress."""

    __slots__ = ("_exports", "_sink")

    def __init__(self, sink: Sink, exports: list[SlotExport]) -> None:
        self._sink: Final = sink
        self._exports: Final = exports

    def put(self, key: bytes, value: bytes) -> None:
        """Sets a row."""
        self._sink.put(key, value)
        for export in self._exports:
            export.on_rows_changed(key, {b"": value})

    def delete(self, key: bytes) -> None:
        """Removes a row."""
        self._sink.delete(key)
        for export in self._exports:
            export.on_rows_changed(key, {b"": None})

    def write(self, prefix: bytes, rows: Mapping[bytes, bytes | None]) -> None:
        """Sets the ``rows``, with ``prefix`` before each key, and removes those whose value is None."""
        self._sink.write(prefix, rows)
        for export in self._exports:
            export.on_rows_changed(prefix, rows)

    def drop(self, first: bytes, last: bytes) -> None:
        """Removes a range of rows."""
        self._sink.drop(first, last)
        for export in self._exports:
            export.on_range_dropped(first, last)
