"""``serve`` follows the same rules under trio, under asyncio and with threads."""

from __future__ import annotations

import asyncio
import random
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

import anyio
import pytest

import quorate
import quorate.blocking
from quorate import WorkStats
from quorate.testing import Node
from tests.helpers.chance import SEED
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

CLIENTS = ("trio", "asyncio", "threads")
Step = Callable[[Any], object]
"""The synchronous part of a handler. If it returns an ``Event``, the handler waits for that."""


@pytest.fixture
def jobs(node: Node, request: pytest.FixtureRequest) -> Iterator[quorate.blocking.WorkQueue]:
    with quorate.blocking.connect(node.url, session_timeout=10 * GUARD_S) as client:
        yield client.work_queue(request.node.name)


def serve(kind: str, node: Node, name: str, step: Step, stop: threading.Event, **options: Any) -> None:
    """Runs a worker of that kind until ``stop`` is set."""

    def handle_in_thread(task: Any) -> object:
        result = step(task)
        if not isinstance(result, threading.Event):
            return result
        task.on_lost(result.set)
        return result.wait(GUARD_S)

    async def wait(event: threading.Event) -> bool:
        with anyio.fail_after(GUARD_S):
            while not event.is_set():
                await anyio.sleep(0.005)
        return True

    async def handle(task: Any) -> object:
        result = step(task)
        return await wait(result) if isinstance(result, threading.Event) else result

    async def main() -> None:
        async with quorate.connect(node.url, session_timeout=10 * GUARD_S) as client:
            await client.work_queue(name).serve(handle, until=lambda: wait(stop), **options)

    if kind == "threads":
        with quorate.blocking.connect(node.url, session_timeout=10 * GUARD_S) as client:
            client.work_queue(name).serve(handle_in_thread, until=stop.wait, timeout=GUARD_S, **options)
    else:
        anyio.run(main, backend=kind)


@pytest.mark.parametrize("kind", CLIENTS)
def test_results_are_stored_and_an_error_fails_only_its_task(
    kind: str, node: Node, jobs: Any, caplog: pytest.LogCaptureFixture
) -> None:
    ids, stop = jobs.submit_many([1, 0, 2, 3], keep_result=600), threading.Event()

    def divide(task: Any) -> int:
        if task.value == 3:
            stop.set()
        return 6 // task.value

    serve(kind, node, jobs.name, divide, stop, retry_in=None)
    assert jobs.stats() == WorkStats(dead=1, submitted=4, completed=3)
    assert [jobs.result(id) for id in (ids[0], *ids[2:])] == [6, 3, 2]
    assert jobs.get(ids[1]).error.startswith("ZeroDivisionError")
    assert "in divide" in caplog.text


@pytest.mark.parametrize("kind", CLIENTS)
def test_handlers_run_at_once_and_finish_after_the_stop(kind: str, node: Node, jobs: Any) -> None:
    jobs.submit_many(range(50))
    stop, started = threading.Event(), list[int]()

    def wait_for_the_others(task: Any) -> threading.Event:
        started.append(task.value)
        if len(started) == 5:
            stop.set()
        return stop

    serve(kind, node, jobs.name, wait_for_the_others, stop, concurrency=5)
    assert sorted(started) == list(range(len(started)))
    assert jobs.stats() == WorkStats(ready=50 - len(started), submitted=50, completed=len(started))
    assert {task.attempts for task in jobs.tasks()} <= {0}


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_removal_ends_only_its_handler(kind: str, node: Node, jobs: Any) -> None:
    jobs.submit_many(["removed", "next"])
    stop = threading.Event()

    def hang_or_stop(task: Any) -> threading.Event | None:
        if task.value == "next":
            return stop.set()
        jobs.remove(task.id)
        return threading.Event()

    serve(kind, node, jobs.name, hang_or_stop, stop)
    assert jobs.stats() == WorkStats(submitted=2, completed=1)


@pytest.mark.parametrize("kind", CLIENTS)
def test_an_exit_ends_the_worker_and_returns_the_other_tasks(kind: str, node: Node, jobs: Any) -> None:
    jobs.submit_many(range(10))
    stop = threading.Event()

    def hang_or_exit(task: Any) -> threading.Event:
        if task.value == 2:
            raise SystemExit(0)
        return threading.Event()

    with pytest.RaisesGroup(SystemExit, allow_unwrapped=True, flatten_subgroups=True):
        serve(kind, node, jobs.name, hang_or_exit, stop, concurrency=3)
    stop.set()
    assert [(task.state, task.attempts) for task in jobs.tasks()] == [("ready", 0)] * 10


def test_asyncio_cancels_a_handler_once_and_loses_no_task_at_any_moment(node: Node, jobs: Any) -> None:
    jobs.submit_many(range(2000))
    chance, begun, cleaned, finished = random.Random(SEED), list[int](), list[int](), list[int]()

    async def handle(task: quorate.Task) -> None:
        begun.append(task.value)
        try:
            await asyncio.sleep(chance.choice([0, 0, 0.001]))
        except asyncio.CancelledError:
            await asyncio.sleep(0.001)
            cleaned.append(task.value)
            raise
        finished.append(task.value)

    async def main() -> None:
        async with quorate.connect(node.url, session_timeout=10 * GUARD_S) as client:
            queue = client.work_queue(jobs.name)
            for _ in range(15):
                worker = asyncio.create_task(queue.serve(handle, concurrency=chance.choice([1, 20])))
                for _ in range(2):  # A second cancellation must not interrupt the worker's own cleanup.
                    await asyncio.sleep(chance.random() / 50 if not worker.cancelling() else 0)
                    worker.cancel()
                with suppress(asyncio.CancelledError):
                    await worker
            async with asyncio.timeout(GUARD_S):  # A slow cluster may confirm after the worker has ended.
                while (await queue.stats()).assigned:
                    await asyncio.sleep(0.01)

    asyncio.run(main())
    assert sorted(begun) == sorted(cleaned + finished)
    assert jobs.stats() == WorkStats(ready=2000 - len(set(finished)), submitted=2000, completed=len(finished))
    assert {task.attempts for task in jobs.tasks()} <= {0}


def test_a_thread_keeps_its_task_until_it_ends_although_the_client_closes(node: Node, jobs: Any) -> None:
    jobs.submit("task")
    caller, seen = ContextVar[str]("caller"), list[object]()
    caller.set("mine")

    def handle(task: quorate.blocking.Task) -> None:
        lost = threading.Event()
        task.on_lost(lost.set)
        closer.start()
        seen.extend([caller.get(), lost.wait(GUARD_S), task.lost, jobs.stats().assigned])

    with quorate.blocking.connect(node.url, session_timeout=10 * GUARD_S) as client:
        closer = threading.Thread(target=client.close)
        with pytest.raises(quorate.ClientClosed):
            client.work_queue(jobs.name).serve(handle)
    closer.join()
    task = jobs.take(timeout=GUARD_S)
    assert (seen, task.attempt) == (["mine", True, True, 1], 1)


def test_threads_refuse_async_functions(jobs: Any) -> None:
    for options in ({"handler": asyncio.sleep}, {"handler": print, "until": asyncio.Event().wait}):
        with pytest.raises(TypeError, match="nothing would await"):
            jobs.serve(**options)
