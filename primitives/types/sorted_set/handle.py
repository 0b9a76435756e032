"""The client API of sorted sets."""

from __future__ import annotations

from collections.abc import AsyncIterator

from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ReadLevel
from quorate.primitives.handles.many import BulkWrite
from quorate.primitives.handles.ranges import (
    Bounds,
    Items,
    Page,
    Ranges,
    append,
    count_as_step,
    find_end,
    pop_end,
)
from quorate.primitives.public import publish
from quorate.primitives.types.set.handle import Set
from quorate.primitives.types.sorted_set.machine import SortedSetMachine
from quorate.primitives.wire.codec import Key, decode_key, read_key
from quorate.primitives.wire.durations import Duration, to_ttl_ms


def _decode_element(key: bytes, row: bytes) -> Key:
    element: Key = read_key(key)
    return element


class SortedSet(Set):
    """A set whose elements are sorted. Ints come first, then bytes, then strs. Strs are sorted by code point.
    A sorted set has all methods of :class:`Set`. It can also find an element's neighbours, a range of
    elements, and the first and last elements.

    Like a sorted map, it has one partition by default, so that each call sees and changes one consistent
    state. With ``partitions`` (1 to 1,024), given when the set is created, elements are spread over many
    groups; see :class:`~quorate.SortedMap`.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            ports = client.sorted_set("documented ports")
            await ports.clear()
            await ports.add_all([7402, 7400, 7401])
            assert await ports.first() == 7400
            assert await ports.higher(7400) == 7401
            assert [port async for port in ports.range(reverse=True, limit=2)] == [7402, 7401]
            assert await ports.pop_last() == 7402

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = SortedSetMachine.TYPE
    NAME = SortedSetMachine.NAME
    PARTITIONS = 0

    __slots__ = ()

    async def first(self, *, read: ReadLevel | None = None) -> Key | None:
        """Returns the first element, or None if the set is empty."""
        return await self._find_end_element(Bounds(), False, read)

    async def last(self, *, read: ReadLevel | None = None) -> Key | None:
        """Returns the last element, or None if the set is empty."""
        return await self._find_end_element(Bounds(), True, read)

    async def floor(self, element: Key, *, read: ReadLevel | None = None) -> Key | None:
        """Returns the greatest element that is at most ``element``, or None if there is none."""
        return await self._find_end_element(Bounds.beside(element, below=True, inclusive=True), True, read)

    async def ceiling(self, element: Key, *, read: ReadLevel | None = None) -> Key | None:
        """Returns the smallest element that is at least ``element``, or None if there is none."""
        return await self._find_end_element(Bounds.beside(element, below=False, inclusive=True), False, read)

    async def lower(self, element: Key, *, read: ReadLevel | None = None) -> Key | None:
        """Returns the last element before ``element``, or None."""
        return await self._find_end_element(Bounds.beside(element, below=True, inclusive=False), True, read)

    async def higher(self, element: Key, *, read: ReadLevel | None = None) -> Key | None:
        """Returns the first element after ``element``, or None."""
        return await self._find_end_element(Bounds.beside(element, below=False, inclusive=False), False, read)

    async def _find_end_element(self, bounds: Bounds, last: bool, read: ReadLevel | None) -> Key | None:
        level = read or self._read
        row = await find_end(self._port, self._ref, bounds, last=last, values=False, read=level)
        return None if row is None else _decode_element(*row)

    async def pop_first(self) -> Key | None:
        """Removes the first element and returns it, or None if the set is empty. A call that is cancelled, or
        fails without an outcome, may have removed the element. With several partitions, the call is not
        atomic: another client may add a smaller element while it runs."""
        row = await pop_end(self._port, self._ref, last=False)
        return None if row is None else _decode_element(*row)

    async def pop_last(self) -> Key | None:
        """Removes the last element and returns it; see :meth:`pop_first`."""
        row = await pop_end(self._port, self._ref, last=True)
        return None if row is None else _decode_element(*row)

    async def append(self, prefix: str | bytes, *, ttl: Duration | None = None) -> Key:
        """Adds a new element and returns it. The element is ``prefix`` followed by a 16-digit number. Numbers
        only grow and are never reused; see :meth:`SortedMap.append`."""
        key = await append(self._port, self._ref, prefix, [to_ttl_ms(ttl)])
        return decode_key(key)

    def range(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[Key]:
        """Iterates over the elements from ``start`` to before ``end``, in order, with ``async for``. A bound
        of None leaves that side open. ``limit`` is the maximum number of elements to return. ``reverse``
        iterates from the last element backwards.

        Elements are read in pages of up to 1,000, and each page is read atomically. :meth:`pages` yields the
        pages with their positions. An element that exists during the whole iteration is yielded exactly once.
        Raises Deleted if the set is deleted meanwhile."""
        return Items(self._iter_pages(Bounds.between(start, end), limit, reverse, read))

    def prefix(
        self,
        prefix: str | bytes,
        *,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[Key]:
        """Iterates like :meth:`range` over the elements that begin with ``prefix``. Only elements of the same
        type as ``prefix``, str or bytes, match."""
        return Items(self._iter_pages(Bounds.with_prefix(prefix), limit, reverse, read))

    def pages(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[Page[Key]]:
        """Iterates over the pages of a range, or of a prefix. Each page has ``items`` and a ``position``. The
        page reflects all changes of every partition up to that position, and no later change. An empty range
        has one page."""
        return self._iter_pages(Bounds.from_options(start, end, prefix), limit, reverse, read)

    def elements(self, *, read: ReadLevel | None = None) -> AsyncIterator[Key]:
        """Iterates over all elements in order; see :meth:`range`."""
        return self.range(read=read)

    async def count(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        read: ReadLevel | None = None,
    ) -> int:
        """Returns the number of elements in a range, or with a prefix. The call reads all those elements, in
        pages as :meth:`range` does. To count all elements without reading them, use :meth:`size`."""
        if (step := self._port.gathering.step) is not None:
            return await count_as_step(self._port, self._ref, Bounds.from_options(start, end, prefix), step)
        pages = self.pages(start, end, prefix=prefix, read=read)
        return sum([len(page.items) async for page in pages])

    async def remove_range(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None
    ) -> int:
        """Removes the elements from ``start`` to before ``end``, or those with a prefix. Returns how many it
        removed. Raises ValueError if no argument is given; use :meth:`clear` to remove everything.

        Up to 200 elements of a partition disappear atomically, and a larger range is removed in batches. An
        element that is added meanwhile may stay. If the call fails or is cancelled, some elements may have
        been removed."""
        refuse_in_transaction(self._port, "it lists and then removes: use discard_all()")
        bounds = Bounds.for_removal(start, end, prefix)
        removed = 0
        with BulkWrite(self._port) as bulk:
            async for page in self._iter_pages(bounds, None, False, LINEARIZABLE):
                removed += await bulk.send(self.discard_all(page.items))
        return removed

    def _iter_pages(
        self, bounds: Bounds, limit: int | None, reverse: bool, read: ReadLevel | None
    ) -> Ranges[Key]:
        return Ranges(
            self._port,
            self._ref,
            _decode_element,
            bounds,
            values=False,
            limit=limit,
            reverse=reverse,
            read=read or self._read,
        )


publish(SortedSet)
