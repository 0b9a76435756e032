"""The client API of sorted maps."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import TypeVar

from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ReadLevel, run_concurrently
from quorate.primitives.handles.many import BulkWrite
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
    """A map whose entries are sorted by key. Int keys come first, then bytes, then strs. Strs are sorted by
    code point. A sorted map has all methods of :class:`Map`. It can also find a key's neighbours, a range of
    keys, and the first and last entries.

    A sorted map has one partition by default, so that each call sees and changes one consistent state:
    :meth:`first`, :meth:`pop_first` and :meth:`append` are atomic, and cost the same for ten entries and for
    a million. In return, one Raft group carries the whole load. With ``partitions`` (1 to 1,024), given when
    the map is created, keys are spread over many groups by their hash. Calls about one key then scale as in a
    map, but a call that depends on the order of keys asks each partition separately, and is not atomic.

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
        """Returns the entry with the greatest key that is at most ``key``, or None if there is none."""
        return await self._find_end_entry(Bounds.beside(key, below=True, inclusive=True), True, read)

    async def ceiling(self, key: Key, *, read: ReadLevel | None = None) -> tuple[Key, V] | None:
        """Returns the entry with the smallest key that is at least ``key``, or None if there is none."""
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
        cancelled, or fails without an outcome, may have removed the entry. With several partitions, the call
        is not atomic: another client may add a smaller key while it runs."""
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
        """Adds an entry with a new key, and returns the key. The key is ``prefix`` followed by a 16-digit
        number, as in ``job-0000000000000042``. Numbers only grow and are never reused, so the entries with
        one prefix are sorted in the order in which they were appended. Some numbers may be skipped.

        ``ttl`` and ``session`` are as in :meth:`put`. If the call is cancelled, an entry that it created with
        ``session`` is removed again. With several partitions, the entries of concurrent calls may become
        visible in a different order than their numbers."""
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
        bound of None leaves that side open. ``limit`` is the maximum number of entries to return. ``reverse``
        iterates from the last entry backwards.

        Entries are read in pages of up to 1,000 entries and 256 KiB, and each page is read atomically.
        :meth:`pages` yields the pages with their positions. An entry that exists during the whole iteration
        is yielded exactly once. Raises Deleted if the map is deleted meanwhile."""
        return Items(self._iter_pages(self._decode_item, Bounds.between(start, end), limit, reverse, read))

    def prefix(
        self,
        prefix: str | bytes,
        *,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[tuple[Key, V]]:
        """Iterates like :meth:`range` over the entries whose keys begin with ``prefix``. Only keys of the
        same type as ``prefix``, str or bytes, match."""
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
        """Iterates over the pages of a range, or of a prefix. Each page has ``items`` and a ``position``. The
        page reflects all changes of every partition up to that position, and no later change. An empty range
        has one page."""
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
        """Returns the number of entries in a range, or with a prefix. The call reads all their keys, in pages
        as :meth:`range` does. To count all entries without reading them, use :meth:`size`."""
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
        pages = self._iter_pages(_decode_row_key, bounds, None, False, LINEARIZABLE, values=False)

        async def remove(key: Key) -> bool:
            return await bulk.send(self.remove(key))

        with BulkWrite(self._port) as bulk:
            async for page in pages:
                removed += sum(await run_concurrently([partial(remove, key) for key in page.items]))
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
