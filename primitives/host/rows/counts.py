"""Remembers how many rows each block of a table has, so that counting a range does not scan all of it.

A *block* is a range of keys. Counting divides the rows that it scans into blocks, and each later write
adjusts the count of its block. A count then scans only the two ends of its range, and the blocks whose count
is unknown. Nothing is stored, so replicas know different blocks. Only a client's query may use them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Final

from quorate.primitives.replicated.machine import TableView

BLOCK_ROWS: Final = 64
"""The number of rows in a new block."""
_SEEK_ROWS: Final = 8
"""The cost of starting a scan, in rows. It bounds the work on blocks that have become empty."""
_BLOCK_BYTES: Final = 60
"""The approximate memory of a block, without the bytes of its first key."""
_UNKNOWN: Final = -1


class BlockCounts:
    """The number of rows in each block of one table, including its unflushed writes."""

    __slots__ = ("_counts", "_starts", "size")

    def __init__(self) -> None:
        self._starts: Final[list[bytes]] = [b""]
        """The key at which each block starts, in order. A block ends where the next one starts."""
        self._counts: Final[list[int]] = [_UNKNOWN]
        self.size = 0
        """The approximate memory of the blocks, in bytes. It is 0 while the table is a single block."""

    def adjust(self, key: bytes, change: int) -> None:
        """Records that the row ``key`` was added (``change`` is 1) or removed (-1)."""
        index = bisect_right(self._starts, key) - 1
        if self._counts[index] != _UNKNOWN:
            self._set_count(index, self._counts[index] + change)

    def invalidate(self, key: bytes) -> None:
        """Records that the row ``key`` may have been added or removed."""
        self._counts[bisect_right(self._starts, key) - 1] = _UNKNOWN

    def count(self, table: TableView, start: bytes, end: bytes | None, scanned_max: int) -> tuple[int, bytes]:
        """Counts the rows of ``table`` in a range; see ``TableView.count``."""
        starts, counts = self._starts, self._counts
        total, position, rows_left = 0, start, scanned_max
        index = bisect_right(starts, position) - 1
        while end is None or position < end:
            block_end = starts[index + 1] if index + 1 < len(starts) else None
            reaches_block_end = end is None or (block_end is not None and block_end <= end)
            stop = block_end if reaches_block_end else end
            is_whole = reaches_block_end and position == starts[index]
            if is_whole and counts[index] != _UNKNOWN:
                total += counts[index]
                index += 1
            elif rows_left <= 0 and position != start:
                return total, position
            else:
                rows = table.scan(position, stop)
                scanned, next_key = self._scan(rows, position, stop, max(1, rows_left), is_whole)
                total += scanned
                if next_key:
                    return total, next_key
                rows_left -= max(scanned, _SEEK_ROWS)
                if stop is not None:
                    index = bisect_right(starts, stop) - 1
            if stop is None:
                break
            position = stop
        return total, b""

    def _scan(
        self,
        rows: Iterator[tuple[bytes, bytes]],
        start: bytes,
        end: bytes | None,
        rows_max: int,
        is_whole: bool,
    ) -> tuple[int, bytes]:
        """Counts up to ``rows_max`` of ``rows``, which are the rows from ``start`` to before ``end``, and
        divides them into blocks. The range must lie within one block; ``is_whole`` means that it is all of
        that block. Returns the count, and the first key that was not counted or ``b""``."""
        total = in_block = 0
        for key, _ in rows:
            if in_block == BLOCK_ROWS:
                self._record(start, key, in_block)
                start, in_block = key, 0
            if total == rows_max:
                return total, key
            total += 1
            in_block += 1
        # A short part of a block is cheap to scan again. Recording it would let every new bound add a block.
        if is_whole or total > BLOCK_ROWS:
            self._record(start, end, in_block)
        return total, b""

    def _record(self, start: bytes, end: bytes | None, count: int) -> None:
        """Makes a block of a range that has ``count`` rows, and lies within one block."""
        index = self._split_at(start)
        if end is not None:
            self._split_at(end)
        self._set_count(index, count)

    def _split_at(self, key: bytes) -> int:
        """Makes sure that a block starts at ``key``, and returns its index."""
        index = bisect_right(self._starts, key) - 1
        if self._starts[index] == key:
            return index
        self._counts[index] = _UNKNOWN
        self._starts.insert(index + 1, key)
        self._counts.insert(index + 1, _UNKNOWN)
        self.size += _BLOCK_BYTES + len(key)
        return index + 1

    def _set_count(self, index: int, count: int) -> None:
        if count or not index:
            self._counts[index] = count
            return
        # An empty block joins the one before it. Otherwise they would pile up in a queue-like table.
        self.size -= _BLOCK_BYTES + len(self._starts[index])
        del self._starts[index]
        del self._counts[index]
