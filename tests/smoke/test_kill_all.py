"""All nodes are killed at once under load. Acknowledged writes are kept, and none counts twice."""

from __future__ import annotations

import pytest
import trio

import quorate
from quorate.testing import Cluster
from tests.helpers.waiting import GUARD_S, guard_each_wait, wait_for_count

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
SESSION_SECONDS = 60.0
"""Longer than the cluster is down, even on a busy computer, so that every call completes."""
IMPATIENT_SECONDS = 0.25
"""Shorter than a restart, so these calls end without a known outcome."""


class Load:
    """Tasks that write until they are stopped, and the outcomes of their writes."""

    def __init__(self, client: quorate.Client) -> None:
        self.patient = client.counter("patient")
        self.impatient = client.counter("impatient")
        self.entries = client.map("entries")
        self.increments = 0
        self.acknowledged = 0
        self.unknown = 0
        self.written: dict[str, int] = {}
        self.attempted: dict[str, int] = {}
        self.stopping = False

    @property
    def writes(self) -> int:
        """Acknowledged."""
        return self.increments + self.acknowledged + len(self.written)

    async def count(self) -> None:
        """Increments with a long time limit."""
        while not self.stopping:
            await self.patient.increment()
            self.increments += 1

    async def count_impatiently(self) -> None:
        """Increments with a short time limit."""
        while not self.stopping:
            with trio.move_on_after(IMPATIENT_SECONDS) as limit:
                await self.impatient.increment()
                self.acknowledged += 1
            # An answer may arrive at the time limit. Then the call counts as both.
            self.unknown += limit.cancelled_caught

    async def put(self, task: int) -> None:
        """Map entries. Every third one is written twice."""
        number = 0
        while not self.stopping:
            number += 1
            key = f"{task}/{number - (number % 3 == 0)}"
            self.attempted[key] = number
            await self.entries.put(key, number)
            self.written[key] = number

    async def check(self) -> None:
        """Checks that the stored values match the known outcomes."""
        assert await self.patient.get() == self.increments
        value = await self.impatient.get()
        assert self.acknowledged <= value <= self.acknowledged + self.unknown
        found = {key: value async for key, value in self.entries.items()}
        assert found == self.written


async def load_while_all_are_killed(cluster: Cluster, url: str) -> Load:
    """Kills and restarts all nodes twice during the writes."""
    async with quorate.connect(url, session_timeout=SESSION_SECONDS) as client:
        load = Load(client)
        with guard_each_wait(2 * GUARD_S):
            async with trio.open_nursery() as tasks:
                for task in range(16):
                    tasks.start_soon(load.count)
                    tasks.start_soon(load.count_impatiently)
                    tasks.start_soon(load.put, task)
                for _ in range(2):
                    await until(load, load.writes + 1500)
                    cluster.kill()
                    silent = load.writes
                    await until_unknown(load, load.unknown + 1)
                    assert load.writes <= silent + 48
                    cluster.heal()
                await until(load, load.writes + 1500)
                load.stopping = True
            await load.check()
        return load


async def until(load: Load, writes: int) -> None:
    await wait_for_count(lambda: load.writes, writes)


async def until_unknown(load: Load, unknown: int) -> None:
    await wait_for_count(lambda: load.unknown, unknown)


async def test_acknowledged_writes_survive_a_kill_of_all_nodes_and_none_counts_twice(
    quorate_cluster: Cluster, quorate_url: str
) -> None:
    load = await load_while_all_are_killed(quorate_cluster, quorate_url)
    assert load.unknown > 0
    await quorate_cluster.heal()
    # A new client checks again, after the nodes have started from their disks.
    quorate_cluster.kill()
    await quorate_cluster.heal()
    async with quorate.connect(quorate_url) as client:
        load.patient = client.counter("patient")
        load.impatient = client.counter("impatient")
        load.entries = client.map("entries")
        with trio.fail_after(GUARD_S):
            await load.check()
            assert (await client.status(hashes=True))["hashes_missing"] == []
