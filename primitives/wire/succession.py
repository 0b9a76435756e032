"""Which cluster succeeds which, by their ids of 16 bytes.

A cluster that was restored from a backup, or made of one survivor, gets a new id, since it may lack what the
previous cluster has acknowledged.
"""

from __future__ import annotations

from typing import Final

FAMILY_BYTES: Final = 8
"""These bytes stay. The others count up, modulo 2**64."""
SKIPPED_WITHOUT_CLOCK: Final = 1 << 40
"""Numbers skip at least so many if the clock is behind the stored ones. It may be wrong by years."""


def is_successor(cluster_id: bytes, previous: bytes) -> bool:
    """Whether a cluster succeeds another one, perhaps with others in between."""
    if cluster_id[:FAMILY_BYTES] != previous[:FAMILY_BYTES]:
        return False
    step = int.from_bytes(cluster_id[FAMILY_BYTES:], "big") - int.from_bytes(previous[FAMILY_BYTES:], "big")
    return 0 < step % (1 << 64) < 1 << 63


def after_loss(last: int, of_clock: int, skipped: int = SKIPPED_WITHOUT_CLOCK) -> int:
    """The number with which a successor goes on, if ``last`` is the highest one left. This is the one rule
    for revisions, fencing tokens, generated ids and queue positions, after a restore and after a recovery.

    That is the clock's: any more would run ahead of it, and the next successor could repeat them. If the
    clock is behind, it skips at least ``skipped``, and a number that still differs from time to time."""
    return of_clock if of_clock > last else last + skipped + (of_clock - last) % skipped
