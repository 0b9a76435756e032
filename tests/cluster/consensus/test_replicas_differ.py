"""A replica whose store is wrong is noticed by itself, named, and built anew as the guide says. The nodes are
real ones, within this process, so that they can compare their replicas more often."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
from quorate.primitives.wire.ids import GroupId
from quorate.shards.node.node import run_node
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.runtime.process.config import NodeConfig
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.admin_requests import ask
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as run_quorate
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
NAMES = ("n1", "n2", "n3")
GROUP = GroupId(1)
OFTEN = EngineSettings(compare_interval_ms=200)


class Nodes:
    """Three nodes, each of which can be stopped."""

    def __init__(self, data: Path, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._ends: dict[str, tuple[trio.CancelScope, trio.Event]] = {}
        self.port = free_port(3)
        self.url = f"quorate://{','.join(f'127.0.0.1:{self.port + at}' for at in range(3))}"
        cluster = {name: ("127.0.0.1", self.port + 100 + at) for at, name in enumerate(NAMES)}
        self.configs = {
            name: NodeConfig(
                name=name,
                data=data / name,
                listen=("127.0.0.1", self.port + at),
                peer=cluster[name],
                advertise=("127.0.0.1", self.port + at),
                cluster=cluster,
                groups=1,
                engine=OFTEN,
                admin=("127.0.0.1", self.port + 200 + at),
                owns_process=False,
            )
            for at, name in enumerate(NAMES)
        }

    async def start(self, name: str) -> None:
        """Starts a node, and waits until it serves."""
        scope, ended = trio.CancelScope(), trio.Event()

        async def run(task_status: trio.TaskStatus[Any] = trio.TASK_STATUS_IGNORED) -> None:
            with scope:
                await run_node(self.configs[name], task_status=task_status)
            ended.set()

        node = await self._nursery.start(run)
        self._ends[name] = scope, ended
        await node.ready.wait()

    async def stop(self, name: str) -> None:
        """Stops a node, and waits until its store is closed."""
        scope, ended = self._ends.pop(name)
        scope.cancel()
        await ended.wait()

    async def run(self, *arguments: str) -> Any:
        """Runs a command of the command line."""
        return await trio.to_thread.run_sync(partial(run_quorate, *arguments, url=self.url))

    async def until_measured(self, *wanted: str) -> None:
        """Waits until the metrics of all nodes together say this about replicas that differ."""
        found: tuple[str, ...] | None = None
        while found != wanted:
            await trio.sleep(0.05)
            pages = [await ask(self.port + 200 + at, "/metrics") for at in range(len(NAMES))]
            found = tuple(
                line
                for _, page in pages
                for line in page.splitlines()
                if line.startswith("quorate_replicas_differ")
            )


@asynccontextmanager
async def three_nodes(data: Path) -> AsyncIterator[Nodes]:
    async with trio.open_nursery() as nursery:
        nodes = Nodes(data, nursery)
        async with trio.open_nursery() as starting:
            for name in NAMES:
                starting.start_soon(nodes.start, name)
        yield nodes
        nursery.cancel_scope.cancel()


def change_a_value(config: NodeConfig) -> None:
    """Changes a value in the store of a node that is stopped."""
    directory = StoreDirectory.open(config.data, config.name)
    store = RocksStore.open(directory)
    try:
        replica = next(one for one in store.replicas() if one.identity.group == GROUP)
        rows = store.state(GROUP, replica.epoch).scan(b"", None)
        key, value = next((key, value) for key, value in rows if b"right" in value)
        batch = store.batch(store.last_round + 1)
        batch.put_state(GROUP, replica.epoch, key, value.replace(b"right", b"wrong"))
        assert store.write(batch)
        store.sync()
    finally:
        store.close()
        directory.close()


async def test_a_wrong_replica_is_named_without_being_asked_and_can_be_built_anew(tmp_path: Path) -> None:
    with guard_each_wait(2 * GUARD_S):
        async with three_nodes(tmp_path) as nodes:
            async with quorate.connect(nodes.url) as client:
                await client.map("users").put_many({f"k{at}": "right" for at in range(50)})
            assert (await nodes.run("status", "--hashes")).returncode == 0  # All stores have the values now.
            await nodes.stop("n3")
            await trio.to_thread.run_sync(change_a_value, nodes.configs["n3"])
            await nodes.start("n3")
            await nodes.until_measured('quorate_replicas_differ{group="1",node="n3"} 1.0')
            printed = (await nodes.run("status")).stdout
            assert "- The replicas of group 1 differ: n3 differs from n1 and n2." in printed

            await nodes.stop("n3")
            replaced = await nodes.run("member", "replace", "n3")
            assert replaced.returncode == 0, replaced.stderr
            former = nodes.configs["n3"]
            assert "--join" in replaced.stdout
            nodes.configs["n3"] = replace(
                former, data=tmp_path / "new", cluster={"n3": former.peer}, join=(nodes.configs["n1"].peer,)
            )
            await nodes.start("n3")
            await nodes.until_measured()
            with trio.fail_after(2 * GUARD_S):
                while (await nodes.run("status", "--replicas")).returncode:
                    await trio.sleep(0.1)
            assert (await nodes.run("status", "--hashes")).returncode == 0
