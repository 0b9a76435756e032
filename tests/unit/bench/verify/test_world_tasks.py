"""Callers on the event heap: cancelled where they wait, never resumed twice, gone with their process."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from random import Random
from typing import Any

import pytest

from quorate.bench.verify.workloads.runtime import TimeLimit
from quorate.bench.verify.world.clock import Heap
from quorate.bench.verify.world.tasks import Cancelled, Future, SimRuntime, Task


class FreeProcess:
    """A process that never pauses."""

    def __init__(self, heap: Heap) -> None:
        self.heap = heap
        self.tasks: list[Task[Any]] = []

    def after(self, delay_ms: int, action: Callable[[], None]) -> None:
        self.heap.after(delay_ms, action)

    def track(self, task: Task[Any]) -> None:
        self.tasks.append(task)

    def run_batched(self, action: Callable[[], None]) -> None:
        action()


def runtime() -> tuple[Heap, FreeProcess, SimRuntime]:
    heap = Heap()
    process = FreeProcess(heap)
    return heap, process, SimRuntime(heap, Random(1), process)


def test_calls_are_cancelled_at_their_time_limit() -> None:
    heap, _, stands = runtime()
    cleaned: list[int] = []

    async def slow(delay_ms: int) -> int:
        try:
            await stands.sleep_ms(delay_ms)
        except Cancelled:
            await stands.sleep_ms(7)
            cleaned.append(heap.now_ms)
            raise
        return delay_ms

    async def main() -> None:
        assert await stands.within(100, lambda: slow(40)) == 40
        with pytest.raises(TimeLimit):
            await stands.within(100, lambda: slow(400))

    ended: list[Task[None]] = []
    Task(main(), ended.append).start()
    heap.run_until(1000)
    assert [task.error for task in ended] == [None]
    assert cleaned == [147]


def test_dropped_task_never_goes_on() -> None:
    heap, _, stands = runtime()
    went_on: list[bool] = []

    async def main() -> None:
        await stands.sleep_ms(5)
        went_on.append(True)

    task = Task(main(), lambda _: went_on.append(False))
    task.start()
    task.drop()
    heap.run_until(100)
    task.cancel()
    assert went_on == []


def test_pause_resumed_before_it_is_awaited_does_not_wait() -> None:
    async def main(pause: Future) -> int:
        found: int = await pause
        return found

    pause = Future()
    pause.resume(3)
    pause.resume(4)
    ended: list[int | None] = []
    Task(main(pause), lambda task: ended.append(task.result)).start()
    assert ended == [3]


def test_error_of_a_call_reaches_its_caller() -> None:
    heap, _, stands = runtime()

    async def fails() -> None:
        await stands.sleep_ms(1)
        raise ValueError("as it is")

    async def main() -> str:
        try:
            await stands.within(10, fails)
        except ValueError as error:
            return str(error)
        return ""

    ended: list[str | None] = []
    Task(main(), lambda task: ended.append(task.result)).start()
    heap.run_until(100)
    assert ended == ["as it is"]


def test_concurrent_calls_all_end_before_their_caller_continues() -> None:
    heap, process, stands = runtime()
    ended: list[int] = []

    async def call(delay_ms: int) -> None:
        if delay_ms:
            await stands.sleep_ms(delay_ms)
        ended.append(delay_ms)

    async def main() -> int:
        await stands.together([partial(call, delay_ms) for delay_ms in (30, 0, 10, 20)])
        await stands.together([partial(call, 0)] * 2)
        return heap.now_ms

    finished: list[Task[int]] = []
    Task(main(), finished.append).start()
    heap.run_until(100)
    assert [task.result for task in finished] == [30]
    assert ended == [0, 10, 20, 30, 0, 0]
    assert len(process.tasks) == 6


def test_concurrent_calls_are_cancelled_with_their_caller_and_pass_on_errors() -> None:
    heap, _, stands = runtime()
    gone: list[int] = []

    async def call(delay_ms: int) -> None:
        try:
            await stands.sleep_ms(delay_ms)
        except Cancelled:
            gone.append(delay_ms)
            raise
        if delay_ms == 5:
            raise ValueError("as it is")

    async def main() -> str:
        with pytest.raises(TimeLimit):
            await stands.within(50, lambda: stands.together([partial(call, ms) for ms in (10, 60, 70)]))
        try:
            await stands.together([partial(call, ms) for ms in (5, 9)])
        except ValueError as error:
            return f"{error} at {heap.now_ms}"
        return ""

    finished: list[Task[str]] = []
    Task(main(), finished.append).start()
    heap.run_until(200)
    assert [task.result for task in finished] == ["as it is at 59"]
    assert gone == [60, 70]


def test_a_waiting_task_leaves_the_callers_context_unchanged():
    variable, future = ContextVar("variable", default="outside"), Future()

    async def wait():
        variable.set("inside")
        await future
        return variable.get()

    task = Task(wait(), lambda _: None)
    task.start()
    assert variable.get() == "outside"
    future.resume()
    assert task.result == "inside"
