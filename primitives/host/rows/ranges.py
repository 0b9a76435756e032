"""Reads the rows of many key ranges, such as one range for each slot, in bounded steps."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.host.rows.layout import prefix_end
from quorate.primitives.host.rows.tables import Rows


class RangeReader:
    """Reads the rows under several prefixes or in several ranges, in the order of their keys.

    Most slots are empty, and a seek is expensive (see ``budget.py``). So a scan does not end with its range.
    It runs on to the next row that exists, and thereby skips all empty ranges before that row.
    """

    __slots__ = ("_unread",)

    def __init__(self, ranges: Sequence[tuple[bytes, bytes | None]]) -> None:
        """``ranges`` must be ascending and must not overlap. Each is a start key and an exclusive end key,
        which is None for no end."""
        self._unread: Final[list[tuple[bytes, bytes | None]]] = list(reversed(ranges))

    @property
    def ranges_left(self) -> int:
        """The number of ranges that may still have unread rows."""
        return len(self._unread)

    def read(self, rows: Rows, budget: WorkBudget) -> Iterator[tuple[bytes, bytes]]:
        """Yields the next rows until ``budget`` is spent. If the caller stops earlier, the next call
        continues after the last row that was yielded."""
        unread = self._unread
        while unread and not budget.is_spent:
            budget.seeks += 1
            for key, row in rows.scan(unread[-1][0], unread[0][1]):
                budget.count_row(len(key) + len(row))
                start, end = unread[-1]
                while end is not None and key >= end:
                    unread.pop()
                    start, end = unread[-1]
                if key < start:
                    break
                unread[-1] = key + b"\0", end
                yield key, row
                if budget.is_spent:
                    return
            else:
                unread.clear()

    def skip_range(self) -> None:
        """Skips the rest of the range that contains the row yielded last. That range must have an end."""
        end = self._unread[-1][1]
        if end is not None:
            self._unread[-1] = end, end


def prefix_ranges(prefixes: Sequence[bytes]) -> list[tuple[bytes, bytes | None]]:
    """Returns the ranges of the keys that begin with one of ``prefixes``, in ascending order."""
    return [(prefix, prefix_end(prefix)) for prefix in sorted(prefixes)]
