"""Reads a counter map's entries in the order of their numbers.

An entry moves in that order when its number changes, so it could be on two pages or on none. The ranking
therefore shows each partition as it was at its first page. The partition's history tells which entries have
changed since, and what their numbers were.
"""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import AsyncIterator
from typing import Final

from quorate.primitives.handles.handle import ClientPort, ReadLevel
from quorate.primitives.handles.items import TurnLock
from quorate.primitives.handles.many import QuerySource
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.counter_map.machine import QueryOp
from quorate.primitives.wire.codec import Key, read_key, read_value
from quorate.primitives.wire.limits import INT_MIN, PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U64, Answer


def _decode_ranks(answer: Answer | None) -> tuple[list[bytes], bool]:
    """Returns the ranks on a page, and whether more follow. A rank is an entry's number and then its key."""
    rows, has_more = ([], False) if answer is None else decode_page(answer.result)
    return [rank for rank, _ in rows], has_more


class _Partition:
    """The ranks of one partition that have been read, but not returned yet."""

    __slots__ = ("_first_ranks", "_number", "_revision", "has_more", "ranks")

    def __init__(self, number: int, first_page: Answer | None) -> None:
        ranks, self.has_more = _decode_ranks(first_page)
        self.ranks: Final = deque(ranks)
        self._number: Final = number
        self._revision = 0 if first_page is None else first_page.revision
        """The revision of the last page."""
        self._first_ranks: Final[dict[bytes, bytes | None]] = {}
        """Maps each key that has changed since the first page to its rank then, or to None if it had none."""

    async def read_on(self, source: QuerySource, rows_max: int, descending: bool) -> None:
        """Adds at least one rank, unless the partition has no more."""
        after, ranks, has_more = self.ranks[-1], list[bytes](), True
        while has_more and not ranks:
            answer = await source.query(QueryOp.RANKS, [after, rows_max, descending], self._number)
            if answer is not None:
                await self._note_changes(source, answer.revision)
            page, has_more = _decode_ranks(answer)
            ranks = [rank for rank in page if rank[U64.size :] not in self._first_ranks]
            ranks += [
                rank
                for rank in self._first_ranks.values()
                if rank is not None and _is_before(after, rank, descending)
                if not has_more or not _is_before(page[-1], rank, descending)
            ]
            after = page[-1] if has_more else b""
        self.ranks.extend(sorted(ranks, reverse=descending))
        self.has_more = has_more

    async def _note_changes(self, source: QuerySource, revision: int) -> None:
        for event in await source.fetch_changes(self._number, self._revision, revision, previous=True):
            if event.key:
                rank = U64.pack(read_value(event.previous) - INT_MIN) + event.key if event.previous else None
                self._first_ranks.setdefault(event.key, rank)
        self._revision = revision


def _is_before(rank: bytes, other: bytes, descending: bool) -> bool:
    return rank > other if descending else rank < other


class Ranking(AsyncIterator[tuple[Key, int]]):
    """Iterates over the keys and numbers of all partitions, merged by number. ``most`` limits the number of
    entries. The first pages of all partitions are read concurrently. A partition's next page is read when its
    current page runs out."""

    __slots__ = ("_descending", "_heads", "_page_lock", "_partitions", "_remaining", "_source")

    def __init__(
        self, port: ClientPort, ref: Reference, *, descending: bool, read: ReadLevel, most: int | None
    ) -> None:
        self._source: Final = QuerySource(port, ref, read)
        self._descending: Final = descending
        self._partitions: list[_Partition] | None = None
        """None before the first pages are read."""
        self._heads: Final[list[tuple[bytes, int]]] = []
        """A sorted list of (next rank, partition), for each partition that has ranks left."""
        self._remaining = most
        self._page_lock: Final = TurnLock()

    async def __anext__(self) -> tuple[Key, int]:
        while (ranks := self._peek()) is None:
            async with self._page_lock:
                if self._peek() is None:  # Another task may have read the page meanwhile.
                    await self._fetch_page()
        _, partition = self._heads.pop(-1 if self._descending else 0)
        rank = ranks.popleft()
        if ranks:
            insort(self._heads, (ranks[0], partition))
        if self._remaining is not None:
            self._remaining -= 1
        return read_key(rank[U64.size :]), int(U64.unpack_from(rank)[0]) + INT_MIN

    def _peek(self) -> deque[bytes] | None:
        """Returns the buffered ranks of the partition that has the next entry. Returns None if a page must be
        read first."""
        if self._remaining == 0:
            raise StopAsyncIteration
        if self._partitions is None:
            return None
        if not self._heads:
            raise StopAsyncIteration
        partition = self._partitions[self._heads[-1 if self._descending else 0][1]]
        is_running_out = len(partition.ranks) == 1 and partition.has_more and self._remaining != 1
        return None if is_running_out else partition.ranks

    async def _fetch_page(self) -> None:
        """Reads the first page of every partition, or the next page of the partition whose ranks are running
        out. A failed call can be repeated."""
        rows_max = PAGE_ROWS_MAX if self._remaining is None else min(PAGE_ROWS_MAX, self._remaining)
        if self._partitions is None:
            answers = await self._source.query_all(QueryOp.RANKS, [b"", rows_max, self._descending])
            self._partitions = [_Partition(at, answer) for at, answer in enumerate(answers)]
            self._heads.extend(
                sorted((one.ranks[0], at) for at, one in enumerate(self._partitions) if one.ranks)
            )
        else:
            partition = self._partitions[self._heads[-1 if self._descending else 0][1]]
            await partition.read_on(self._source, rows_max, self._descending)
