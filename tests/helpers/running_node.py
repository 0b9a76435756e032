"""Runs a node in the test's own process."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from quorate.shards.node.node import run_node
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.runtime.process.config import NodeConfig
from tests.helpers.ports import free_ports


def a_config(tmp_path: Path, *, groups: int = 2) -> NodeConfig:
    peer, client = [("127.0.0.1", port) for port in free_ports(2)]
    return NodeConfig(
        name="n1",
        data=tmp_path / "n1",
        listen=client,
        peer=peer,
        advertise=client,
        cluster={"n1": peer},
        groups=groups,
        replicas=1,
        engine=EngineSettings(tick_ms=5),
    )


@asynccontextmanager
async def running(config: NodeConfig) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        with trio.fail_after(60):
            node = await nursery.start(run_node, config)
            await node.ready.wait()
        yield
        nursery.cancel_scope.cancel()
