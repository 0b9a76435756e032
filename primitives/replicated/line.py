"""A queue of deferred commands that wait for something, in two tables of a partition.

A waiter's *place* is the key that orders it in the queue. One table maps places to waiters, and the other
table maps waiters to places. A waiter's id begins with the number of its session, so the waiters of an ended
session are found quickly. Each waiter counts as a hold of its session.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.wire.records import U64

WAITER_BYTES: Final = 18
"""The length of a waiter's id, as ``Context.defer`` returns it."""
SLICE_WAITERS: Final = 100
"""The maximum number of an ended session's waiters that one command removes or skips."""
WAITERS_MAX: Final = 100_000
"""The maximum number of waiters in a wait queue. Further waiters are refused with OVERLOADED."""


class WaitQueueEntry(NamedTuple):
    """A waiter in a wait queue."""

    place: bytes
    waiter: bytes
    load: bytes
    """The data that the state machine stored with the waiter."""

    @property
    def session(self) -> int:
        """The number of the waiter's session, which may have ended."""
        return int(U64.unpack_from(self.waiter)[0])

    @property
    def sequence(self) -> int:
        """The sequence number of the waiting command."""
        return int(U64.unpack_from(self.waiter, WAITER_BYTES - U64.size)[0])


class WaitQueue:
    """An ordered queue of deferred commands, stored in the tables ``first_table`` and ``first_table + 1`` of
    a partition."""

    __slots__ = ("_entries_table", "_places_table")

    def __init__(self, first_table: int) -> None:
        self._entries_table: Final = first_table
        self._places_table: Final = first_table + 1

    def join(self, ctx: Context, place: bytes, payload: bytes = b"") -> None:
        """Adds the current command to the queue at the key ``place``, which must be free, and defers its
        reply."""
        ctx.hold()
        waiter = ctx.defer()
        ctx.table(self._entries_table).put(place, waiter + payload)
        ctx.table(self._places_table).put(waiter, place)

    def move(self, ctx: Context, entry: WaitQueueEntry, place: bytes) -> None:
        """Moves a waiter to ``place``, which must be free."""
        entries = ctx.table(self._entries_table)
        entries.delete(entry.place)
        entries.put(place, entry.waiter + entry.load)
        ctx.table(self._places_table).put(entry.waiter, place)

    def get_at(self, view: View, place: bytes) -> WaitQueueEntry | None:
        """Returns the waiter at ``place``, or None."""
        row = view.view(self._entries_table).get(place)
        return None if row is None else _decode_entry(place, row)

    def first(self, view: View, start: bytes, end: bytes | None = None) -> WaitQueueEntry | None:
        """Returns the first waiter from the place ``start`` up to but not including ``end``, or None."""
        place_and_row = next(view.view(self._entries_table).scan(start, end), None)
        return None if place_and_row is None else _decode_entry(*place_and_row)

    def remove(self, ctx: Context, entry: WaitQueueEntry) -> None:
        """Removes a waiter from the queue. The session's hold for this waiter stays: the caller either
        releases the hold, or keeps it for the grant that the waiter receives."""
        ctx.table(self._entries_table).delete(entry.place)
        ctx.table(self._places_table).delete(entry.waiter)

    def scan_after(self, view: View, place: bytes, end: bytes | None = None) -> Iterator[WaitQueueEntry]:
        """Iterates in order over the waiters after ``place``, or from the first if it is empty. Stops before
        ``end``."""
        for waiter_place, row in view.view(self._entries_table).scan(place + b"\x00" if place else b"", end):
            yield _decode_entry(waiter_place, row)

    def withdraw(self, ctx: Context, waiter: bytes) -> WaitQueueEntry | None:
        """Removes a waiter and its hold on the session. Returns the removed entry, or None if the waiter is
        not in the queue."""
        place = ctx.table(self._places_table).get(waiter)
        entry = None if place is None else self.get_at(ctx, place)
        if entry is not None:
            self.remove(ctx, entry)
            ctx.unhold(entry.session)
        return entry

    def drop_session(self, ctx: Context, session: int) -> list[WaitQueueEntry]:
        """Removes up to ``SLICE_WAITERS`` waiters of an ended session and returns them. A shorter list means
        that none is left."""
        rows = ctx.table(self._places_table).scan(U64.pack(session), U64.pack(session + 1))
        places = [place for _, place in islice(rows, SLICE_WAITERS)]
        entries = [entry for place in places if (entry := self.get_at(ctx, place)) is not None]
        for entry in entries:
            self.remove(ctx, entry)
        return entries


def _decode_entry(place: bytes, row: bytes) -> WaitQueueEntry:
    return WaitQueueEntry(place, row[:WAITER_BYTES], row[WAITER_BYTES:])
