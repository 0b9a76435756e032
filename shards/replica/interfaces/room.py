"""The one rule for whether a copy fits on a disk. ``shards/engine/copying/`` applies it to every copy."""

from __future__ import annotations

from typing import Final, NamedTuple

_OVERHEAD_COPIES: Final = 3
_OVERHEAD_RESERVES: Final = 2
"""Besides its own size, a copy needs three times that size, but at most twice the reserve. For a while its
bytes are also in the Raft log, in the write-ahead log, and in the tables that a compaction rewrites."""
_MARGIN_DIVISOR: Final = 4
"""A running copy ends this part of the reserve short of it, since the node notices only after a delay."""
_UNKNOWN_DIVISOR: Final = 16
"""A replica that nobody has measured counts as this part of the reserve. That covers a young group, whose
whole log arrives instead of a snapshot, and so without a claim."""


class Room(NamedTuple):
    """The free space of a node's disk."""

    spare: int
    """The free bytes above the reserve; negative if the disk is full."""
    reserve: int
    """With fewer free bytes than this, the node takes no new data."""

    def lacks(self, size: int) -> int:
        """How many more free bytes the disk needs before a copy of ``size`` bytes may start."""
        overhead = min(_OVERHEAD_COPIES * size, _OVERHEAD_RESERVES * self.reserve)
        return max(0, size + overhead - self.spare)

    def lacks_for_replica(self, size: int, incoming: int = 0) -> int:
        """Like :meth:`lacks`, for a new replica whose ``size`` is 0 if it is not known. ``incoming`` other
        replicas are on their way to the disk."""
        unknown = self.reserve // _UNKNOWN_DIVISOR
        return self.lacks(max(size, unknown) + incoming * unknown)

    def lets_finish(self, size: int, left: int) -> bool:
        """Whether a running copy of ``size`` bytes may go on, if ``left`` bytes have yet to arrive."""
        return left + min(size, self.reserve // _MARGIN_DIVISOR) <= self.spare
