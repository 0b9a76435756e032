"""What a node misses while it is away, and how it catches up."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any, Final

import trio

from quorate.bench.harness.nodes.measured import Nodes
from quorate.router.client.client import connect

AWAY: Final = "n3"
"""The node that is away."""
STAYED: Final = ("n1", "n2")
WRITERS: Final = 128
UNDER_WAY: Final = 50
"""Entries that a node may lack and still have caught up, while others write."""


async def put_all(url: str, count: int, value_bytes: int, keys: int) -> None:
    """Puts single entries as fast as possible."""
    random, numbers = Random(1), iter(range(count))

    async with connect(url) as client, trio.open_nursery() as nursery:
        words = client.map("words")

        async def put() -> None:
            for number in numbers:
                await words.put(f"key-{number % keys:07}", random.randbytes(value_bytes))

        for _ in range(WRITERS):
            nursery.start_soon(put)


async def catch_up(cluster: Nodes, lacks_max: int = 0) -> int:
    """Waits until the node that was away has applied what another one has, but for a few entries if others
    write. Returns how many snapshots it has installed."""
    while True:
        here, there = await _status(cluster.url(STAYED[0])), await _status(cluster.url(AWAY))
        applied = {one["group"]: one["applied"] for one in there["groups"]}
        lacks = sum(max(one["applied"] - applied.get(one["group"], 0), 0) for one in here["groups"])
        if lacks <= lacks_max:
            return int(there["snapshots"]["installed"])
        await trio.sleep(0.1)


async def _status(url: str) -> Mapping[str, Any]:
    async with connect(url) as client:
        return await client.status()


async def compare_hashes(url: str) -> int:
    """Compares the replicas of every group. Returns how many did not answer in time. Raises RuntimeError
    if replicas differ."""
    async with connect(url) as client:
        status = await client.status(hashes=True)
    hashes: dict[int, set[str]] = {}
    for one in status["hashes"]:
        hashes.setdefault(one["group"], set()).add(one["hash"])
    if differing := [group for group, found in hashes.items() if len(found) > 1]:
        raise RuntimeError(f"replicas differ in groups {differing}")
    return len(status["hashes_missing"])
