"""Remembers how many entries ranges of an etcd key space had.

Each page of a listing says how many entries are left. To count them each time would cost the square of their
number. A revision never changes, so the count for a page follows from that for an earlier one.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.primitives.types.etcd.wire import EtcdFlag, EtcdRange

KNOWN_MAX: Final = 64
"""The ranges that are remembered."""
ENTRIES_MIN: Final = 500
"""Fewer entries are counted again."""
BOUNDS_BYTES_MAX: Final = 4096
"""A range with longer bounds is not remembered."""
_LAST: Final = b"\x00"


class Counts:
    """The rests of the latest listings."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: Final[deque[tuple[int, bytes, bytes, int]]] = deque(maxlen=KNOWN_MAX)
        """Revision, key, end and number of entries. The latest is the first."""

    def note_rest(self, asked: EtcdRange, after: bytes, total: int) -> None:
        """Notes that a range, which names its revision, has ``total`` entries behind the key ``after``."""
        is_reversed = asked.flags & EtcdFlag.REVERSE
        key, end = (asked.key, after) if is_reversed else (after + b"\x00", asked.range_end)
        if total >= ENTRIES_MIN and len(key) + len(end) <= BOUNDS_BYTES_MAX:
            self._known.appendleft((asked.revision, key, end, total))

    def may_know(self, asked: EtcdRange) -> bool:
        """Whether :meth:`nearest` is likely to know a range, which may be one of the present."""
        if not self._known or not asked.range_end:
            return False
        return self.nearest(asked._replace(revision=asked.revision or self._known[0][0])) is not None

    def nearest(self, asked: EtcdRange) -> tuple[int, bytes, bytes, int] | None:
        """Of a known range that differs from ``asked`` in the bound that a listing moves: its number of
        entries, start and end of the difference, and 1 if that is to be added or -1 if not."""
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
        # The pages in between were read at other nodes.
        if is_reversed:
            return None if above is None or bound <= asked.key else (above[1], bound, above[0], -1)
        if below is None or (asked.range_end != _LAST and asked.range_end <= bound):
            return None
        return below[1], below[0], bound, -1
