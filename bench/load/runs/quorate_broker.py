"""Quorate's work queue in the workloads of ``brokers.py``."""

from __future__ import annotations

from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from itertools import batched
from typing import Any, Final

import anyio

from quorate.bench.load.runs.brokers import Handler
from quorate.bench.load.runs.recording import LoaderArguments, key_names, value_of
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.workloads import BULK_TASKS
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.types.work_queue.handle import Task, WorkQueue
from quorate.router.client.openers import Openers

LANES_BESIDE_BLOCKED: Final = 10
"""The number of lanes that ``serve-blocked`` drains."""
_CALLS_AT_ONCE: Final = 64
_YEAR_SECONDS: Final = 365 * 86_400


class QuorateBroker:
    """Implements ``Broker``."""

    failures: Final = (QuorateError,)

    def __init__(self, jobs: WorkQueue, shape: Shape) -> None:
        self._jobs: Final = jobs
        self._value: Final = value_of(shape)
        lanes = {"serve-lanes": shape.keys, "serve-blocked": LANES_BESIDE_BLOCKED}.get(shape.workload, 0)
        self._lanes: Final = key_names(lanes)

    def submit(self) -> Coroutine[Any, Any, int]:
        return self._jobs.submit(self._value)

    async def submit_many(self, count: int) -> None:
        if not self._lanes:
            for left in range(count, 0, -BULK_TASKS):
                await self._jobs.submit_many([self._value] * min(left, BULK_TASKS))
            return
        each, rest = divmod(count, len(self._lanes))
        calls = (
            partial(self._jobs.submit_many, [self._value] * (each + (number < rest)), lane=lane)
            for number, lane in enumerate(self._lanes[:count])
        )
        for some in batched(calls, _CALLS_AT_ONCE, strict=False):
            await run_concurrently(some)

    async def block(self, count: int) -> None:
        """Submits tasks that cannot start: half behind a sequence's delayed task, half in a full lane."""
        jobs, value = self._jobs, self._value
        await jobs.submit(value, sequence="blocked", delay=_YEAR_SECONDS)
        await jobs.submit_many([value] * (count // 2), sequence="blocked")
        await jobs.set_lane_limits("blocked", running=0)
        await jobs.submit_many([value] * (count - count // 2), lane="blocked")

    async def drain(self, handler: Handler, concurrency: int, count: int) -> None:
        done = anyio.Event()

        async def handle(task: Task) -> None:
            nonlocal count
            await handler()
            count -= 1
            if not count:
                done.set()

        await self._jobs.serve(handle, concurrency=concurrency, until=done.wait)

    async def listen(self, handler: Handler) -> None:
        await self._jobs.serve(lambda _: handler())


@asynccontextmanager
async def open_broker(client: Openers, arguments: LoaderArguments) -> AsyncIterator[QuorateBroker]:
    """Yields the workload's queue, and clears it when the block exits."""
    shape = arguments.shape
    jobs = client.work_queue(f"{arguments.prefix}bench-{shape.workload}")
    await jobs.clear()
    broker = QuorateBroker(jobs, shape)
    if shape.workload == "serve-blocked":
        await broker.block(shape.keys)
    yield broker
    await jobs.clear()
