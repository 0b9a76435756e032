"""Reads the first entries of a range, sorted by version, revision or value.

The cluster lists entries only by key, so the client has to see the whole range. The client keeps only the
entries that sort first so far, so its memory is proportional to the answer:

- To sort by version or revision, the client first reads no values. It then reads only the values of the
  selected entries.
- To sort by value, the client must keep values, even if the answer omits them. If the values exceed a budget,
  the client takes the first entries that fit, and reads the range again for the rest.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from heapq import heappop, heappush
from typing import Any, Final, NamedTuple

import anyio.lowlevel

from quorate.primitives.types.etcd.handle_reading import (
    ENTRY_BYTES,
    PAGE_ENTRIES,
    EntriesCallback,
    RangeReader,
)
from quorate.primitives.types.etcd.wire import (
    EtcdEntry,
    EtcdFlag,
    EtcdPage,
    EtcdRange,
    EtcdTarget,
    EtcdTransaction,
)

VALUE_BYTES_MAX: Final = 64 << 20
"""The memory budget for the values that one pass over the range keeps. Once the answer's values exceed this
size, their size becomes the budget."""
SINGLE_READS_MAX: Final = 64
"""The maximum number of entries whose values are read one by one. For more entries, it is faster to read the
range again."""

Read = Callable[[EtcdRange], Awaitable[EtcdPage]]
Scan = Callable[[EtcdRange, EntriesCallback], Awaitable[object]]
_Rank = tuple[Any, int, EtcdEntry]
"""The position of an entry in the sorted order, as a tuple: the sort key, a number that breaks ties by key
order, and the entry. An entry that comes earlier in the answer has a greater rank."""


class SortedRange(NamedTuple):
    """A range request that the client must sort itself, because the cluster's answer would omit entries or
    values that the sorting needs. It can be a step of a transaction."""

    asked: EtcdRange
    """The entries to choose from."""
    target: int
    """The field to sort by: an :class:`EtcdTarget` other than LEASE."""
    is_descending: bool
    limit: int
    """The maximum number of entries in the answer, or 0 for no limit."""
    has_values: bool


def strip_sorting(transaction: EtcdTransaction) -> EtcdTransaction:
    """Returns the transaction to send to the cluster, with a plain range in place of each sorted one."""
    checks, then, otherwise = transaction
    return EtcdTransaction(
        checks, tuple(map(_strip_step_sorting, then)), tuple(map(_strip_step_sorting, otherwise))
    )


def _strip_step_sorting(step: Any) -> Any:
    if isinstance(step, SortedRange):
        return step.asked
    return strip_sorting(step) if isinstance(step, EtcdTransaction) else step


class _Reversed(bytes):
    """A value that sorts in the opposite order."""

    __slots__ = ()
    __lt__, __le__, __gt__, __ge__ = bytes.__gt__, bytes.__ge__, bytes.__lt__, bytes.__le__


class _TopEntries:
    """Collects the entries that sort first during one pass over a range, within limits on their count and
    size."""

    def __init__(
        self,
        sorted_range: SortedRange,
        reading: RangeReader,
        after_rank: _Rank | None,
        count_max: int,
        bytes_max: int,
    ) -> None:
        """``after_rank`` is the rank of the last entry that earlier passes selected. A ``count_max`` of 0
        means no limit."""
        self._sorted_range: Final = sorted_range
        self._reading: Final = reading
        self._after_rank: Final = after_rank
        self._count_max: Final = count_max
        self._bytes_max: Final = bytes_max
        self._heap: Final[list[_Rank]] = []
        self._seen = self._key_bytes = self._value_bytes = 0
        self.best_dropped_rank: _Rank | None = None
        """The rank of the best entry that did not fit. Entries that rank below it must be dropped too, or the
        result would have a gap."""

    def _sort_key(self, entry: EtcdEntry) -> Any:
        target, is_descending = self._sorted_range.target, self._sorted_range.is_descending
        if target == EtcdTarget.VALUE:
            return entry.value if is_descending else _Reversed(entry.value)
        if target == EtcdTarget.VERSION:
            number = entry.version
        else:
            number = entry.mod_revision if target == EtcdTarget.MOD else entry.create_revision
        return number if is_descending else -number

    def take(self, entries: Sequence[EtcdEntry]) -> None:
        """Adds the next entries of the range, and drops the worst entries beyond the limits. Raises TooLarge
        if the keys alone exceed the read's memory limit."""
        heap = self._heap
        for entry in entries:
            self._seen += 1
            # Drop the entry's value: the sort key holds it, or the order does not need it.
            rank = self._sort_key(entry), -self._seen, entry._replace(value=b"") if entry.value else entry
            if (self._after_rank and rank >= self._after_rank) or (
                self.best_dropped_rank and rank < self.best_dropped_rank
            ):
                continue
            heappush(heap, rank)
            self._adjust_sizes(rank, 1)
            while 0 < self._count_max < len(heap) or (self._value_bytes > self._bytes_max and len(heap) > 1):
                self.best_dropped_rank = heappop(heap)
                self._adjust_sizes(self.best_dropped_rank, -1)
        self._reading.check_room(self._key_bytes)

    def _adjust_sizes(self, rank: _Rank, sign: int) -> None:
        self._key_bytes += sign * (len(rank[2].key) + ENTRY_BYTES)
        if self._sorted_range.target == EtcdTarget.VALUE:
            self._value_bytes += sign * len(rank[0])

    async def pop_all_in_order(self) -> tuple[list[EtcdEntry], _Rank | None]:
        """Empties the heap. Returns its entries, best first, and the rank of the last entry."""
        heap, entries = self._heap, []
        last_rank = heap[0] if heap else None
        has_values = self._sorted_range.has_values and self._sorted_range.target == EtcdTarget.VALUE
        while heap:
            order, _, entry = heappop(heap)
            entries.append(entry._replace(value=bytes(order)) if has_values else entry)
            if len(entries) % PAGE_ENTRIES == 0:
                await anyio.lowlevel.checkpoint()
        return entries[::-1], last_rank


async def read_sorted(sorted_range: SortedRange, reading: RangeReader, read: Read, scan: Scan) -> EtcdPage:
    """Reads a sorted range, and returns its entries in the requested order. Every call of ``read`` and
    ``scan`` must see the same state of the key space."""
    request, limit = sorted_range.asked, sorted_range.limit
    is_by_value = sorted_range.target == EtcdTarget.VALUE
    scan_request = request._replace(flags=0 if is_by_value else EtcdFlag.KEYS_ONLY)
    entries: list[EtcdEntry] = []
    last_rank, value_bytes = None, 0
    while True:
        best = _TopEntries(
            sorted_range,
            reading,
            last_rank,
            limit and limit - len(entries),
            max(VALUE_BYTES_MAX, value_bytes),
        )
        await scan(scan_request, best.take)
        selected, last_rank = await best.pop_all_in_order()
        reading.charge_entries(selected)
        entries += selected
        value_bytes += sum([len(entry.value) for entry in selected])
        if best.best_dropped_rank is None or len(entries) == limit:
            break
    if sorted_range.has_values and not is_by_value:
        await _add_values(entries, request, reading, scan)
    total = (
        await read(EtcdRange(request.key, request.range_end, request.revision, 0, EtcdFlag.COUNT_ONLY))
    ).total
    return EtcdPage(tuple(entries), total, True, b"" if best.best_dropped_rank is None else entries[-1].key)


async def _add_values(entries: list[EtcdEntry], request: EtcdRange, reading: RangeReader, scan: Scan) -> None:
    index_by_key = {entry.key: index for index, entry in enumerate(entries)}

    def take(scanned_entries: Sequence[EtcdEntry]) -> None:
        for entry in scanned_entries:
            if entry.key in index_by_key:
                reading.charge_bytes(len(entry.value))
                entries[index_by_key[entry.key]] = entry

    if len(index_by_key) > SINGLE_READS_MAX:
        await scan(request._replace(key=min(index_by_key), range_end=max(index_by_key) + b"\x00"), take)
        return
    for key in index_by_key:
        await scan(EtcdRange(key, revision=request.revision), take)
