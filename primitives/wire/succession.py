"""Recognizes a cluster's successor by its 16-byte id, and chooses the numbers from which a successor
continues. A successor is a cluster that replaces another after a restore or a recovery.

A cluster that was restored from a backup, or recovered from one surviving node, gets a new id, since it may
lack writes that the previous cluster acknowledged.
"""

from __future__ import annotations

from typing import Final

LINEAGE_PREFIX_BYTES: Final = 8
"""A successor cluster keeps this many leading bytes of the previous cluster's id. The remaining bytes count
up, modulo 2**64."""
FALLBACK_JUMP_MIN: Final = 1 << 40
"""The minimum amount by which a successor cluster advances a number, such as a revision, if the clock is
behind the stored numbers. The amount is large because such a clock may be wrong by years."""
_ERA_S: Final = 1_704_067_200
"""The Unix time from which revisions are derived: the beginning of 2024."""
_REVISION_BITS: Final = 23
"""A revision derived from the clock grows by 2**23, about eight million, per second. At this rate, a 64-bit
float in another language can represent every revision exactly until 2058."""


def revision_at(time_s: float) -> int:
    """Returns the revision from which a new cluster or a successor starts at the Unix time ``time_s``. No
    group counts as fast as this number grows, so it is above the revisions of all earlier clusters. It is
    negative before 2024."""
    return int((time_s - _ERA_S) * (1 << _REVISION_BITS))


def is_related(cluster_id: bytes, other_id: bytes) -> bool:
    """Returns whether two clusters are the same, or descend from one cluster by restores and recoveries."""
    return cluster_id[:LINEAGE_PREFIX_BYTES] == other_id[:LINEAGE_PREFIX_BYTES]


def is_successor(cluster_id: bytes, previous: bytes) -> bool:
    """Returns whether ``cluster_id`` is a direct or indirect successor of ``previous``."""
    if not is_related(cluster_id, previous):
        return False
    step = int.from_bytes(cluster_id[LINEAGE_PREFIX_BYTES:], "big") - int.from_bytes(
        previous[LINEAGE_PREFIX_BYTES:], "big"
    )
    return 0 < step % (1 << 64) < 1 << 63


def choose_successor_start(last: int, from_clock: int, jump_min: int = FALLBACK_JUMP_MIN) -> int:
    """Returns the number from which a successor continues, given the highest surviving number ``last``.
    Revisions and all generated numbers follow this rule, after a restore and after a recovery.

    Normally the result is ``from_clock``, the number derived from the clock. A higher result would be ahead
    of the clock, so a later successor could derive the same numbers again. If the clock is behind ``last``,
    the result is at least ``jump_min`` above ``last``, plus an offset that still varies with the clock.
    """
    return from_clock if from_clock > last else last + jump_min + (from_clock - last) % jump_min
