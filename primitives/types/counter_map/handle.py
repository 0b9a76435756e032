"""The client's handle for counter maps."""

from __future__ import annotations

from collections import Counter as Tally
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.handles.gathering import check_fits_in_step
from quorate.primitives.handles.handle import (
    LINEARIZABLE,
    ClientPort,
    ReadLevel,
    check_int64,
    choose_partitioning,
)
from quorate.primitives.handles.many import (
    BulkWrite,
    PartitionScan,
    call_all_partitions,
    call_key_partitions,
    check_collection,
    clear_partitions,
    query_all,
)
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.moments import ManyQuery, read_many
from quorate.primitives.handles.watch import EventShape
from quorate.primitives.handles.watching import KeyedHandle
from quorate.primitives.public import publish
from quorate.primitives.replicated.entries import HEADER
from quorate.primitives.types.counter_map.handle_ranking import Ranking
from quorate.primitives.types.counter_map.machine import MANY_MAX, NUMBER, CounterMapMachine, Op, QueryOp
from quorate.primitives.wire.codec import Key, encode_key, read_key, read_value
from quorate.primitives.wire.pages import count_fitting_keys
from quorate.primitives.wire.records import U32

_GET_MANY = ManyQuery(QueryOp.GET_MANY, lambda value: NUMBER.pack(read_value(value)), has_revisions=False)


def _decode_row(key: bytes, row: bytes) -> tuple[Any, int]:
    return read_value(row[HEADER.size :]), int(HEADER.unpack_from(row)[0])


class CounterMap(KeyedHandle):
    """A signed 64-bit integer for each key, shared by all clients. It also serves as a multiset.

    Keys are str, bytes or int, like those of a map. A key without an entry counts as 0. Numbers may be
    negative, and a number that becomes 0 stays until :meth:`remove` or :meth:`remove_zeros`.

    As a multiset, a key is an element and its number says how often it is there. :meth:`add_many` adds
    elements, :meth:`discard` removes copies of an element but never goes below 0, :meth:`total` counts all of
    them, and :meth:`most_common` lists the most frequent ones.

    A counter map has 16 partitions by default. When you create it, ``partitions`` sets another count (1 to
    1,024), and ``pinned`` gives it a single partition. The hash of a key selects its partition. Calls about
    one key are linearizable. A call about several keys is at best atomic within each partition.

    Watches report ``put`` with the new number, ``removed`` and ``cleared``.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. Numbers must be ints of 64 bits;
    anything else raises TypeError. ``read`` sets the consistency level of a read; the default is the
    handle's.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            views = client.counter_map("documented views")
            await views.clear()
            assert await views.increment("home") == 1
            assert await views.add("about", 5) == 5
            await views.add_many(["home", "home", "help"])
            assert await views.get("home") == 3
            assert [page async for page in views.most_common(2)] == [("about", 5), ("home", 3)]
            assert await views.discard("about", 9) == 5
            assert await views.total() == 4

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = CounterMapMachine.TYPE
    NAME = CounterMapMachine.NAME
    EVENTS = EventShape(value=read_value, key=read_key, page=QueryOp.PAGE, row=_decode_row)

    __slots__ = ()

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        partitions: int | None = None,
        pinned: bool = False,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        partition_count, config = choose_partitioning(partitions, pinned, self.PARTITIONS)
        super().__init__(port, namespace, name, partitions=partition_count, config=config, read=read)

    @single_request(READ)
    async def get(self, key: Key, *, read: ReadLevel | None = None) -> int:
        """Returns the number of ``key``; 0 if it has no entry."""
        return await self._read_number(key, read) or 0

    @single_request(READ)
    async def contains(self, key: Key, *, read: ReadLevel | None = None) -> bool:
        """Returns whether ``key`` has an entry, whose number may be 0."""
        return await self._read_number(key, read) is not None

    async def _read_number(self, key: Key, read: ReadLevel | None) -> int | None:
        encoded_key = encode_key(key)
        answer = await self._port.query(
            self._ref, QueryOp.GET, [encoded_key], key=encoded_key, read=read or self._read
        )
        return None if answer is None or answer.code != Code.OK else int(NUMBER.unpack(answer.result)[0])

    async def get_many(self, keys: Iterable[Key], *, read: ReadLevel | None = None) -> dict[Key, int]:
        """Returns the numbers of those ``keys`` that have entries. A linearizable read shows all keys at one
        moment, as :meth:`Map.get_many` does."""
        unique_keys = list(dict.fromkeys(check_collection(keys, "get_many", "keys")))
        encoded_keys = [encode_key(name) for name in unique_keys]
        numbers = await read_many(self, _GET_MANY, encoded_keys, read or self._read)
        return {
            name: int(NUMBER.unpack(number)[0])
            for name, number in zip(unique_keys, numbers, strict=True)
            if number is not None
        }

    @single_request(WRITE)
    async def set(self, key: Key, n: int) -> int:
        """Sets the number of ``key`` and returns the revision of the change."""
        encoded_key = encode_key(key)
        args = [encoded_key, check_int64(n, "n")]
        return (await self._port.command(self._ref, Op.SET, args, key=encoded_key)).revision

    @single_request(WRITE)
    async def add(self, key: Key, n: int) -> int:
        """Adds ``n``, which may be negative, to the number of ``key`` and returns the sum. Raises
        OverflowRefused if it would not fit into 64 bits; the number is then unchanged."""
        encoded_key = encode_key(key)
        answer = await self._port.command(
            self._ref, Op.ADD, [encoded_key, check_int64(n, "n")], key=encoded_key
        )
        return int(NUMBER.unpack(answer.result)[0])

    @single_request(WRITE)
    async def increment(self, key: Key) -> int:
        """Adds 1; see :meth:`add`."""
        return await self.add(key, 1)

    @single_request(WRITE)
    async def decrement(self, key: Key) -> int:
        """Subtracts 1; see :meth:`add`. The number may become negative, unlike with :meth:`discard`."""
        return await self.add(key, -1)

    @single_request(WRITE)
    async def get_and_add(self, key: Key, n: int) -> int:
        """Adds ``n`` and returns the previous number; see :meth:`add`."""
        return await self.add(key, n) - n

    async def compare_and_set(self, key: Key, old: int, new: int) -> bool:
        """Sets the number of ``key`` to ``new`` if it is ``old``. Returns whether it did. A missing entry
        counts as 0."""
        encoded_key = encode_key(key)
        args = [encoded_key, check_int64(old, "old"), check_int64(new, "new")]
        return (
            await self._port.command(self._ref, Op.COMPARE_AND_SET, args, key=encoded_key)
        ).code == Code.OK

    async def add_many(self, counts: Mapping[Any, int] | Iterable[Key]) -> None:
        """Adds a number to each key of a mapping, or 1 for each element of another iterable, like
        ``collections.Counter.update``.

        The call is split into commands. Each command atomically changes up to 150 keys of one partition.
        Raises OverflowRefused like :meth:`add`. If the call fails, some commands may have taken effect."""
        if not isinstance(counts, Mapping):
            counts = Tally(check_collection(counts, "add_many", "keys"))
        encoded_keys = [encode_key(key) for key in counts]
        numbers = [check_int64(n, f"the number of {key!r}") for key, n in counts.items()]

        async def send(partition: int, positions: list[int]) -> None:
            start = 0
            while start < len(positions):
                page = positions[start : start + MANY_MAX]
                page = page[: count_fitting_keys(encoded_keys[index] for index in page)]
                check_fits_in_step(self._port, len(page), len(positions))
                args = [part for index in page for part in (encoded_keys[index], numbers[index])]
                await bulk.send(self._port.command(self._ref, Op.ADD_MANY, args, partition=partition))
                start += len(page)

        with BulkWrite(self._port) as bulk:
            await call_key_partitions(self._port, self._ref, encoded_keys, send, create=True)

    @single_request(WRITE)
    async def discard(self, key: Key, n: int = 1) -> int:
        """Subtracts up to ``n`` from the number of ``key``, but does not take it below 0. ``n`` must be at
        least 1. Removes the entry when its number becomes 0. Returns how much it subtracted: 0 if the number
        was not above 0."""
        if check_int64(n, "n") < 1:
            raise ValueError(f"n is from 1, not {n}")
        encoded_key = encode_key(key)
        answer = await self._port.command(self._ref, Op.DISCARD, [encoded_key, n], key=encoded_key)
        return int(NUMBER.unpack(answer.result)[0])

    @single_request(WRITE)
    async def remove(self, key: Key) -> int | None:
        """Removes the entry and returns its number, or None if there was no entry."""
        encoded_key = encode_key(key)
        answer = await self._port.command(self._ref, Op.REMOVE, [encoded_key], key=encoded_key)
        return int(NUMBER.unpack(answer.result)[0]) if answer.code == Code.OK else None

    async def remove_zeros(self) -> int:
        """Removes all entries whose number is 0 and returns how many. The duration depends only on the number
        of such entries. Each command removes up to 150 entries of one partition."""

        async def remove_in_partition(partition: int) -> int:
            removed = 0
            while True:
                answer = await bulk.send(
                    self._port.command(self._ref, Op.REMOVE_ZEROS, [], partition=partition)
                )
                count = int(U32.unpack(answer.result)[0])
                removed += count
                if count < MANY_MAX:
                    return removed

        with BulkWrite(self._port) as bulk:
            return sum(await call_all_partitions(self._port, self._ref, remove_in_partition))

    async def size(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of entries. The partitions are counted separately, not atomically."""
        return await self._sum(QueryOp.SIZE, read)

    async def total(self, *, read: ReadLevel | None = None) -> int:
        """Returns the sum of all numbers, which may exceed 64 bits. The partitions are counted separately,
        not atomically."""
        return await self._sum(QueryOp.TOTAL, read)

    async def _sum(self, op: int, read: ReadLevel | None) -> int:
        results = await query_all(self._port, self._ref, op, read or self._read)
        return sum([int.from_bytes(result, "big", signed=True) for result in results])

    async def clear(self) -> None:
        """Removes all entries. The partitions are cleared separately, not atomically."""
        await clear_partitions(self._port, self._ref, Op.CLEAR)

    def items(self, *, read: ReadLevel | None = None) -> AsyncIterator[tuple[Key, int]]:
        """Iterates over keys and numbers with ``async for``, in no particular order. Each page of up to 1,000
        entries of one partition is read atomically. An entry that exists throughout comes exactly once;
        one that is added or removed meanwhile may be missing."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.PAGE,
            lambda key, row: (read_key(key), _decode_row(key, row)[0]),
            values=True,
            read=read or self._read,
        )

    def most_common(
        self, limit: int | None = None, *, read: ReadLevel | None = None
    ) -> AsyncIterator[tuple[Key, int]]:
        """Iterates over keys and numbers with ``async for``, the highest number first, and ends after
        ``limit`` entries (None: all). It reads only the entries that it returns, plus one page of each
        partition.

        An entry that exists throughout comes exactly once, with the number that it had when the iteration
        began. Raises Compacted if the loop is so slow that changes leave the history between two pages."""
        return self._iterate_by_number(limit, read, descending=True)

    def least_common(
        self, limit: int | None = None, *, read: ReadLevel | None = None
    ) -> AsyncIterator[tuple[Key, int]]:
        """Like :meth:`most_common`, with the lowest number first."""
        return self._iterate_by_number(limit, read, descending=False)

    def _iterate_by_number(self, limit: int | None, read: ReadLevel | None, *, descending: bool) -> Ranking:
        if limit is not None and check_int64(limit, "limit") < 0:
            raise ValueError(f"limit is not negative, as {limit} is")
        return Ranking(self._port, self._ref, descending=descending, read=read or self._read, most=limit)


publish(CounterMap)
