"""Tracks which slots a group serves, and at which epoch. Also tracks the clocks of the slots that came from
other groups.

Rows never change when their slot moves. So a moved slot has its own clock, its own timers and its own session
numbers. Its clock continues from the slot's time in the previous group. This module translates between slot
time and group time.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from quorate.primitives.host.clients.sessions import Session, SlotSessions
from quorate.primitives.host.rows.budget import unlimited_budget
from quorate.primitives.host.rows.layout import PREFIX, HostTable, host_prefix, prefix_end, timer_slot
from quorate.primitives.host.rows.ranges import RangeReader, prefix_ranges
from quorate.primitives.host.rows.tables import BufferedTable, Rows, Tables
from quorate.primitives.host.timers import TimerCount, Timers, read_timer
from quorate.primitives.wire.ids import GROUP_SLOT
from quorate.primitives.wire.records import U16, U32, U64, decode_slots, encode_slots

_MOVED: Final = struct.Struct(">IBqQ")
"""The layout of a moved slot's row: its epoch, its state (``_OWNED`` or ``_GONE``), the offset of its clock,
and the revision at which it arrived. If the group has owned a slot from the start, the slot's row has only
the epoch."""
TIMERS_PER_SWEEP: Final = 500
"""The maximum number of timers that one call of :meth:`Slots.sweep` examines."""
_OWNED: Final = 1
_GONE: Final = 2


class FrozenSlots(NamedTuple):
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
        "_deadline_heap",
        "_first_deadlines",
        "_host_tables",
        "_parked",
        "_tables",
        "changed_slots",
        "departed_epochs",
        "epochs",
        "frozen",
        "moved",
        "original_epochs",
        "sessions",
        "timers",
        "version",
    )

    def __init__(self, tables: Tables, rows: Rows, timers_created: int, version: int) -> None:
        self.version = version
        """A counter that rises whenever the group gains or gives up slots. It is replicated."""
        self._tables: Final = tables
        self._host_tables: dict[int, BufferedTable] = {}
        """The tables OWNED and FROZEN by number. They are created on the first write, since most groups never
        change their slots."""
        self.timers: Final = Timers(tables, TimerCount(timers_created))
        """The group's main timer table. It holds the timers of the group itself, and of all slots that the
        group has owned from the start."""
        self._parked: Final[dict[int, Timers]] = {}
        """For each frozen slot that has never moved: the timers that became due during the freeze. They fire
        if the slot thaws."""
        self.epochs: Final[dict[int, int]] = {}
        """The epoch of each slot that the group serves. Invariant: no slot is in more than one of ``epochs``,
        ``frozen`` and ``departed_epochs``."""
        self.original_epochs: Final[dict[int, int]] = {}
        """The epochs of the served slots that have never moved. Invariant:
        ``original_epochs.keys() == epochs.keys() - moved.keys()``."""
        self.moved: Final[dict[int, MovedSlot]] = {}
        """The slots that came from other groups, frozen ones included."""
        self.sessions: Final[dict[int, SlotSessions]] = {}
        """The sessions in each slot that came from another group. Invariant:
        ``sessions.keys() == moved.keys()``."""
        self.departed_epochs: Final[dict[int, int]] = {}
        """The last epoch of each slot that has left the group. It is kept so that a late record of an old
        move cannot bring the slot back."""
        self.frozen: Final[dict[int, FrozenSlots]] = {}
        """The slots that the group owns but does not serve, by the id of the move that takes them away."""
        self.changed_slots: Final[dict[int, None]] = {}
        """The moved slots whose timers may have changed since :meth:`first_ms` last checked them."""
        self._first_deadlines: Final[dict[int, int]] = {}
        """The deadline of each moved slot's earliest timer, in the group's log time."""
        self._deadline_heap: list[tuple[int, int]] = []
        """The items of ``_first_deadlines`` as a heap of ``(deadline, slot)``. Outdated items are removed
        lazily."""
        self._load(rows)
        self._find_first_timers(rows)

    def _load(self, rows: Rows) -> None:
        prefix = host_prefix(GROUP_SLOT, HostTable.OWNED)
        for key, row in rows.scan(prefix, prefix_end(prefix)):
            (slot,) = U16.unpack_from(key, len(prefix))
            (epoch,) = U32.unpack_from(row)
            if len(row) == U32.size:
                self.epochs[slot] = self.original_epochs[slot] = epoch
                continue
            _, state, offset_ms, since = _MOVED.unpack(row)
            if state == _GONE:
                self.departed_epochs[slot] = epoch
            else:
                self._add_moved(slot, epoch, offset_ms, since)
        prefix = host_prefix(GROUP_SLOT, HostTable.FROZEN)
        for key, row in rows.scan(prefix, prefix_end(prefix)):
            frozen = FrozenSlots(U64.unpack_from(row)[0], decode_slots(row[U64.size :]))
            self.frozen[U64.unpack_from(key, len(prefix))[0]] = frozen
            for slot in frozen.slots:
                self._stop_serving(slot)

    def _find_first_timers(self, rows: Rows) -> None:
        """Finds the earliest timer of each moved slot. There may be thousands of such slots, most of them
        without timers."""
        reader = RangeReader(prefix_ranges([host_prefix(slot, HostTable.TIMER) for slot in self.moved]))
        first_handles: dict[int, bytes] = {}
        for key, _ in reader.read(rows, unlimited_budget()):
            first_handles[key[0] << 8 | key[1]] = key[PREFIX.size :]
            reader.skip_range()
        for slot, moved in self.moved.items():
            moved.timers.init_first(first_handles.get(slot))

    def _add_moved(self, slot: int, epoch: int, offset_ms: int, since: int) -> MovedSlot:
        timers = Timers(self._tables, self.timers.count, slot)
        self.sessions[slot] = SlotSessions(since)
        moved = self.moved[slot] = MovedSlot(slot, offset_ms, self.sessions[slot], timers)
        self.epochs[slot] = epoch
        self.changed_slots[slot] = None
        return moved

    def is_frozen(self, slot: int) -> bool:
        """Returns whether the group owns the slot but does not serve it."""
        return any(slot in frozen.slots for frozen in self.frozen.values())

    def list_owned(self) -> dict[int, int]:
        """Returns the slots that the group owns, frozen ones included, with their epochs."""
        slots = dict(self.epochs)
        for frozen in self.frozen.values():
            slots.update(frozen.slots)
        return slots

    def find_frozen_moves(self, session: Session) -> list[FrozenSlots]:
        """Returns the unfinished moves that have frozen a slot in which the session has rows."""
        return [move for move in self.frozen.values() if not move.slots.keys().isdisjoint(session.dedups)]

    # -- changes of ownership ------------------------------------------------------------------------------

    def initialize(self, slots: Sequence[int], epoch: int) -> None:
        """Sets the slots of a new group."""
        for slot in slots:
            self._tables.begin()
            self._table(HostTable.OWNED).put(U16.pack(slot), U32.pack(epoch))
            self.epochs[slot] = self.original_epochs[slot] = epoch
        self.version = 1

    def add(self, slot: int, epoch: int, offset_ms: int, since: int) -> MovedSlot:
        """Starts to serve a slot that comes from another group, and returns its state.

        The slot's clock continues from the previous group, and is ``offset_ms`` ahead of this group's log
        time. ``since`` is the revision at which the slot arrives. Sessions that register later have numbers
        that cannot clash with the session numbers in the slot's rows.
        """
        self._tables.begin()
        self._table(HostTable.OWNED).put(U16.pack(slot), _MOVED.pack(epoch, _OWNED, offset_ms, since))
        self.departed_epochs.pop(slot, None)
        return self._add_moved(slot, epoch, offset_ms, since)

    def freeze(self, move: int, frozen: FrozenSlots) -> None:
        """Stops serving the slots in ``frozen``, because they are about to move to another group."""
        self._tables.begin()
        self._table(HostTable.FROZEN).put(
            U64.pack(move), U64.pack(frozen.attempt) + encode_slots(frozen.slots)
        )
        self.frozen[move] = frozen
        for slot in frozen.slots:
            self._stop_serving(slot)

    def _stop_serving(self, slot: int) -> None:
        self.epochs.pop(slot, None)
        self.original_epochs.pop(slot, None)
        self.changed_slots[slot] = None

    def thaw(self, move: int) -> FrozenSlots:
        """Resumes serving the slots that were frozen for a move that has been aborted, and returns
        them."""
        frozen = self._remove_frozen(move)
        for slot, epoch in frozen.slots.items():
            self.epochs[slot] = epoch
            self.changed_slots[slot] = None
            if slot not in self.moved:
                self.original_epochs[slot] = epoch
                parked = self._get_parked_timers(slot)
                for handle, row in list(parked.rows()):
                    self._tables.begin()
                    self.timers.take(handle, row)
                    parked.disarm(handle)
        return frozen

    def release(self, move: int) -> FrozenSlots:
        """Gives up the slots that the move with the id ``move`` has handed to another group, and returns
        them. Their epochs are remembered, so that a delayed record of an older move cannot bring them
        back."""
        frozen = self._remove_frozen(move)
        for slot, epoch in frozen.slots.items():
            self._tables.begin()
            self._table(HostTable.OWNED).put(U16.pack(slot), _MOVED.pack(epoch, _GONE, 0, 0))
            self.departed_epochs[slot] = epoch
            self.moved.pop(slot, None)
            self.sessions.pop(slot, None)
            self._parked.pop(slot, None)
            self.changed_slots[slot] = None
        return frozen

    def _remove_frozen(self, move: int) -> FrozenSlots:
        self._tables.begin()
        self._table(HostTable.FROZEN).delete(U64.pack(move))
        return self.frozen.pop(move)

    def _table(self, number: int) -> BufferedTable:
        table = self._host_tables.get(number)
        if table is None:
            table = self._host_tables[number] = self._tables.host_table(host_prefix(GROUP_SLOT, number))
        return table

    # -- timers --------------------------------------------------------------------------------------------

    def first_ms(self) -> int | None:
        """Returns the log time at which the first timer is due, or None if there is none."""
        first_ms = self.timers.first_ms()
        if not self.moved and not self._deadline_heap:
            return first_ms
        moved_ms = self._first_moved_ms()
        if first_ms is None or moved_ms is None:
            return moved_ms if first_ms is None else first_ms
        return min(first_ms, moved_ms)

    def _first_moved_ms(self) -> int | None:
        deadlines = self._first_deadlines
        if self.changed_slots:
            for slot in sorted(self.changed_slots):
                moved = self.moved.get(slot)
                first_ms = None if moved is None or slot not in self.epochs else moved.timers.first_ms()
                if moved is None or first_ms is None:
                    deadlines.pop(slot, None)
                elif deadlines.get(slot) != first_ms - moved.offset_ms:
                    deadlines[slot] = first_ms - moved.offset_ms
                    heapq.heappush(self._deadline_heap, (first_ms - moved.offset_ms, slot))
            self.changed_slots.clear()
            if len(self._deadline_heap) > 2 * len(deadlines) + 64:
                self._deadline_heap = [(at_ms, slot) for slot, at_ms in deadlines.items()]
                heapq.heapify(self._deadline_heap)
        queue = self._deadline_heap
        while queue and deadlines.get(queue[0][1]) != queue[0][0]:
            heapq.heappop(queue)
        return queue[0][0] if queue else None

    def list_due(self, log_time_ms: int, count: int, skips_user_timers: bool = False) -> list[DueTimer]:
        """Returns the first ``count`` timers that are due at ``log_time_ms``.

        With ``skips_user_timers``, leaves out the timers of users' state machines.
        """
        due_timers = [
            DueTimer(U64.unpack_from(handle)[0], handle, GROUP_SLOT)
            for handle in self.timers.list_due(log_time_ms, count, skips_user_timers)
        ]
        first_ms = self._first_moved_ms() if self.moved else None
        if first_ms is not None and first_ms <= log_time_ms:
            for slot, at_ms in self._first_deadlines.items():
                if at_ms <= log_time_ms:
                    due_timers += self._iter_due_in(self.moved[slot], log_time_ms, count, skips_user_timers)
            due_timers.sort()
        return due_timers[:count]

    def _iter_due_in(
        self, moved: MovedSlot, log_time_ms: int, count: int, skips_user_timers: bool
    ) -> Iterator[DueTimer]:
        for handle in moved.timers.list_due(log_time_ms + moved.offset_ms, count, skips_user_timers):
            yield DueTimer(U64.unpack_from(handle)[0] - moved.offset_ms, handle, moved.slot)

    def fire(self, slot: int, handle: bytes) -> tuple[tuple[int, int, int, int], bytes] | None:
        """Removes the due timer with the key ``handle``, so that the caller can run it. ``slot`` says which
        table has the timer, as :meth:`list_due` reported it.

        Returns the address of the timer's partition and the timer's payload. The address is (slot, the two
        parts of the primitive's id, partition number). Returns None if the timer must not run: it was
        cancelled, or its slot is frozen or has left the group.
        """
        row = (self.timers if slot == GROUP_SLOT else self.moved[slot].timers).remove(handle)
        if row is None:
            return None
        if slot == GROUP_SLOT and (self.frozen or self.departed_epochs or self.moved):
            slot = timer_slot(row)
            # The slot's new group has a copy of this timer. It may fire here only if the move is aborted.
            if slot != GROUP_SLOT and slot not in self.original_epochs:
                if slot not in self.moved and slot not in self.departed_epochs:
                    self.park(slot, handle, row)
                return None
        return read_timer(row)

    def sweep(self, after: bytes) -> bytes | None:
        """Examines up to ``TIMERS_PER_SWEEP`` of the group's timers, starting after the key ``after``.
        Removes each timer whose slot has left the group. Returns the key to continue after, or None at the
        end."""
        rows = list(islice(self.timers.rows(after), TIMERS_PER_SWEEP))
        for handle, row in rows:
            slot = timer_slot(row)
            if slot in self.departed_epochs or slot in self.moved:
                self.timers.disarm(handle)
        return rows[-1][0] if len(rows) == TIMERS_PER_SWEEP else None

    def park(self, slot: int, handle: bytes, row: bytes) -> None:
        """Sets aside a timer that came due while its slot is frozen for a move. The timer is stored among the
        slot's rows until :meth:`thaw` resumes the slot."""
        self._get_parked_timers(slot).take(handle, row)

    def _get_parked_timers(self, slot: int) -> Timers:
        parked = self._parked.get(slot)
        if parked is None:
            parked = self._parked[slot] = Timers(self._tables, self.timers.count, slot)
        return parked
