"""The one rule for whether a copy fits on a disk. ``shards/engine/copying/`` applies it to every copy."""

from __future__ import annotations

from typing import Final, NamedTuple

_OVERHEAD_COPIES: Final = 3
_OVERHEAD_RESERVES: Final = 2
"""Besides its own size, a copy needs working space, up to twice the reserve. For a while its bytes are also
in the Raft log and the write-ahead log. And it sets off compactions, which write the store's other tables
anew before they delete them; all that run at a time fit into one reserve."""
_MARGIN_DIVISOR: Final = 4
"""A running copy ends this part of the reserve short of it, since the node notices only after a delay."""
_UNKNOWN_DIVISOR: Final = 16
"""A replica of unknown size counts as this part of the reserve. That covers a small group, which
arrives without a claim."""


class Room(NamedTuple):
    """The free space of a node's disk."""

    spare: int
    """The free bytes above the reserve; negative if the disk is full."""
    reserve: int
    """With fewer free bytes than this, the node takes no new data."""
    stored: int = 0
    """The size of the store's tables."""

    def size_here(self, size: int, compressed: int) -> int:
        """The space that rows take on this disk. The store compresses only its older tables, so up to a
        reserve of them is there in full ``size``."""
        return min(size, compressed + self.reserve)

    def lacks(self, size: int) -> int:
        """How many more free bytes the disk needs before a copy of ``size`` bytes may start."""
        working = _OVERHEAD_COPIES * size + min(self.stored, self.reserve)
        return max(0, size + min(working, _OVERHEAD_RESERVES * self.reserve) - self.spare)

    def lacks_for_replica(self, size: int, incoming: int = 0) -> int:
        """Like :meth:`lacks`, for a new replica whose ``size`` is 0 if it is not known. ``incoming`` other
        replicas are on their way to the disk."""
        unknown = self.reserve // _UNKNOWN_DIVISOR
        return self.lacks(max(size, unknown) + incoming * unknown)

    def lets_finish(self, size: int, left: int) -> bool:
        """Whether a running copy of ``size`` bytes may go on, if ``left`` bytes have yet to arrive."""
        return left + min(size + self.stored, self.reserve // _MARGIN_DIVISOR) <= self.spare
