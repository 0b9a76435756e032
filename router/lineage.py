"""Generates the id of a successor cluster, which a restore or a recovery creates. See
``primitives/wire/succession.py``.

A successor's id has the same prefix as its predecessor's id. So clients switch to a successor automatically,
but never to an unrelated cluster.
"""

from __future__ import annotations

import secrets
from typing import Final

from quorate.primitives.wire.succession import LINEAGE_PREFIX_BYTES

_EPOCH_MS: Final = 1_704_067_200_000
"""The epoch of the timestamps in ids: the beginning of 2024, in Unix milliseconds."""
_RANDOM_BITS: Final = 16
"""The number of random bits in an id. They distinguish successors that were created in the same
millisecond."""


def make_successor_id(predecessor: bytes, time_ms: int) -> bytes:
    """Returns an id for the successor of a cluster. Of two successors, the later one has the higher id."""
    step = max(time_ms - _EPOCH_MS, 0) << _RANDOM_BITS | 1 + secrets.randbelow((1 << _RANDOM_BITS) - 1)
    count = int.from_bytes(predecessor[LINEAGE_PREFIX_BYTES:], "big") + step
    return predecessor[:LINEAGE_PREFIX_BYTES] + (count % (1 << 64)).to_bytes(8, "big")
