"""Which cluster succeeds which, by their ids of 16 bytes.

A cluster that was restored from a backup, or made of one survivor, gets a new id, since it may lack what the
previous cluster has acknowledged.
"""

from __future__ import annotations

from typing import Final

FAMILY_BYTES: Final = 8
"""These bytes stay. The others count up, modulo 2**64."""


def is_successor(cluster_id: bytes, previous: bytes) -> bool:
    """Whether a cluster succeeds another one, perhaps with others in between."""
    if cluster_id[:FAMILY_BYTES] != previous[:FAMILY_BYTES]:
        return False
    step = int.from_bytes(cluster_id[FAMILY_BYTES:], "big") - int.from_bytes(previous[FAMILY_BYTES:], "big")
    return 0 < step % (1 << 64) < 1 << 63


def after_loss(last: int, of_clock: int, skipped: int) -> int:
    """The revision with which a successor goes on, if ``last`` is the highest one left.

    That is the clock's: any more would run ahead of it, and the next successor could repeat them. If the
    clock is behind, it skips at least ``skipped``, and a number that still differs from time to time."""
    return of_clock if of_clock > last else last + skipped + (of_clock - last) % skipped
