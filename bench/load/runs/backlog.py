"""Prepares the backlog of tasks for the workloads ``drain`` and ``drain-transact``. The module works with
both trio and asyncio.

All tasks are submitted before the warm-up, so submitting them does not affect the workers' results or the
servers' costs. A short trial run estimates how many tasks the workers will need.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import anyio

from quorate.bench.load.runs.loops import Operation
from quorate.bench.load.runs.operations import BACKLOG
from quorate.bench.load.runs.recording import LoaderArguments, LoadFailed, value_of
from quorate.bench.load.targets.preparation import TASKS_WAITING, Preparation
from quorate.primitives.types.work_queue.machine import SUBMIT_MAX
from quorate.router.client.openers import Openers

TRIAL_SECONDS: Final = 0.5
MARGIN: Final = 3
"""A safety factor for the size of the backlog. The backlog suffices even if the workers run this many times
as fast as in the trial run."""


@asynccontextmanager
async def fill_backlog(
    client: Openers, workers: Sequence[Operation], arguments: LoaderArguments
) -> AsyncIterator[list[Operation]]:
    """Fills the backlog, and clears the remaining tasks when the block exits. Yields the workers' operations.
    If the backlog runs out, they raise LoadFailed instead of waiting for a task."""
    jobs, preparation = client.work_queue(arguments.prefix + BACKLOG), Preparation.from_arguments(arguments)
    batch = [value_of(arguments.shape)] * SUBMIT_MAX

    async def fill(wanted: int) -> int:
        with preparation.expect_answer():
            size = await jobs.size()
        while size < wanted:
            await preparation.call(partial(jobs.submit_many, batch))
            size += len(batch)
        return size

    remaining = await fill(TASKS_WAITING)
    with preparation.expect_answer(after=TRIAL_SECONDS):
        rate = await _measure_rate(workers, remaining)
    remaining = await fill(TASKS_WAITING + round(MARGIN * rate * (arguments.warm_up + arguments.seconds)))

    async def work(worker: Operation) -> None:
        nonlocal remaining
        if not remaining:
            raise LoadFailed("the backlog ran dry: the workers were far slower in the trial; measure again")
        remaining -= 1
        await worker()

    yield [partial(work, worker) for worker in workers]
    await preparation.call(jobs.clear)


async def _measure_rate(workers: Sequence[Operation], max_tasks: int) -> float:
    """Runs the workers briefly, and returns how many tasks they complete per second. The trial uses up at
    most ``max_tasks`` tasks."""
    began, taken = time.perf_counter(), 0

    async def repeat(worker: Operation) -> None:
        nonlocal taken
        while taken < max_tasks and time.perf_counter() < began + TRIAL_SECONDS:
            taken += 1
            await worker()

    async with anyio.create_task_group() as tasks:
        for worker in workers:
            tasks.start_soon(repeat, worker)
    return taken / (time.perf_counter() - began)
