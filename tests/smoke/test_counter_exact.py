"""A counter that tasks increment through every node, while the leaders of its group are killed in turn."""

from __future__ import annotations

import pytest
import trio

import quorate
from quorate.ops.cli.common import administer
from quorate.testing import Cluster, Node
from tests.helpers.waiting import GUARD_S, guard_each_wait, wait_for_count

pytestmark = pytest.mark.cluster
TASKS = 64
INCREMENTS = 200
KILLS = 5
SESSION_SECONDS = 60.0


async def leader(cluster: Cluster, client: quorate.Client, group: int) -> Node | None:
    """The node that leads a group, as some node sees it."""
    with trio.move_on_after(1):
        status = await client.status()
        (found,) = [one["leader"] for one in status["groups"] if one["group"] == group]
        return None if found is None else cluster.nodes[found - 1]
    return None


async def group_of_counter(client: quorate.Client) -> int:
    """The group that logs increments of the counter: the one whose revision they raise."""

    async def revisions() -> dict[int, int]:
        return {one["group"]: one["revision"] for one in (await client.status())["groups"]}

    counter = client.counter("visits")
    await counter.get()
    before = await revisions()
    found: set[int] = set()
    while not found:
        await counter.add(0)
        found = {group for group, revision in (await revisions()).items() if revision > before[group] + 5}
    (group,) = found
    return group


async def count_while_leaders_die(cluster: Cluster, namespace: str) -> list[Node]:
    """The counter is exact; the nodes that were killed, each while it led."""
    killed: list[Node] = []
    done = 0

    async def count(client: quorate.Client) -> None:
        nonlocal done
        counter = client.counter("visits")
        for _ in range(INCREMENTS):
            await counter.increment()
            done += 1

    async def through(node: Node, tasks: int) -> None:
        async with (
            quorate.connect(node.url, namespace=namespace, session_timeout=SESSION_SECONDS) as client,
            trio.open_nursery() as nursery,
        ):
            for _ in range(tasks):
                nursery.start_soon(count, client)

    async with cluster.client(namespace=namespace) as watcher:
        group = await group_of_counter(watcher)
        async with trio.open_nursery() as nursery:
            for number, node in enumerate(cluster.nodes):
                nursery.start_soon(through, node, TASKS // 3 + (number < TASKS % 3))
            for kill in range(1, KILLS + 1):
                await wait_for_count(lambda: done, kill * TASKS * INCREMENTS // (KILLS + 1))
                with trio.fail_after(GUARD_S):
                    while (found := await leader(cluster, watcher, group)) is None or [found] == killed[-1:]:
                        if found is not None:  # The node that was killed last leads again.
                            other = (cluster.nodes.index(found) + 1) % 3 + 1
                            await administer(watcher, "group-transfer", group, other)
                        await trio.sleep(0.01)
                found.kill()
                killed.append(found)
                await found.start()
        assert await watcher.counter("visits").get() == TASKS * INCREMENTS
    return killed


async def test_increments_through_all_nodes_count_once_each_while_leaders_die(
    quorate_cluster: Cluster, quorate_namespace: str
) -> None:
    with guard_each_wait(2 * GUARD_S):
        killed = await count_while_leaders_die(quorate_cluster, quorate_namespace)
    assert len(killed) == KILLS
    assert len(set(killed)) > 1
