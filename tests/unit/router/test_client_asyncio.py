"""What only asyncio does to a client: cancelling tasks whose result has arrived, and ending loops early."""

from __future__ import annotations

import asyncio
import os
import queue
import signal
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, cast

import anyio.to_thread
import pytest
import trio

import quorate
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.types.lock.handle import Lock
from quorate.router.client.asyncio_driver import AsyncioDriver
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving, until
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.slow


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Callable[[Awaitable[Any]], Any]:
    """Runs a coroutine in a new event loop, which must end without a task."""
    if request.param == "asyncio":
        return asyncio.run
    return pytest.importorskip("uvloop").run


@contextmanager
def serving_elsewhere(cluster: ModelCluster) -> Iterator[str]:
    """Serves in a thread with an event loop of its own. Yields the URL."""
    urls: queue.Queue[str] = queue.Queue()
    ended = trio.Event()
    tokens: list[trio.lowlevel.TrioToken] = []

    async def serve() -> None:
        tokens.append(trio.lowlevel.current_trio_token())
        async with serving(cluster) as server:
            urls.put(server.url)
            await ended.wait()

    thread = threading.Thread(target=trio.run, args=(serve,))
    thread.start()
    try:
        yield urls.get(timeout=GUARD_S)
    finally:
        tokens[0].run_sync_soon(ended.set)
        thread.join()


def cancel_at_outcome(monkeypatch: pytest.MonkeyPatch, task: asyncio.Task[Any]) -> None:
    """Cancels ``task`` right after its call's outcome has arrived, before the task runs again."""
    finish = AsyncioDriver._finish

    def cancelling(driver: AsyncioDriver, waiting: Any, call: Any) -> None:
        finish(driver, waiting, call)
        if call.deferred and call.answer is not None:
            monkeypatch.setattr(AsyncioDriver, "_finish", finish)
            assert task.cancel()

    monkeypatch.setattr(AsyncioDriver, "_finish", cancelling)


@pytest.mark.parametrize("waits", [False, True])
def test_a_lock_that_was_granted_as_its_task_was_cancelled_is_given_back(
    run: Callable[..., Any], monkeypatch: pytest.MonkeyPatch, waits: bool
) -> None:
    async def main() -> None:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            lock = client.lock("l")
            held = await lock.acquire()
            task = asyncio.ensure_future(lock.acquire())
            if waits:
                await until(lambda: any(group.deferred for group in server.cluster.groups.values()))
            cancel_at_outcome(monkeypatch, task)
            await held.release()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert await lock.holder() is None

    run(main())


def test_an_element_that_arrived_as_its_taker_was_cancelled_stays_in_the_queue(
    run: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            line = client.queue("q")
            await line.offer("first")
            await line.offer("second")
            task = asyncio.ensure_future(line.take())
            cancel_at_outcome(monkeypatch, task)
            with pytest.raises(asyncio.CancelledError):
                await task
            assert [await line.take(), await line.take()] == ["first", "second"]

    run(main())


def test_time_limits_and_failing_groups_leave_neither_waiters_nor_locks(run: Callable[..., Any]) -> None:
    async def main() -> None:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            lock = client.lock("l")
            async with lock:
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.05):
                        await lock.acquire()
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(lock.acquire(), 0.05)
            entered = asyncio.Event()

            async def hold() -> None:
                async with lock:
                    entered.set()
                    await asyncio.sleep(100)

            async def fail() -> None:
                await entered.wait()
                raise KeyError("mine")

            with pytest.raises(ExceptionGroup) as caught:
                async with asyncio.TaskGroup() as group:
                    group.create_task(hold())
                    group.create_task(fail())
            assert [type(error) for error in caught.value.exceptions] == [KeyError]
            assert await lock.try_acquire() is not None

    run(main())


def test_a_main_function_that_returns_first_still_ends_the_session(run: Callable[..., Any]) -> None:
    cluster = ModelCluster()

    async def main(url: str) -> None:
        held = asyncio.Event()

        async def hold() -> None:
            async with quorate.connect(url) as client, client.lock("l"):
                held.set()
                await asyncio.sleep(100)

        holding.append(asyncio.create_task(hold()))
        await held.wait()

    holding: list[asyncio.Task[None]] = []
    with serving_elsewhere(cluster) as url:
        run(main(url))
        assert holding[0].cancelled()
        assert not any(group.applier.sessions for group in cluster.groups.values())


def test_an_interrupt_ends_the_session_and_is_raised(run: Callable[..., Any]) -> None:
    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    cluster = ModelCluster()

    async def main() -> None:
        async with serving(cluster) as server, quorate.connect(server.url) as client, client.lock("l"):
            asyncio.get_running_loop().call_later(0.05, signal.raise_signal, signal.SIGINT)
            await client.queue("q").take()

    try:
        with pytest.raises(KeyboardInterrupt):
            run(main())
    finally:
        signal.signal(signal.SIGINT, former)
    assert not any(group.applier.sessions for group in cluster.groups.values())


def test_a_client_names_the_remedy_where_it_does_not_belong() -> None:
    async def main() -> quorate.Client:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            counter = client.counter("c")
            assert await counter.increment() == 1

            def elsewhere() -> None:
                for run in (asyncio.run, lambda call: trio.run(lambda: call)):
                    with pytest.raises(RuntimeError, match=r"another asyncio loop.*quorate\.blocking"):
                        run(counter.increment())

            thread = threading.Thread(target=elsewhere)
            thread.start()
            await asyncio.to_thread(thread.join)
            assert await counter.increment() == 2
            return client

    client = asyncio.run(main())
    with pytest.raises(quorate.ClientClosed, match="block has ended"):
        asyncio.run(client.counter("c").increment())
    with pytest.raises(RuntimeError, match="needs trio or asyncio"):
        quorate.connect("quorate://127.0.0.1").__aenter__().send(None)


def test_a_connection_that_was_not_entered_says_how() -> None:
    connection: Any = quorate.connect("quorate://127.0.0.1")
    with pytest.raises(AttributeError, match="async with"):
        connection.map("users")
    with pytest.raises(TypeError, match="async with"), connection:
        pass
    with pytest.raises(TypeError, match="async with"):
        connection.__await__()
    lock: Any = Lock(cast(ClientPort, None), "", "l")
    with pytest.raises(TypeError, match="async with` for <lock l>"), lock:
        pass


@pytest.mark.parametrize("loop", ["asyncio", "trio"])
def test_a_forked_child_neither_uses_nor_disturbs_its_parents_connections(loop: str) -> None:
    async def main() -> None:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            assert await client.counter("c").increment() == 1
            pid = os.fork()
            if not pid:  # Here is no test any more: only the exit code tells.
                try:
                    links = client._driver._links.values()
                    files = [os.readlink(f"/proc/self/fd/{link.fileno()}") for link in links]
                    await client.counter("c").increment()
                except quorate.Unavailable as error:
                    os._exit(0 if "forked" in str(error) and set(files) == {os.devnull} else 2)
                finally:
                    os._exit(3)
            _, status = await anyio.to_thread.run_sync(os.waitpid, pid, 0)
            assert os.waitstatus_to_exitcode(status) == 0
            assert await client.counter("c").increment() == 2

    if loop == "trio":
        trio.run(main)
    else:
        asyncio.run(main())


def test_a_call_that_follows_an_answer_leaves_in_the_same_pass_of_the_loop(run: Callable[..., Any]) -> None:
    async def main() -> None:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            counter, sends = client.counter("c"), []
            await counter.increment()
            await counter.increment()
            asyncio.get_running_loop().call_soon(
                lambda: sends.extend(c.sends for c in client.driver._waiting)
            )
            await counter.increment()
            assert sends == [1]

    run(main())
