"""Runs occasional full garbage collections in a server, to free reference cycles that Python's automatic
collector would keep for a long time.

With ``GC_THRESHOLDS``, Python re-examines an object that has survived one collection only after millions of
other allocations. Closed connections, ended watches and removed groups would pile up for hours.

It also returns freed memory to the system. glibc keeps the holes in its heaps, so a node would stay as large
as the peaks of all its threads together, such as those of snapshots, backups and compactions.
"""

from __future__ import annotations

import ctypes
import gc
import platform
import sys
from typing import Final

import trio

CHECK_INTERVAL_S: Final = 60.0
GROWTH_FACTOR: Final = 1.05
"""A garbage collection is due when the number of blocks in Python's allocator has grown by this factor."""
LARGE_BLOCKS: Final = 1_500_000
LARGE_GROWTH_FACTOR: Final = 2.0
"""The growth factor that triggers a garbage collection once there are more than ``LARGE_BLOCKS`` blocks. It
is higher because, at that size, a collection takes a large part of an election timeout."""
_GLIBC: Final = ctypes.CDLL(None) if sys.platform == "linux" and platform.libc_ver()[0] == "glibc" else None


def is_collection_due(blocks: int, baseline_blocks: int) -> bool:
    """Whether to collect garbage now. ``blocks`` is the current number of allocated blocks, and
    ``baseline_blocks`` the lowest number since the last collection."""
    return blocks >= baseline_blocks * (GROWTH_FACTOR if blocks <= LARGE_BLOCKS else LARGE_GROWTH_FACTOR)


async def collect_garbage() -> None:
    """Runs a full garbage collection whenever memory use has grown enough, and returns freed memory to the
    system, until cancelled."""
    baseline_blocks = sys.getallocatedblocks()
    while True:
        await trio.sleep(CHECK_INTERVAL_S)
        if is_collection_due(sys.getallocatedblocks(), baseline_blocks):
            gc.collect()
            baseline_blocks = sys.getallocatedblocks()
        else:
            baseline_blocks = min(baseline_blocks, sys.getallocatedblocks())
        if _GLIBC is not None:
            _GLIBC.malloc_trim(ctypes.c_size_t(0))
