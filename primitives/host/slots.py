"""Tracks the slots of a group: which it serves at which epoch, and the clocks of those that came from other
groups.

Rows never change when their slot moves. So a moved slot has a time of its own, which continues from its time
in the previous group, timers of its own, and its own numbers of sessions. Times and timers are translated
here.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from quorate.primitives.host.clients.sessions import Session, SlotSessions
from quorate.primitives.host.rows.budget import unlimited
from quorate.primitives.host.rows.layout import PREFIX, HostTable, after, host_prefix, timer_slot
from quorate.primitives.host.rows.ranges import RangeReader, under
from quorate.primitives.host.rows.tables import BufferedTable, Rows, Tables
from quorate.primitives.host.timers import TimerCount, Timers, read_timer
from quorate.primitives.wire.ids import GROUP_SLOT
from quorate.primitives.wire.records import U16, U32, U64, decode_slots, encode_slots

_MOVED: Final = struct.Struct(">IBqQ")
"""The layout of the row of a slot that has moved: its epoch, its state (``_OWNED`` or ``_GONE``), the offset
of its clock, and the revision at which it arrived. The row of a slot that the group had from the start has
only the epoch."""
SWEPT_TIMERS: Final = 500
"""The maximum number of timers that one call of :meth:`Slots.sweep` examines."""
_OWNED: Final = 1
_GONE: Final = 2


class Frozen(NamedTuple):
    """Slots that the group owns but does not serve, because they are moving to another group."""

    attempt: int
    """The number of the move's attempt that froze the slots."""
    slots: dict[int, int]
    """The epoch of each frozen slot."""


class MovedSlot:
    """The state of a slot that came from another group. The slot's rows were copied unchanged, so it keeps
    its own clock, timers and session numbers."""

    __slots__ = ("offset_ms", "sessions", "slot", "timers")

    def __init__(self, slot: int, offset_ms: int, sessions: SlotSessions, timers: Timers) -> None:
        self.slot: Final = slot
        self.offset_ms: Final = offset_ms
        """The offset of the slot's clock: ``slot time == group log time + offset_ms``."""
        self.sessions: Final = sessions
        self.timers: Final = timers


class DueTimer(NamedTuple):
    """A timer that is due. These tuples sort in the order in which the timers fire."""

    at_ms: int
    """The timer's deadline, in the group's log time."""
    handle: bytes
    slot: int
    """The moved slot whose timer table has this timer, or ``GROUP_SLOT`` for the group's own table."""


class Slots:
    """The slots of a group, with their timers."""

    __slots__ = (
        "_firsts",
        "_parked",
        "_queue",
        "_rows",
        "_tables",
        "changed",
        "epochs",
        "frozen",
        "gone",
        "moved",
        "original",
        "sessions",
        "timers",
        "version",
    )

    def __init__(self, tables: Tables, rows: Rows, timers_made: int, version: int) -> None:
        self.version = version
        """Grows whenever the group gets or gives up slots. Replicated."""
        self._tables: Final = tables
        self._rows: dict[int, BufferedTable] = {}
        """The tables OWNED and FROZEN by number. They are created on the first write, since most groups never
        change their slots."""
        self.timers: Final = Timers(tables, TimerCount(timers_made))
        """The timers of the group itself, and of all slots that it had from the start."""
        self._parked: Final[dict[int, Timers]] = {}
        """For each frozen slot that has never moved: the timers that became due during the freeze. They fire
        if the slot thaws."""
        self.epochs: Final[dict[int, int]] = {}
        """The epoch of each slot that the group serves. Invariant: no slot is in more than one of ``epochs``,
        ``frozen`` and ``gone``."""
        self.original: Final[dict[int, int]] = {}
        """The epochs of the served slots that have never moved. Invariant:
        ``original.keys() == epochs.keys() - moved.keys()``."""
        self.moved: Final[dict[int, MovedSlot]] = {}
        """The slots that came from other groups, frozen ones included."""
        self.sessions: Final[dict[int, SlotSessions]] = {}
        """The sessions in each slot that came from another group. Invariant:
        ``sessions.keys() == moved.keys()``."""
        self.gone: Final[dict[int, int]] = {}
        """The last epochs of slots that left, so that a late record of an old move cannot bring them back."""
        self.frozen: Final[dict[int, Frozen]] = {}
        """The slots that the group owns but does not serve, by the id of the move that takes them away."""
        self.changed: Final[dict[int, None]] = {}
        """The moved slots whose timers may have changed since :meth:`first_ms` last checked them."""
        self._firsts: Final[dict[int, int]] = {}
        """The deadline of each moved slot's earliest timer, in the group's log time."""
        self._queue: list[tuple[int, int]] = []
        """The items of ``_firsts`` as a heap of ``(deadline, slot)``. Outdated items are removed lazily."""
        self._load(rows)
        self._find_first_timers(rows)

    def _load(self, rows: Rows) -> None:
        prefix = host_prefix(GROUP_SLOT, HostTable.OWNED)
        for key, row in rows.scan(prefix, after(prefix)):
            (slot,) = U16.unpack_from(key, len(prefix))
            (epoch,) = U32.unpack_from(row)
            if len(row) == U32.size:
                self.epochs[slot] = self.original[slot] = epoch
                continue
            _, state, offset_ms, since = _MOVED.unpack(row)
            if state == _GONE:
                self.gone[slot] = epoch
            else:
                self._add_moved(slot, epoch, offset_ms, since)
        prefix = host_prefix(GROUP_SLOT, HostTable.FROZEN)
        for key, row in rows.scan(prefix, after(prefix)):
            frozen = Frozen(U64.unpack_from(row)[0], decode_slots(row[U64.size :]))
            self.frozen[U64.unpack_from(key, len(prefix))[0]] = frozen
            for slot in frozen.slots:
                self._stop(slot)

    def _find_first_timers(self, rows: Rows) -> None:
        """Finds the earliest timer of each moved slot. There may be thousands of such slots, most of them
        without timers."""
        reader = RangeReader(under([host_prefix(slot, HostTable.TIMER) for slot in self.moved]))
        firsts: dict[int, bytes] = {}
        for key, _ in reader.read(rows, unlimited()):
            firsts[key[0] << 8 | key[1]] = key[PREFIX.size :]
            reader.skip_range()
        for slot, moved in self.moved.items():
            moved.timers.begin_with(firsts.get(slot))

    def _add_moved(self, slot: int, epoch: int, offset_ms: int, since: int) -> MovedSlot:
        timers = Timers(self._tables, self.timers.count, slot)
        self.sessions[slot] = SlotSessions(since)
        moved = self.moved[slot] = MovedSlot(slot, offset_ms, self.sessions[slot], timers)
        self.epochs[slot] = epoch
        self.changed[slot] = None
        return moved

    def is_frozen(self, slot: int) -> bool:
        """Returns whether the group owns the slot but does not serve it."""
        return any(slot in frozen.slots for frozen in self.frozen.values())

    def owned(self) -> dict[int, int]:
        """Returns the slots that the group owns, frozen ones included, with their epochs."""
        slots = dict(self.epochs)
        for frozen in self.frozen.values():
            slots.update(frozen.slots)
        return slots

    def freezing(self, session: Session) -> list[Frozen]:
        """Returns the unfinished moves that have frozen a slot in which the session has rows."""
        return [move for move in self.frozen.values() if not move.slots.keys().isdisjoint(session.dedups)]

    # -- changes of ownership ------------------------------------------------------------------------------

    def initialize(self, slots: Sequence[int], epoch: int) -> None:
        """Sets the slots of a new group."""
        for slot in slots:
            self._tables.begin()
            self._table(HostTable.OWNED).put(U16.pack(slot), U32.pack(epoch))
            self.epochs[slot] = self.original[slot] = epoch
        self.version = 1

    def add(self, slot: int, epoch: int, offset_ms: int, since: int) -> MovedSlot:
        """Starts to serve a slot that comes from another group, and returns its state.

        The slot's clock continues from the previous group, and is ``offset_ms`` ahead of this group's log
        time. ``since`` is the revision at which the slot arrives. Sessions that register later have numbers
        that cannot clash with the session numbers in the slot's rows.
        """
        self._tables.begin()
        self._table(HostTable.OWNED).put(U16.pack(slot), _MOVED.pack(epoch, _OWNED, offset_ms, since))
        self.gone.pop(slot, None)
        return self._add_moved(slot, epoch, offset_ms, since)

    def freeze(self, move: int, frozen: Frozen) -> None:
        """Stops serving the slots in ``frozen``, because they are about to move to another group."""
        self._tables.begin()
        self._table(HostTable.FROZEN).put(
            U64.pack(move), U64.pack(frozen.attempt) + encode_slots(frozen.slots)
        )
        self.frozen[move] = frozen
        for slot in frozen.slots:
            self._stop(slot)

    def _stop(self, slot: int) -> None:
        self.epochs.pop(slot, None)
        self.original.pop(slot, None)
        self.changed[slot] = None

    def thaw(self, move: int) -> Frozen:
        """Resumes serving the slots that were frozen for a move that has been aborted, and returns
        them."""
        frozen = self._end(move)
        for slot, epoch in frozen.slots.items():
            self.epochs[slot] = epoch
            self.changed[slot] = None
            if slot not in self.moved:
                self.original[slot] = epoch
                parked = self._parked_in(slot)
                for handle, row in list(parked.rows()):
                    self._tables.begin()
                    self.timers.take(handle, row)
                    parked.disarm(handle)
        return frozen

    def release(self, move: int) -> Frozen:
        """Gives up the slots that the move with the id ``move`` has handed to another group, and returns
        them. Their epochs are remembered, so that a delayed record of an older move cannot bring them
        back."""
        frozen = self._end(move)
        for slot, epoch in frozen.slots.items():
            self._tables.begin()
            self._table(HostTable.OWNED).put(U16.pack(slot), _MOVED.pack(epoch, _GONE, 0, 0))
            self.gone[slot] = epoch
            self.moved.pop(slot, None)
            self.sessions.pop(slot, None)
            self._parked.pop(slot, None)
            self.changed[slot] = None
        return frozen

    def _end(self, move: int) -> Frozen:
        self._tables.begin()
        self._table(HostTable.FROZEN).delete(U64.pack(move))
        return self.frozen.pop(move)

    def _table(self, number: int) -> BufferedTable:
        table = self._rows.get(number)
        if table is None:
            table = self._rows[number] = self._tables.host_table(host_prefix(GROUP_SLOT, number))
        return table

    # -- timers --------------------------------------------------------------------------------------------

    def first_ms(self) -> int | None:
        """Returns the log time at which the first timer is due, or None if there is none."""
        first_ms = self.timers.first_ms()
        if not self.moved and not self._queue:
            return first_ms
        moved_ms = self._first_moved_ms()
        if first_ms is None or moved_ms is None:
            return moved_ms if first_ms is None else first_ms
        return min(first_ms, moved_ms)

    def _first_moved_ms(self) -> int | None:
        firsts = self._firsts
        if self.changed:
            for slot in sorted(self.changed):
                moved = self.moved.get(slot)
                first_ms = None if moved is None or slot not in self.epochs else moved.timers.first_ms()
                if moved is None or first_ms is None:
                    firsts.pop(slot, None)
                elif firsts.get(slot) != first_ms - moved.offset_ms:
                    firsts[slot] = first_ms - moved.offset_ms
                    heapq.heappush(self._queue, (first_ms - moved.offset_ms, slot))
            self.changed.clear()
            if len(self._queue) > 2 * len(firsts) + 64:
                self._queue = [(at_ms, slot) for slot, at_ms in firsts.items()]
                heapq.heapify(self._queue)
        queue = self._queue
        while queue and firsts.get(queue[0][1]) != queue[0][0]:
            heapq.heappop(queue)
        return queue[0][0] if queue else None

    def due(self, log_time_ms: int, count: int, skips_apart: bool = False) -> list[DueTimer]:
        """Returns the first ``count`` timers that are due at ``log_time_ms``.

        With ``skips_apart``, leaves out the timers of users' state machines.
        """
        due_timers = [
            DueTimer(U64.unpack_from(handle)[0], handle, GROUP_SLOT)
            for handle in self.timers.due(log_time_ms, count, skips_apart)
        ]
        first_ms = self._first_moved_ms() if self.moved else None
        if first_ms is not None and first_ms <= log_time_ms:
            for slot, at_ms in self._firsts.items():
                if at_ms <= log_time_ms:
                    due_timers += self._due_in(self.moved[slot], log_time_ms, count, skips_apart)
            due_timers.sort()
        return due_timers[:count]

    def _due_in(
        self, moved: MovedSlot, log_time_ms: int, count: int, skips_apart: bool
    ) -> Iterator[DueTimer]:
        for handle in moved.timers.due(log_time_ms + moved.offset_ms, count, skips_apart):
            yield DueTimer(U64.unpack_from(handle)[0] - moved.offset_ms, handle, moved.slot)

    def fire(self, slot: int, handle: bytes) -> tuple[tuple[int, int, int, int], bytes] | None:
        """Removes the due timer with the key ``handle``, so that the caller can run it. ``slot`` says which
        table has the timer, as :meth:`due` reported it.

        Returns the address of the timer's partition and the timer's payload. The address is (slot, the two
        parts of the primitive's id, partition number). Returns None if the timer must not run: it was
        cancelled, or its slot is frozen or has left the group.
        """
        row = (self.timers if slot == GROUP_SLOT else self.moved[slot].timers).remove(handle)
        if row is None:
            return None
        if slot == GROUP_SLOT and (self.frozen or self.gone or self.moved):
            slot = timer_slot(row)
            # The slot's new group has a copy of this timer. It may fire here only if the move is aborted.
            if slot != GROUP_SLOT and slot not in self.original:
                if slot not in self.moved and slot not in self.gone:
                    self.park(slot, handle, row)
                return None
        return read_timer(row)

    def sweep(self, after: bytes) -> bytes | None:
        """Scans up to ``SWEPT_TIMERS`` of the group's timers whose keys follow ``after``, and removes those
        whose slots have left the group. Returns the key to continue after, or None at the end."""
        rows = list(islice(self.timers.rows(after), SWEPT_TIMERS))
        for handle, row in rows:
            slot = timer_slot(row)
            if slot in self.gone or slot in self.moved:
                self.timers.disarm(handle)
        return rows[-1][0] if len(rows) == SWEPT_TIMERS else None

    def park(self, slot: int, handle: bytes, row: bytes) -> None:
        """Sets aside a timer that came due while its slot is frozen for a move. The timer is stored among the
        slot's rows until :meth:`thaw` resumes the slot."""
        self._parked_in(slot).take(handle, row)

    def _parked_in(self, slot: int) -> Timers:
        parked = self._parked.get(slot)
        if parked is None:
            parked = self._parked[slot] = Timers(self._tables, self.timers.count, slot)
        return parked
