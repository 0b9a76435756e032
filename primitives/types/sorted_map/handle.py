"""The client API of sorted maps."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import TypeVar

from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ReadLevel, run_concurrently
from quorate.primitives.handles.ranges import Bounds, Items, Ranges, append, count_as_step, find_end, pop_end
from quorate.primitives.handles.ranges import Page as Page
from quorate.primitives.handles.values import V
from quorate.primitives.public import publish
from quorate.primitives.types.map.handle import Map, encode_lifetime, value_of_row
from quorate.primitives.types.sorted_map.machine import SortedMapMachine
from quorate.primitives.wire.codec import Key, decode_key, read_key
from quorate.primitives.wire.durations import Duration
from quorate.primitives.wire.operations import ENTRY_HEADER

T = TypeVar("T")


def _decode_row_key(key: bytes, row: bytes) -> Key:
    decoded_key: Key = read_key(key)
    return decoded_key


class SortedMap(Map[V]):
    """A map whose entries are in the order of their keys: ints, then bytes, then strs, each in its own order
    (strs by code point). It has all methods of :class:`Map`, and finds neighbours, ranges and both ends.

    A sorted map has one partition by default, so that each call sees and changes one consistent state:
    :meth:`first`, :meth:`pop_first` and :meth:`append` are atomic, and cost the same for ten entries and for
    a million. In return, one Raft group carries the whole load. With ``partitions`` (1 to 1,024), given when
    the map is created, keys are spread over many groups by their hash. Calls about one key then scale as in a
    map, but a call that concerns the order asks each partition separately, and is not atomic.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            jobs = client.sorted_map("documented schedule")
            await jobs.clear()
            await jobs.put("2026-03-01 backup", "weekly")
            await jobs.put("2026-02-01 report", "monthly")
            assert await jobs.first() == ("2026-02-01 report", "monthly")
            assert await jobs.higher("2026-02-15") == ("2026-03-01 backup", "weekly")
            assert [key async for key, _ in jobs.prefix("2026-03")] == ["2026-03-01 backup"]
            assert await jobs.pop_first() == ("2026-02-01 report", "monthly")

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    _ALLOWS_TASKLESS = False

    TYPE = SortedMapMachine.TYPE
    NAME = SortedMapMachine.NAME
    PARTITIONS = 0

    __slots__ = ()

    async def first(self, *, read: ReadLevel | None = None) -> tuple[Key, V] | None:
        """Returns the first key and its value, or None if the map is empty."""
        return await self._find_end_entry(Bounds(), False, read)

    async def last(self, *, read: ReadLevel | None = None) -> tuple[Key, V] | None:
        """Returns the last key and its value, or None if the map is empty."""
        return await self._find_end_entry(Bounds(), True, read)

    async def floor(self, key: Key, *, read: ReadLevel | None = None) -> tuple[Key, V] | None:
        """Returns the entry of ``key``, or else the last one before it; None if there is none."""
        return await self._find_end_entry(Bounds.beside(key, below=True, inclusive=True), True, read)

    async def ceiling(self, key: Key, *, read: ReadLevel | None = None) -> tuple[Key, V] | None:
        """Returns the entry of ``key``, or else the first one after it; None if there is none."""
        return await self._find_end_entry(Bounds.beside(key, below=False, inclusive=True), False, read)

    async def lower(self, key: Key, *, read: ReadLevel | None = None) -> tuple[Key, V] | None:
        """Returns the last entry before ``key``, or None."""
        return await self._find_end_entry(Bounds.beside(key, below=True, inclusive=False), True, read)

    async def higher(self, key: Key, *, read: ReadLevel | None = None) -> tuple[Key, V] | None:
        """Returns the first entry after ``key``, or None."""
        return await self._find_end_entry(Bounds.beside(key, below=False, inclusive=False), False, read)

    async def _find_end_entry(
        self, bounds: Bounds, last: bool, read: ReadLevel | None
    ) -> tuple[Key, V] | None:
        level = read or self._read
        row = await find_end(self._port, self._ref, bounds, last=last, values=True, read=level)
        return None if row is None else self._decode_item(*row)

    def _decode_item(self, key: bytes, row: bytes) -> tuple[Key, V]:
        return read_key(key), value_of_row(self._codec, row)

    async def pop_first(self) -> tuple[Key, V] | None:
        """Removes the first entry and returns its key and value, or None if the map is empty. A call that is
        cancelled, or fails without an outcome, may have removed the entry. With several partitions, an
        earlier entry may be added meanwhile."""
        row = await pop_end(self._port, self._ref, last=False)
        return None if row is None else self._on_popped(row)

    async def pop_last(self) -> tuple[Key, V] | None:
        """Removes the last entry and returns it; see :meth:`pop_first`."""
        row = await pop_end(self._port, self._ref, last=True)
        return None if row is None else self._on_popped(row)

    def _on_popped(self, row: tuple[bytes, bytes]) -> tuple[Key, V]:
        self._session_entries.drop(row[0], ENTRY_HEADER.unpack_from(row[1])[0])
        return self._decode_item(*row)

    async def append(
        self, prefix: str | bytes, value: V, *, ttl: Duration | None = None, session: bool = False
    ) -> Key:
        """Adds an entry with a new key, and returns the key: ``prefix`` and a number of 16 digits, as in
        ``job-0000000000000042``. Numbers only grow and are never used again, so the entries of a prefix are
        in the order of their calls. Some numbers may be skipped.

        ``ttl`` and ``session`` are as in :meth:`put`. If the call is cancelled, an entry of the session is
        removed again. With several partitions, calls that overlap may become
        visible in another order."""
        lifetime_args = [*encode_lifetime(ttl, session)]
        key = await append(
            self._port, self._ref, prefix, lifetime_args, self._codec.encode(value), deferred=session
        )
        if session:
            # Revision 0 is enough: the key is new, so every other write to it comes later.
            self._keep_lease(key, 0)
        return decode_key(key)

    def range(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[tuple[Key, V]]:
        """Iterates over keys and values from ``start`` to before ``end``, in order, with ``async for``. A
        bound of None leaves that side open. ``limit`` is the most entries to return. ``reverse`` begins with
        the last one.

        Entries are read in pages of up to 1,000 entries and 256 KiB, each atomically; :meth:`pages` shows
        them with their positions. An entry that exists throughout comes exactly once. Raises Deleted if the
        map is deleted meanwhile."""
        return Items(self._iter_pages(self._decode_item, Bounds.between(start, end), limit, reverse, read))

    def prefix(
        self,
        prefix: str | bytes,
        *,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[tuple[Key, V]]:
        """Iterates over the entries whose keys begin with ``prefix`` and are of its type, like
        :meth:`range`."""
        return Items(self._iter_pages(self._decode_item, Bounds.with_prefix(prefix), limit, reverse, read))

    def pages(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[Page[tuple[Key, V]]]:
        """Iterates over the pages of a range, or of a prefix. Each page has the ``items`` and the
        ``position`` at which it shows the map: all changes of every partition up to there, and no later one.
        An empty range has one page."""
        bounds = Bounds.from_options(start, end, prefix)
        return self._iter_pages(self._decode_item, bounds, limit, reverse, read)

    def items(self, *, read: ReadLevel | None = None) -> AsyncIterator[tuple[Key, V]]:
        """Iterates over all keys and values in order; see :meth:`range`."""
        return self.range(read=read)

    def keys(self, *, read: ReadLevel | None = None) -> AsyncIterator[Key]:
        """Iterates over the keys in order; see :meth:`range`."""
        return Items(self._iter_pages(_decode_row_key, Bounds(), None, False, read, values=False))

    def values(self, *, read: ReadLevel | None = None) -> AsyncIterator[V]:
        """Iterates over the values in the order of their keys; see :meth:`range`."""
        return Items(
            self._iter_pages(lambda _, row: value_of_row(self._codec, row), Bounds(), None, False, read)
        )

    async def count(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        read: ReadLevel | None = None,
    ) -> int:
        """Returns the number of entries of a range, or of a prefix. It reads their keys, in pages like those
        of :meth:`range`; :meth:`size` counts all entries without reading any."""
        bounds = Bounds.from_options(start, end, prefix)
        if (step := self._port.gathering.step) is not None:
            return await count_as_step(self._port, self._ref, bounds, step)
        pages = self._iter_pages(_decode_row_key, bounds, None, False, read, values=False)
        return sum([len(page.items) async for page in pages])

    async def remove_range(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None
    ) -> int:
        """Removes the entries from ``start`` to before ``end``, or those with a prefix. Returns how many it
        removed. Raises ValueError if no argument is given; use :meth:`clear` to remove everything.

        The entries are removed one by one, so other clients may see the range partly removed. An entry that
        is added meanwhile may stay. If the call fails or is cancelled, some entries may have been removed.
        The key space, ``client.kv``, removes a range atomically."""
        refuse_in_transaction(self._port, "it lists and then removes: give a step for each key")
        bounds = Bounds.for_removal(start, end, prefix)
        removed = 0
        async for page in self._iter_pages(_decode_row_key, bounds, None, False, LINEARIZABLE, values=False):
            removed += sum(await run_concurrently([partial(self.remove, key) for key in page.items]))
        return removed

    def _iter_pages(
        self,
        decode_row: Callable[[bytes, bytes], T],
        bounds: Bounds,
        limit: int | None,
        reverse: bool,
        read: ReadLevel | None,
        *,
        values: bool = True,
    ) -> Ranges[T]:
        return Ranges(
            self._port,
            self._ref,
            decode_row,
            bounds,
            values=values,
            limit=limit,
            reverse=reverse,
            read=read or self._read,
        )


publish(SortedMap)
