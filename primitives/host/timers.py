"""The timers of a group. They fire in the order of their deadlines. Timers with equal deadlines fire in the
order of their creation.

Each timer is a row; only the first deadline is in memory. Deadlines are absolute log times. A slot that came
from another group has timers of its own, in the slot's time.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice
from typing import Final

from xxhash import xxh3_64_intdigest

from quorate.primitives.host.rows.layout import TARGET, HostTable, host_prefix
from quorate.primitives.host.rows.tables import Tables
from quorate.primitives.wire.ids import GROUP_SLOT

_HANDLE: Final = struct.Struct(">QQ")
_DEADLINE: Final = struct.Struct(">Q")
HANDLE_BYTES: Final = _HANDLE.size
_USER_TIMER_BIT: Final = 1 << 63
"""The bit in a timer's number that marks a timer of a user-written state machine. Such timers do not take
their numbers from the group's counter."""
_REVISION_BITS: Final = 47
_WRITES_BITS: Final = 16


class TimerCount:
    """Counts the timers created so far in a group. Each new timer takes the next count, which orders timers
    with equal deadlines. The count is replicated."""

    __slots__ = ("made",)

    def __init__(self, created: int) -> None:
        self.made = created


class Timers:
    """A stored table of timers, ordered by deadline.

    A group has one main table for the slots that it has owned from the start. Each ``slot`` that has moved
    here from another group has a separate table, because its deadlines refer to the clock of its previous
    group.
    """

    __slots__ = (
        "_builtin_scan_start",
        "_first",
        "_first_ms",
        "_is_changed",
        "_is_first_known",
        "_scan_start",
        "_table",
        "_undo",
        "count",
    )

    def __init__(self, tables: Tables, count: TimerCount, slot: int = GROUP_SLOT) -> None:
        self._table: Final = tables.host_table(host_prefix(slot, HostTable.TIMER))
        self.count: Final = count
        self._undo: Final = tables.undo
        self._first: bytes | None = None
        self._first_ms = 0
        """The deadline of the earliest timer. It is cached, since the node asks for it in every round."""
        self._is_changed = False
        """Whether a timer was added or removed since the last rollback."""
        self._is_first_known = False
        """Whether ``_first`` is up to date. If so, ``_first`` is the earliest timer's handle, or None if
        there is no timer."""
        self._scan_start = b""
        """The key at which scans start. Invariant: ``_scan_start <= handle`` for every timer."""
        self._builtin_scan_start = b""
        """The start key for scans that skip the timers of user-written state machines. Invariant:
        ``_builtin_scan_start <= handle`` for all timers that these scans return."""

    def init_first(self, first: bytes | None) -> None:
        """Sets the handle of the earliest stored timer, right after this object is created. ``first`` is None
        if there is no timer. This saves a seek in :meth:`first_ms`."""
        self._is_first_known = True
        if first is not None:
            self._set_first(first)
            self._scan_start = first

    def restore(self, key: bytes, previous: bytes | None) -> None:
        """Decrements the group's count of created timers, when the command that created a timer is undone.
        The timer's row is undone separately, so both arguments are ignored."""
        self.count.made -= 1

    def rollback(self) -> None:
        """Invalidates the cached deadline of the earliest timer, because a command's changes were undone."""
        if self._is_changed:
            self._is_first_known = self._is_changed = False

    def arm(self, deadline_ms: int, target: bytes, payload: bytes) -> bytes:
        """Creates a timer and returns its handle, the key by which :meth:`disarm` cancels it. ``target`` is
        the address of the timer's partition, in the 14 bytes of :data:`layout.TARGET`."""
        number = self.count.made + 1
        handle = _HANDLE.pack(deadline_ms, number)
        self._table.put(handle, target + payload)
        self.count.made = number
        self._undo.append((self, handle, None))
        self._on_timer_added(handle)
        return handle

    def arm_user_timer(self, deadline_ms: int, revision: int, target: bytes, payload: bytes) -> bytes:
        """Creates a timer for a user's state machine, and returns the timer's key.

        :meth:`arm` builds keys from a group-wide counter. But a user's code may diverge and create different
        timers on different replicas, which would then shift the keys of all other timers. So this key is
        built from the command's ``revision``, and the counter does not change.

        The key ends with ``target``. Without it, keys could collide in two ways. The end of a session calls
        several state machines at the same revision, so they could overwrite each other's timers. And the key
        of an imported timer could equal a new key.
        """
        write_index = min(len(self._undo), (1 << _WRITES_BITS) - 1)
        number = _USER_TIMER_BIT | (revision & (1 << _REVISION_BITS) - 1) << _WRITES_BITS | write_index
        handle = _HANDLE.pack(deadline_ms, number) + target
        self._table.put(handle, target + payload)
        self._on_timer_added(handle)
        return handle

    def arm_unnumbered(self, deadline_ms: int, target: bytes, payload: bytes) -> None:
        """Creates a timer for housekeeping on a user's state machine, such as removing its old events.

        Diverged replicas may differ in such timers, so these timers must affect neither the group's count of
        timers nor its revision. The timer's key is therefore made unique by a hash of ``payload``.
        """
        handle = _HANDLE.pack(deadline_ms, _USER_TIMER_BIT | xxh3_64_intdigest(payload))
        self.take(handle, target + payload)

    def _on_timer_added(self, handle: bytes) -> None:
        self._is_changed = True
        if self._builtin_scan_start and handle < self._builtin_scan_start:
            self._builtin_scan_start = handle
        if handle < self._scan_start:
            self._scan_start = handle
        if self._is_first_known and (self._first is None or handle < self._first):
            self._set_first(handle)

    def _set_first(self, handle: bytes) -> None:
        self._first, self._first_ms = handle, int(_DEADLINE.unpack_from(handle)[0])

    def take(self, handle: bytes, row: bytes) -> None:
        """Inserts the encoded timer ``row`` under the given key ``handle``, for example to move a timer here
        from another table."""
        self._table.put(handle, row)
        self._on_timer_added(handle)

    def rows(self, after: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yields (key, encoded timer) for the timers whose keys are greater than ``after``, in the order of
        their deadlines."""
        return self._table.scan(after + b"\0" if after else b"")

    def belongs_to(self, handle: bytes, target: bytes) -> bool:
        """Whether ``handle`` is the key of a pending timer of the partition with the address ``target``."""
        row = self._table.get(handle)
        return row is not None and row.startswith(target)

    def disarm(self, handle: bytes) -> None:
        """Removes a timer, if it exists."""
        self._table.delete(handle)
        self._is_changed = True
        if handle == self._first:
            self._is_first_known = False

    def first_ms(self) -> int | None:
        """The first deadline, or None if there is no timer."""
        if not self._is_first_known:
            self._first = None
            for handle, _ in self._table.scan(self._scan_start):
                self._set_first(handle)
                self._scan_start = handle
                break
            self._is_first_known = True
        return None if self._first is None else self._first_ms

    @property
    def is_first_user_timer(self) -> bool:
        """Whether the earliest timer belongs to a user's state machine; see :meth:`arm_user_timer`."""
        return self.first_ms() is not None and self._first is not None and is_user_timer(self._first)

    def list_due(self, log_time_ms: int, count: int, skips_user_timers: bool = False) -> list[bytes]:
        """Returns the keys (handles) of the first ``count`` timers that are due at ``log_time_ms``.

        With ``skips_user_timers``, leaves out the timers of users' state machines.
        """
        first_ms = self.first_ms()
        if first_ms is None or first_ms > log_time_ms:
            return []
        if skips_user_timers:
            return self._list_due_builtin(_DEADLINE.pack(log_time_ms + 1), count)
        rows = self._table.scan(self._scan_start, _DEADLINE.pack(log_time_ms + 1))
        return [handle for handle, _ in islice(rows, count)]

    def _list_due_builtin(self, end: bytes, count: int) -> list[bytes]:
        handles: list[bytes] = []
        for handle, _ in self._table.scan(max(self._scan_start, self._builtin_scan_start), end):
            if not handles:
                self._builtin_scan_start = handle
            if not is_user_timer(handle):
                handles.append(handle)
                if len(handles) == count:
                    break
        return handles

    def remove(self, handle: bytes) -> bytes | None:
        """Removes a due timer. Returns its row, or None if it was disarmed."""
        row = self._table.get(handle)
        if row is not None:
            self.disarm(handle)
        return row


def is_user_timer(handle: bytes) -> bool:
    """Whether the timer with this handle belongs to a user-written state machine; see
    :meth:`Timers.arm_user_timer`."""
    return handle[_DEADLINE.size] >= 0x80


def read_timer(row: bytes) -> tuple[tuple[int, int, int, int], bytes]:
    """Decodes a stored timer into the address of its partition and its payload. The address is (slot, the two
    parts of the primitive's id, partition number)."""
    slot, primitive_slot, revision, partition = TARGET.unpack_from(row)
    return (slot, primitive_slot, revision, partition), row[TARGET.size :]
