"""Frees the reference cycles that Python's collector leaves in a server.

With ``GC_THRESHOLDS``, Python looks again at an object that has survived one collection only after millions
of others were made. Closed connections, ended watches and removed groups would pile up for hours.
"""

from __future__ import annotations

import gc
import sys
from typing import Final

import trio

CHECK_S: Final = 60.0
GROWTH: Final = 1.05
"""Memory is counted in the blocks of Python's allocator. A collection is due when they have grown so much."""
LARGE_BLOCKS: Final = 1_500_000
LARGE_GROWTH: Final = 2.0
"""The same above ``LARGE_BLOCKS``, where a collection takes a good part of an election timeout."""


def is_due(blocks: int, kept: int) -> bool:
    """Whether to collect. ``kept`` is the lowest count since the last collection."""
    return blocks >= kept * (GROWTH if blocks <= LARGE_BLOCKS else LARGE_GROWTH)


async def collect_garbage() -> None:
    """Collects whenever memory has grown, until cancelled."""
    kept = sys.getallocatedblocks()
    while True:
        await trio.sleep(CHECK_S)
        if is_due(sys.getallocatedblocks(), kept):
            gc.collect()
            kept = sys.getallocatedblocks()
        else:
            kept = min(kept, sys.getallocatedblocks())
