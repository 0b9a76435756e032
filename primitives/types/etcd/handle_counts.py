"""Caches the number of entries in ranges of an etcd key space.

Each page of a listing says how many entries are left. Counting them for each page would take quadratic time.
The state at a revision never changes, so a page's count can be derived from an earlier page's.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.primitives.types.etcd.wire import EtcdFlag, EtcdRange

CACHED_RANGES_MAX: Final = 64
"""The maximum number of ranges in the cache."""
ENTRIES_MIN: Final = 500
"""The minimum number of entries in a range that is cached. Smaller ranges are cheap to count again."""
BOUNDS_BYTES_MAX: Final = 4096
"""The maximum total length of a cached range's start and end keys. A range with longer bounds is not
cached."""
_OPEN_END: Final = b"\x00"


class RangeCountCache:
    """Caches, for recent paged listings, the number of entries that remain after the last page."""

    __slots__ = ("_ranges",)

    def __init__(self) -> None:
        self._ranges: Final[deque[tuple[int, bytes, bytes, int]]] = deque(maxlen=CACHED_RANGES_MAX)
        """The revision, start, end and number of entries of each range, newest first."""

    def record_remainder(self, request: EtcdRange, after: bytes, total: int) -> None:
        """Records that the range of ``request`` has ``total`` more entries beyond the key ``after``.
        ``request`` must have an explicit revision."""
        is_reversed = request.flags & EtcdFlag.REVERSE
        key, end = (request.key, after) if is_reversed else (after + b"\x00", request.range_end)
        if total >= ENTRIES_MIN and len(key) + len(end) <= BOUNDS_BYTES_MAX:
            self._ranges.appendleft((request.revision, key, end, total))

    def is_likely_cached(self, request: EtcdRange) -> bool:
        """Returns whether :meth:`find_nearest` is likely to find a match. If ``request`` names no revision,
        this assumes the revision of the most recently cached range."""
        if not self._ranges or not request.range_end:
            return False
        return (
            self.find_nearest(request._replace(revision=request.revision or self._ranges[0][0])) is not None
        )

    def find_nearest(self, request: EtcdRange) -> tuple[int, bytes, bytes, int] | None:
        """Finds a cached range that differs from ``request`` only in the bound that moves from page to page.

        Returns ``(count, start, end, sign)``, or None if there is no such range. ``count`` is the number of
        entries in the cached range. ``start`` and ``end`` bound the keys that lie in only one of the two
        ranges. ``sign`` is 1 if the entries with these keys must be added to ``count``, and -1 if they must
        be subtracted.
        """
        is_reversed = request.flags & EtcdFlag.REVERSE
        bound = request.range_end if is_reversed else request.key
        if is_reversed and bound == _OPEN_END:
            return None
        below: tuple[bytes, int] | None = None
        above: tuple[bytes, int] | None = None
        for revision, key, end, total in self._ranges:
            has_same_fixed_bound = (
                key == request.key and end != _OPEN_END if is_reversed else end == request.range_end
            )
            if revision != request.revision or not has_same_fixed_bound:
                continue
            cached_bound = end if is_reversed else key
            if cached_bound == bound or (not is_reversed and cached_bound == bound + b"\x00"):
                return total, bound, cached_bound, 1  # Some programs repeat the last key of a page.
            if cached_bound < bound and (below is None or cached_bound > below[0]):
                below = cached_bound, total
            elif cached_bound > bound and (above is None or cached_bound < above[0]):
                above = cached_bound, total
        # There is no exact match. The client has read the pages between the cached bound and the requested
        # bound from other nodes.
        if is_reversed:
            return None if above is None or bound <= request.key else (above[1], bound, above[0], -1)
        if below is None or (request.range_end != _OPEN_END and request.range_end <= bound):
            return None
        return below[1], below[0], bound, -1
