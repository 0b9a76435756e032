"""A node with a damaged log or an emptied directory never joins again, and the cluster loses nothing."""

from __future__ import annotations

import shutil
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
import trio

import quorate
from quorate.testing import Cluster, Node
from quorate.testing import cluster as a_cluster
from tests.helpers.waiting import GUARD_S, guard_each_wait, wait_for_count

pytestmark = pytest.mark.cluster
WAL_BYTES_MIN = 100_000
"""Size of the log when a bit in its middle is flipped."""
TASKS = 32


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with a_cluster() as running:
        yield running


class Load:
    """Acknowledged writes."""

    def __init__(self) -> None:
        self.written: dict[str, int] = {}
        self.increments = 0

    async def write(self, client: quorate.Client, task: int) -> None:
        entries, counter = client.map("entries"), client.counter("increments")
        number = len(self.written)
        while True:
            number += 1
            key = f"{task}/{number}"
            await entries.put(key, number)
            self.written[key] = number
            await counter.increment()
            self.increments += 1

    async def check(self, client: quorate.Client) -> None:
        """Checks that every acknowledged write is stored, and at most one unacknowledged call of each
        task."""
        found = {key: value async for key, value in client.map("entries").items()}
        assert self.written.items() <= found.items()
        assert len(found) <= len(self.written) + TASKS
        assert self.increments <= await client.counter("increments").get() <= self.increments + TASKS


async def during_load(cluster: Cluster, load: Load, do: Callable[[], Awaitable[None]]) -> None:
    """Runs ``do`` while tasks write, and checks that writing continues and nothing is lost."""
    async with cluster.client(session_timeout=GUARD_S) as client:
        with guard_each_wait(2 * GUARD_S):
            async with trio.open_nursery() as tasks:
                for task in range(TASKS):
                    tasks.start_soon(load.write, client, task)
                await do()
                acknowledged = len(load.written)
                await wait_for_count(lambda: len(load.written), acknowledged + 500)
                tasks.cancel_scope.cancel()
        await load.check(client)


def wal(directory: Path) -> Path:
    """The node's current log."""
    return max((directory / "rocks").glob("*.log"), key=lambda path: int(path.stem))


def flip_a_bit_in_the_middle(path: Path) -> None:
    data = bytearray(path.read_bytes())
    used = len(data.rstrip(b"\0"))
    assert used >= WAL_BYTES_MIN
    data[used // 2] ^= 0x10
    path.write_bytes(data)


async def refusal(node: Node) -> str:
    """Why a node does not start."""
    with pytest.raises(quorate.StartError) as refused:
        await node.start()
    return str(refused.value)


async def test_a_node_with_a_flipped_bit_in_its_log_never_starts_again(cluster: Cluster) -> None:
    load, node = Load(), cluster.nodes[2]

    async def damage() -> None:
        while wal(node.data).stat().st_size < WAL_BYTES_MIN or not load.written:
            await trio.sleep(0.01)
        node.kill()
        flip_a_bit_in_the_middle(wal(node.data))
        for _ in range(2):
            said = await refusal(node)
            assert str(node.data) in said
            assert "damaged" in said

    await during_load(cluster, load, damage)
    await no_help_for_a_lone_node(cluster, load, "damaged")


@pytest.mark.long("faults")
async def test_a_wiped_node_is_refused_and_the_others_go_on(cluster: Cluster) -> None:
    load, node = Load(), cluster.nodes[2]

    async def wipe() -> None:
        while len(load.written) < 500:
            await trio.sleep(0.01)
        node.kill()
        shutil.rmtree(node.data)
        for _ in range(2):
            assert "with another store" in await refusal(node)

    await during_load(cluster, load, wipe)
    shutil.rmtree(node.data)
    await no_help_for_a_lone_node(cluster, load, "with another store")


async def no_help_for_a_lone_node(cluster: Cluster, load: Load, says: str) -> None:
    """One healthy node of three is no majority, and the damaged one must not vote. So no write succeeds until
    the third one is back, and nothing is lost."""
    healthy, other, damaged = cluster.nodes
    other.kill()
    healthy.kill()
    started = healthy.start()
    assert says in await refusal(damaged)
    async with quorate.connect(healthy.url) as client:
        with trio.move_on_after(2) as waited:
            await client.counter("alone").increment()
        assert waited.cancelled_caught
    await other.start()
    await started
    async with quorate.connect(healthy.url) as client:
        with trio.fail_after(GUARD_S):
            await load.check(client)
            await client.counter("alone").increment()
            connected = [node["connected"] for node in (await client.status())["nodes"]]
    assert connected == [True, True, False]
