"""A group counts what its cache takes, keeps it within a limit, and has the same state with any limit."""

from __future__ import annotations

import gc
import tracemalloc
from collections.abc import Iterable
from typing import cast

import pytest

from quorate.bench.load.names.uses import USES
from quorate.primitives.host.applier import ApplierLimits
from quorate.router.client.client import Client
from quorate.router.client.openers import Openers
from tests.helpers.core_types import CORE_TYPES
from tests.helpers.local_group import Group, MemoryRows
from tests.helpers.local_port import LocalPort

AMPLE = ApplierLimits(cache_bytes_max=1 << 30)


class CopiedRows(MemoryRows):
    """Shares no value with a cache, like a real store."""

    def put(self, key: bytes, value: bytes) -> None:
        super().put(key, bytes(bytearray(value)))


async def use(port: LocalPort, kinds: Iterable[str], numbers: range) -> None:
    client = cast(Client, Openers("", port))
    for kind in kinds:
        for number in numbers:
            await USES[kind](client, f"{kind}-{number}")


def test_every_core_type_is_measured() -> None:
    assert CORE_TYPES - USES.keys() == {"machine"}


@pytest.mark.long("laboratory", but_first=True)
@pytest.mark.parametrize("kind", ["lock", "counter", "map", "work_queue"])
async def test_a_cache_counts_about_the_memory_that_it_takes(kind: str) -> None:
    group = Group(limits=AMPLE, rows=CopiedRows())
    tracemalloc.start()
    try:
        await use(LocalPort(group), [kind], range(100))
        group.flush()
        gc.collect()  # Also empties Python's lists of free objects.
        counted, before = group.applier.cache_bytes, tracemalloc.get_traced_memory()[0]
        group.applier.trim_cache()
        gc.collect()
        freed = before - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert group.applier.cache_bytes == 0
    assert freed < counted < 1.6 * freed  # The allocator rounds sizes up, which tracemalloc does not see.


async def test_the_state_of_every_type_is_the_same_with_any_limit() -> None:
    states = []
    for limit in (0, 30_000, AMPLE.cache_bytes_max):
        group = Group(limits=ApplierLimits(cache_bytes_max=limit), flush_every=3)
        port = LocalPort(group)
        for _ in range(2):
            await use(port, USES, range(3))
            group.flush()
            assert group.applier.cache_bytes <= limit
        group.forget()
        states.append(group.state())
    assert states[0] == states[1] == states[2]


async def test_trimming_keeps_what_is_not_flushed() -> None:
    group = Group(limits=AMPLE, flush_every=0)
    counter = Openers("", LocalPort(group)).counter("hits")
    await counter.add(1)
    group.applier.trim_cache()
    assert await counter.add(1) == 2


async def test_a_cache_of_mostly_rows_keeps_its_objects() -> None:
    group = Group(limits=AMPLE)
    await Openers("", LocalPort(group)).value("large").set(bytes(200_000))
    group.flush()
    left = group.applier.cache_bytes - group.applier.trimmable_bytes
    group.applier.trim_cache()
    assert 0 < group.applier.cache_bytes == left < 20_000
