"""Connects and registers many Quorate clients in one process. The module works with both trio and asyncio."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from typing import Final

import anyio
from anyio.abc import TaskStatus

from quorate.bench.load.fleet.files import raise_limit_for_clients
from quorate.bench.load.runs.loops import Operation
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.targets.preparation import Preparation
from quorate.router.addresses import parse_url
from quorate.router.client.client import Client, connect
from quorate.router.slots import slot_of_name

CLIENT_SECONDS: Final = 0.05
"""The seconds that are added to a load's timeout for each client."""
MAX_CONCURRENT_CLIENTS: Final = 64
"""How many clients of a process make their first calls, or check their locks, at the same time."""
_WRITE_EVERYWHERE: Final = ("write", "mixed", "counter-map", "multimap", "kv", "transfer")
_READ_EVERYWHERE: Final = ("read", "read-sequential")
"""The workloads whose random keys may send a caller to every group."""


@asynccontextmanager
async def connected(
    url: str, number: int, session_timeout: float = 10.0, preparation: Preparation | None = None
) -> AsyncIterator[list[Client]]:
    """Connects ``number`` clients one after the other, yields them, and then closes them concurrently. Raises
    LoadFailed if the process may not open that many connections."""
    raise_limit_for_clients(number, len(parse_url(url).addresses))
    is_over, expect_answer = anyio.Event(), (preparation or Preparation()).expect_answer

    async def hold_client(*, task_status: TaskStatus[Client]) -> None:
        async with connect(url, session_timeout=session_timeout) as client:
            # Wait until this client has connected. If thousands of clients connected at once, they would time
            # out and retry.
            with expect_answer():
                shard_map = await client.shard_map()
            raise_limit_for_clients(number, len(shard_map.nodes))  # The URL may name only some nodes.
            task_status.started(client)
            await is_over.wait()

    async with anyio.create_task_group() as tasks:
        yield [await tasks.start(hold_client) for _ in range(number)]
        is_over.set()


async def register(
    clients: Sequence[Client],
    operations: Sequence[Operation],
    shape: Shape,
    prefix: str,
    preparation: Preparation,
) -> None:
    """Warms up each client by making its first calls, which cost more than later ones. A client connects to a
    node on its first call to that node, and registers with a group on its first write to that group. Caller
    ``n`` uses client ``n % len(clients)``."""
    with preparation.expect_answer():
        names = await find_name_in_each_group(clients[0], prefix)
    limiter = anyio.Semaphore(MAX_CONCURRENT_CLIENTS)

    async def make_first_calls(number: int) -> None:
        async with limiter:
            for name in names:
                entries = clients[number].map(name, pinned=True)
                if shape.workload in _WRITE_EVERYWHERE:
                    await preparation.call(partial(entries.put, 0, 0))
                elif shape.workload in _READ_EVERYWHERE:
                    await preparation.call(partial(entries.get, 0))
            for operation in operations[number :: len(clients)]:
                await preparation.call(operation)

    async with anyio.create_task_group() as tasks:
        for number in range(len(clients)):
            tasks.start_soon(make_first_calls, number)


async def find_name_in_each_group(client: Client, prefix: str) -> list[str]:
    """Returns one name of a pinned map for each group that owns slots. The name hashes to a slot of that
    group."""
    shard_map = await client.shard_map()
    groups = set(shard_map.owners)
    name_by_group: dict[int, str] = {}
    numbers = count()
    while len(name_by_group) < len(groups):
        name = f"{prefix}bench-register-{next(numbers)}"
        name_by_group.setdefault(shard_map.group(slot_of_name(shard_map.salt, client.namespace, name)), name)
    return list(name_by_group.values())
