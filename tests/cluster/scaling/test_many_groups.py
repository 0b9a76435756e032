"""Two hundred groups on three nodes: they found, serve, cost little at rest, and share fairly."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import pytest
import trio

import quorate
from quorate.testing import Cluster, cluster
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]
GROUPS = 200
IDLE_SECONDS = 5.0
GROUP_BYTES_MAX = 512 * 1024
NEIGHBOURS = 40
HAMMERERS = 64
WRITES_EACH = 10
OUTRUN_MAX = 20
"""How many times as many writes a caller of the hammered group may make. Its calls share log entries."""


@pytest.fixture(scope="module")
def running() -> Iterator[Cluster]:
    began = time.monotonic()
    with cluster(groups=GROUPS) as started:
        print(f"{GROUPS} groups: ready after {time.monotonic() - began:.1f} s")
        yield started


async def usages(running: Cluster) -> list[dict[str, Any]]:
    """What each node says that it takes."""
    found = []
    for node in running.nodes:
        async with quorate.connect(node.url) as client:
            with trio.fail_after(GUARD_S):
                # A leadership that is handed over just then leaves its group without a leader for a moment.
                while not (status := await client.status())["ready"]:
                    await trio.sleep(0.1)
            assert len(status["groups"]) == GROUPS + 1
            found.append(status["usage"])
    return found


async def test_idle_groups_cost_little(running: Cluster) -> None:
    """Their processor time depends on what else the computer does: ``quorate.bench.growth`` measures it, and
    ``test_ticks`` has when a node at rest wakes."""
    await usages(running)
    await trio.sleep(IDLE_SECONDS)
    for usage in await usages(running):
        print(
            f"idle: {usage['cpu_percent']} % of a core, {usage['resident_bytes'] >> 20} MB, "
            f"{usage['group_bytes'] >> 10} KB a group"
        )
        assert usage["group_bytes"] < GROUP_BYTES_MAX


async def test_every_group_serves(running: Cluster) -> None:
    async with running.client() as client:
        counters = [client.counter(f"c{at}") for at in range(3 * GROUPS)]
        with trio.fail_after(GUARD_S):
            async with trio.open_nursery() as nursery:
                for counter in counters:
                    nursery.start_soon(counter.increment)
            assert [await counter.get() for counter in counters[::20]] == [1] * len(counters[::20])
        with trio.fail_after(GUARD_S):  # A group has no leader while the balancer moves its leadership.
            while {group["leader"] for group in (await client.status())["groups"]} != {1, 2, 3}:
                await trio.sleep(0.1)


async def test_a_hammered_group_leaves_the_others_their_share(running: Cluster) -> None:
    async with running.client() as client, running.client() as other:
        hot = client.map("hot", pinned=True)
        is_hammered = trio.Event()
        writes = 0

        async def hammer(at: int) -> None:
            nonlocal writes
            while True:
                await hot.put(at, b"x" * 512)
                writes += 1
                if writes > HAMMERERS:
                    is_hammered.set()

        async def neighbour(counter: quorate.Counter) -> None:
            for _ in range(WRITES_EACH):
                await counter.increment()

        with guard_each_wait(2 * GUARD_S):
            async with trio.open_nursery() as hammerers:
                for at in range(HAMMERERS):
                    hammerers.start_soon(hammer, at)
                await is_hammered.wait()
                before = writes
                async with trio.open_nursery() as neighbours:
                    for at in range(NEIGHBOURS):
                        neighbours.start_soon(neighbour, other.counter(f"c{at}"))
                hammerers.cancel_scope.cancel()
        # With equal shares, each caller gets as many writes through as each other one.
        each = (writes - before) / HAMMERERS
        print(f"{each:.1f} writes of each hammerer while each neighbour made {WRITES_EACH}")
        assert 0 < each < OUTRUN_MAX * WRITES_EACH
