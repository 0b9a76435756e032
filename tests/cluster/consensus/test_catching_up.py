"""A node that was down for long catches up by snapshot, without disturbing the others."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import pytest
import trio

import quorate
from quorate.testing import Node, cluster
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
ENTRIES = 10_000
CALLERS = 128
VALUE = "x" * 1200


async def write(node: Node) -> None:
    """Writes ``ENTRIES`` entries of a map."""
    async with quorate.connect(node.url) as client:
        words = client.map("words")
        numbers = iter(range(ENTRIES))

        async def call() -> None:
            for number in numbers:
                await words.put(f"key-{number % 5000}", f"{number} {VALUE}")

        async with trio.open_nursery() as nursery:
            for _ in range(CALLERS):
                nursery.start_soon(call)


async def installed(node: Node) -> int:
    """Snapshots that a node has installed since its start."""
    async with quorate.connect(node.url) as client:
        status: Mapping[str, Any] = await client.status()
        found: int = status["snapshots"]["installed"]
        return found


async def is_cut(*nodes: Node) -> bool:
    """Whether all nodes have cut the beginning of the data group's log, so that a node without it needs a
    snapshot."""
    firsts = []
    for node in nodes:
        async with quorate.connect(node.url) as client:
            status: Mapping[str, Any] = await client.status()
            firsts += [group["first"] for group in status["groups"] if group["group"] == 1]
    return min(firsts) > 1


def hashes_agree(status: Mapping[str, Any]) -> bool:
    """Whether all replicas have reported a hash, the same one within each group."""
    by_group: dict[int, set[tuple[int, str]]] = {}
    for one in status["hashes"]:
        by_group.setdefault(one["group"], set()).add((one["revision"], one["hash"]))
    return status["hashes_missing"] == [] and all(len(found) == 1 for found in by_group.values())


async def test_a_node_that_was_down_for_long_catches_up_by_snapshot() -> None:
    async with cluster(groups=1) as running:
        *others, late = running.nodes
        late.kill()
        with guard_each_wait(2 * GUARD_S):
            while not await is_cut(*others):
                await write(others[0])
            await late.start()
            with trio.fail_after(2 * GUARD_S):
                while not await installed(late):
                    await trio.sleep(0.1)
            for restarts in (0, 1):
                if restarts:
                    late.kill()
                    await late.start()
                async with quorate.connect(late.url) as client:
                    status = await client.status(hashes=True)
                assert hashes_agree(status), json.dumps(status["hashes"])
