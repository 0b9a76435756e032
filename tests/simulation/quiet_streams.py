"""A real node and real clients over simulated streams, without faults, for tests that follow one story.

Time is simulated, so a test may wait for minutes and compare times.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from quorate.bench.verify.streams.clients import ClientProcess
from quorate.bench.verify.streams.run import Setting, World
from quorate.router.client.client import Client
from quorate.router.client.openers import Openers

TIMEOUT_S = 10.0
"""The session timeout of all clients."""
LIMIT_S = 3600.0


class Story(World):
    """Runs ``tell`` instead of workloads."""

    def __init__(self, tell: Callable[[Story], Awaitable[None]], groups: int, nodes: int = 1) -> None:
        sessions_ms = (int(TIMEOUT_S * 1000),)
        setting = Setting(
            nodes=nodes,
            replicas=min(nodes, 3),
            groups=groups,
            workloads=("counter",),
            sessions_ms=sessions_ms,
        )
        super().__init__(1, setting, plan=())
        self._tell = tell
        self.processes: dict[Client, ClientProcess] = {}
        self.tasks: trio.Nursery
        """For the story's own tasks, which end with it."""

    async def _main(self) -> None:
        async with trio.open_nursery() as self.tasks:
            self.tasks.start_soon(self.heap.run)
            self.cluster.nursery = self.tasks
            for node in self.cluster.nodes:
                self.cluster.restart(node)
            with trio.fail_after(LIMIT_S):
                await self._tell(self)
            for process in self.processes.values():
                process.die(silently=False)
            self.tasks.cancel_scope.cancel()

    async def clients(self, count: int) -> list[Client]:
        """Connects so many clients."""
        return [await self.tasks.start(self._connect) for _ in range(count)]

    async def _connect(self, task_status: trio.TaskStatus[Client]) -> None:
        process = self._new_client()

        async def stay(client: Client, openers: Openers) -> None:
            self.processes[client] = process
            task_status.started(client)
            await trio.sleep_forever()

        await process.run(stay)


def tell(story: Callable[..., Awaitable[None]], *arguments: object, groups: int = 2) -> None:
    """Runs ``story(*arguments, world)``."""
    Story(partial(story, *arguments), groups).run()
