"""Caches the number of entries in ranges of an etcd key space.

Each page of a listing says how many entries are left. Counting them for each page would take quadratic time.
The state at a revision never changes, so a page's count can be derived from an earlier page's.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.primitives.types.etcd.wire import EtcdFlag, EtcdRange

KNOWN_MAX: Final = 64
"""The maximum number of ranges in the cache."""
ENTRIES_MIN: Final = 500
"""A range with fewer entries is not cached."""
BOUNDS_BYTES_MAX: Final = 4096
"""A range with longer bounds is not cached."""
_LAST: Final = b"\x00"


class Counts:
    """A cache of how many entries recent listings have left to read."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: Final[deque[tuple[int, bytes, bytes, int]]] = deque(maxlen=KNOWN_MAX)
        """The revision, start, end and number of entries of each range, newest first."""

    def note_rest(self, asked: EtcdRange, after: bytes, total: int) -> None:
        """Records that ``asked``, which must name its revision, has ``total`` more entries beyond the key
        ``after``."""
        is_reversed = asked.flags & EtcdFlag.REVERSE
        key, end = (asked.key, after) if is_reversed else (after + b"\x00", asked.range_end)
        if total >= ENTRIES_MIN and len(key) + len(end) <= BOUNDS_BYTES_MAX:
            self._known.appendleft((asked.revision, key, end, total))

    def may_know(self, asked: EtcdRange) -> bool:
        """Returns whether :meth:`nearest` is likely to find a match. If ``asked`` names no revision, this
        assumes the revision of the most recently cached range."""
        if not self._known or not asked.range_end:
            return False
        return self.nearest(asked._replace(revision=asked.revision or self._known[0][0])) is not None

    def nearest(self, asked: EtcdRange) -> tuple[int, bytes, bytes, int] | None:
        """Finds a cached range that differs from ``asked`` only in the bound that a listing advances.

        Returns its number of entries, the start and the end of the difference between the two ranges, and a
        sign: 1 to add the entries of the difference, -1 to subtract them. Returns None if there is no such
        range.
        """
        is_reversed = asked.flags & EtcdFlag.REVERSE
        bound = asked.range_end if is_reversed else asked.key
        if is_reversed and bound == _LAST:
            return None
        below: tuple[bytes, int] | None = None
        above: tuple[bytes, int] | None = None
        for revision, key, end, total in self._known:
            is_alike = key == asked.key and end != _LAST if is_reversed else end == asked.range_end
            if revision != asked.revision or not is_alike:
                continue
            other = end if is_reversed else key
            if other == bound or (not is_reversed and other == bound + b"\x00"):
                return total, bound, other, 1  # Some programs repeat the last key of a page.
            if other < bound and (below is None or other > below[0]):
                below = other, total
            elif other > bound and (above is None or other < above[0]):
                above = other, total
        # No exact match: the pages between the cached bound and this one were read at other nodes.
        if is_reversed:
            return None if above is None or bound <= asked.key else (above[1], bound, above[0], -1)
        if below is None or (asked.range_end != _LAST and asked.range_end <= bound):
            return None
        return below[1], below[0], bound, -1
