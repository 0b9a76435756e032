"""A server frees the reference cycles that have outlived a collection, and returns freed memory."""

from __future__ import annotations

import gc
import platform
import sys
import weakref

import pytest
import trio

from quorate.shards.runtime.process.garbage import (
    CHECK_INTERVAL_S,
    GROWTH_FACTOR,
    LARGE_BLOCKS,
    collect_garbage,
    is_collection_due,
)
from quorate.shards.runtime.process.tuning import tune_for_low_latency
from quorate.shards.runtime.process.usage import resident_bytes


class Cycle:
    def __init__(self, blocks: int) -> None:
        self.itself, self.payload = self, [object() for _ in range(blocks)]


async def test_an_old_cycle_is_freed_once_memory_has_grown(autojump_clock) -> None:
    with tune_for_low_latency():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(collect_garbage)
            await trio.sleep(CHECK_INTERVAL_S / 2)
            blocks = sys.getallocatedblocks()
            cycle = Cycle(blocks // 4 if blocks < LARGE_BLOCKS / 2 else 2 * blocks)
            gc.collect(1)
            found = weakref.ref(cycle)
            del cycle
            assert found() is not None
            await trio.sleep(CHECK_INTERVAL_S)
            assert found() is None
            nursery.cancel_scope.cancel()


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has malloc_trim")
async def test_holes_in_the_heap_go_back_to_the_system(autojump_clock) -> None:
    pieces = [b"x" * (64 * 1024 + number) for number in range(1024)]
    peak = resident_bytes()
    pieces[:] = pieces[15::16]
    with trio.move_on_after(1.5 * CHECK_INTERVAL_S):
        await collect_garbage()
    assert resident_bytes() < peak - 40 * 2**20


@pytest.mark.parametrize(
    ("kept", "growth", "expected"),
    [
        (400_000, 1.01, False),
        (400_000, GROWTH_FACTOR, True),
        (LARGE_BLOCKS, 1.5, False),
        (LARGE_BLOCKS, 2, True),
    ],
)
def test_a_large_process_collects_only_when_it_has_doubled(kept, growth, expected) -> None:
    assert is_collection_due(round(kept * growth), kept) is expected
