"""The workloads that compare work queues, for any system that implements :class:`Broker`. The module works
with both trio and asyncio."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Final, Protocol

import anyio
import trio

from quorate.bench.load.runs import loops
from quorate.bench.load.runs.recording import OPERATIONS_MAX, Latencies, LoaderArguments, LoadFailed
from quorate.bench.load.runs.results import Load
from quorate.bench.load.runs.workloads import BULK_TASKS
from quorate.primitives.runtime.frames import running_trio

Handler = Callable[[], Awaitable[object]]
_FIRST_TRIAL_TASKS: Final = 200
_GROWTH_MAX: Final = 10
"""A trial has at most this many times the tasks of the previous one."""


class Broker(Protocol):
    """An empty work queue, used in the fastest way that its Python client offers."""

    @property
    def failures(self) -> loops.Failures:
        """The errors that count as a failed call."""

    def submit(self) -> Coroutine[Any, Any, object]:
        """Submits one task, and waits for the confirmation."""

    async def submit_many(self, count: int) -> object:
        """Submits ``count`` tasks, and waits until all are confirmed."""

    async def drain(self, handler: Handler, concurrency: int, count: int) -> None:
        """Calls ``handler`` for each of ``count`` tasks. Returns when the servers have confirmed their
        completions."""

    async def listen(self, handler: Handler) -> None:
        """Calls ``handler`` for each task as soon as it is submitted, until it is cancelled."""


async def measure(
    broker: Broker, arguments: LoaderArguments, begun: Callable[[], None], ended: Callable[[], None]
) -> Load:
    """Runs one of the workloads in ``BROKER_WORKLOADS``. Raises LoadFailed, or an error of the broker."""
    workload, callers = arguments.shape.workload, arguments.shape.callers
    repeat = partial(loops.measure, arguments=arguments, begun=begun, failures=broker.failures, ended=ended)
    if workload == "submit":
        return await repeat([broker.submit] * callers)
    if workload == "submit-bulk":
        return await repeat([partial(broker.submit_many, BULK_TASKS)] * callers)
    if workload == "serve-calm":
        return await _measure_starts(broker, repeat)
    count, seconds = _FIRST_TRIAL_TASKS, 0.0
    while not seconds or seconds < arguments.warm_up / 2:  # The trials are the warm-up.
        if seconds:
            count = int(count * min(arguments.warm_up / seconds, _GROWTH_MAX))
        seconds = (await _measure_drain(broker, callers, count)).seconds
    count = min(max(int(count * arguments.seconds / seconds), _FIRST_TRIAL_TASKS), OPERATIONS_MAX)
    return await _measure_drain(broker, callers, count, begun, ended)


async def _measure_drain(
    broker: Broker,
    concurrency: int,
    count: int,
    begun: Callable[[], None] = lambda: None,
    ended: Callable[[], None] = lambda: None,
) -> Load:
    """Submits ``count`` tasks, and then times their drain. A latency is the time between two starts."""
    await broker.submit_many(count)
    pause = trio.lowlevel.checkpoint if running_trio() else partial(asyncio.sleep, 0)
    gaps, last = Latencies(), 0.0

    def handle() -> Awaitable[None]:
        nonlocal last
        before, last = last, time.perf_counter()
        gaps.record(last - before)
        return pause()

    begun()
    cpu, began = time.process_time(), time.perf_counter()
    last = began
    await broker.drain(handle, concurrency, count)
    seconds, cpu = time.perf_counter() - began, time.process_time() - cpu
    ended()
    if len(gaps) != count:
        raise LoadFailed(f"{len(gaps):,} handlers ran for {count:,} tasks; measure again")
    return gaps.to_load(count, seconds, cpu_seconds=cpu)


async def _measure_starts(broker: Broker, repeat: Callable[[list[loops.Operation]], Awaitable[Load]]) -> Load:
    """Times each task from its submission until its handler starts."""
    started = anyio.Event()

    async def handle() -> None:
        started.set()

    async def submit_and_wait() -> None:
        nonlocal started
        started = anyio.Event()
        tasks.start_soon(broker.submit)  # The handler may start before the confirmation arrives.
        await started.wait()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(broker.listen, handle)
        load = await repeat([submit_and_wait])
        tasks.cancel_scope.cancel()
    return load
