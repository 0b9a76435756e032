"""Clusters of ``quorate.Replica`` in the test's process."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import anyio
import pytest
import trio

import quorate
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, guard_each_wait

NAMES = ("n1", "n2", "n3")


def configs(tmp_path: Path, *names: str, groups: int = 3) -> dict[str, quorate.ReplicaConfig]:
    port = free_port(len(names))
    cluster = {name: f"127.0.0.1:{port + 100 + at}" for at, name in enumerate(names)}
    return {
        name: quorate.ReplicaConfig(
            name=name, data=tmp_path / name, listen=f"127.0.0.1:{port + at}", cluster=cluster, groups=groups
        )
        for at, name in enumerate(names)
    }


@asynccontextmanager
async def members(chosen: dict[str, quorate.ReplicaConfig]) -> AsyncIterator[dict[str, quorate.Replica]]:
    """All of them, ready."""
    async with AsyncExitStack() as stack:
        found = {name: await stack.enter_async_context(quorate.Replica(one)) for name, one in chosen.items()}
        with anyio.fail_after(GUARD_S):
            for replica in found.values():
                await replica.ready()
        yield found


def complaints(stderr: str) -> list[str]:
    """What a program with a node inside wrote to standard error, except for slow calls. A node warns of those
    whenever the CPU is busy, so a test that minded them would assert seconds."""
    return [line for line in stderr.splitlines() if not line.startswith("quorate: slow call ")]


@asynccontextmanager
async def running(config: quorate.ReplicaConfig) -> AsyncIterator[quorate.Client]:
    async with members({config.name: config}) as replicas, replicas[config.name].client() as client:
        with guard_each_wait():
            yield client


async def refusal(config: quorate.ReplicaConfig) -> str:
    """Why the node cannot start."""
    with pytest.raises(quorate.StartError) as refused, trio.fail_after(GUARD_S):
        async with quorate.Replica(config):
            await trio.sleep_forever()
    return str(refused.value)
