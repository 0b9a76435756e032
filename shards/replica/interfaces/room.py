"""Decides whether a copy of a replica or of slots fits on a disk. ``shards/engine/copying/`` applies this
rule to every copy."""

from __future__ import annotations

from typing import Final, NamedTuple

_OVERHEAD_COPIES: Final = 3
_OVERHEAD_RESERVES: Final = 2
"""Besides its own size, a copy needs working space, up to twice the reserve. For a while its bytes are also
in the Raft log and the write-ahead log. It also triggers compactions, which rewrite the store's other tables
before they delete the old ones; the compactions that run at the same time fit into one reserve."""
_MARGIN_DIVISOR: Final = 4
"""A running copy is stopped while ``reserve // _MARGIN_DIVISOR`` bytes are still free above the reserve,
because the node notices a shortage only after a delay."""
_UNKNOWN_DIVISOR: Final = 16
"""A replica of unknown size is assumed to take ``reserve // _UNKNOWN_DIVISOR`` bytes. That covers a small
group, which is copied without first claiming disk space."""


class Room(NamedTuple):
    """The free space of a node's disk."""

    spare: int
    """The free bytes above the reserve; negative if the disk is full."""
    reserve: int
    """With fewer free bytes than this, the node takes no new data."""
    stored: int = 0
    """The size of the store's tables."""

    def estimate_disk_size(self, size: int, compressed: int) -> int:
        """Returns the space that rows of raw size ``size`` and compressed size ``compressed`` will take on
        this disk. The store compresses only its older tables, so up to one reserve of the rows stays
        uncompressed."""
        return min(size, compressed + self.reserve)

    def missing_bytes(self, size: int) -> int:
        """How many more free bytes the disk needs before a copy of ``size`` bytes may start."""
        working_bytes = _OVERHEAD_COPIES * size + min(self.stored, self.reserve)
        return max(0, size + min(working_bytes, _OVERHEAD_RESERVES * self.reserve) - self.spare)

    def missing_bytes_for_replica(self, size: int, incoming: int = 0) -> int:
        """Returns how many more free bytes the disk needs for a new replica, whose ``size`` is 0 if it is not
        known. ``incoming`` is the number of other replicas that are being copied to this disk."""
        assumed_size = self.reserve // _UNKNOWN_DIVISOR
        return self.missing_bytes(max(size, assumed_size) + incoming * assumed_size)

    def can_finish_copy(self, size: int, remaining_bytes: int) -> bool:
        """Whether the disk has room for a running copy to continue. ``size`` is the copy's total size, and
        ``remaining_bytes`` is the part that has yet to arrive."""
        return remaining_bytes + min(size + self.stored, self.reserve // _MARGIN_DIVISOR) <= self.spare
