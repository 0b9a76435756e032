"""``run_in_thread`` does not end before its thread, so neither does the block around it."""

from __future__ import annotations

import asyncio
import re
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from pathlib import Path

import anyio
import pytest
import trio

import quorate.blocking
from quorate import SessionLost, run_in_thread
from quorate.router.client.driver import LEAVE_SECONDS
from quorate.testing import cluster
from tests.helpers.loops import both_loops
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def url():
    with cluster(1) as running:
        yield running.url


class Work:
    """A function that ends only after each interruption has had its effect."""

    def __init__(self, error=None):
        self.events, self._error = [], error
        self._begun, self._may_end, self._told = threading.Event(), threading.Event(), anyio.Event()

    def _work(self):
        self._begun.set()
        assert self._may_end.wait(GUARD_S)
        self.events.append("ended")
        if self._error is not None:
            raise self._error

    def _tell(self):
        self.events.append("told")
        self._told.set()

    async def run(self):
        try:
            await run_in_thread(self._work, on_cancel=self._tell)
            self.events.append("returned")
        finally:
            self.events.append("left")

    async def interrupt(self, *interruptions):
        assert await run_in_thread(self._begun.wait, GUARD_S)
        for interruption in interruptions:
            interruption()
            await self._told.wait()
            await anyio.wait_all_tasks_blocked()
        self._may_end.set()


IN_ORDER = ["told", "ended", "left"]


@both_loops
async def test_results_errors_and_context_cross_the_threads():
    variable = ContextVar("variable")
    variable.set(7)
    assert await run_in_thread(variable.get) == 7
    assert await run_in_thread(threading.get_ident) != threading.get_ident()
    with pytest.raises(ZeroDivisionError):
        await run_in_thread(divmod, 1, 0)


@both_loops
async def test_a_cancelled_scope_waits_for_the_thread_and_logs_its_error(monkeypatch):
    work, warnings = Work(ValueError("no paper")), []
    monkeypatch.setattr("quorate.router.client.threads.warn", warnings.append)
    async with anyio.create_task_group() as tasks:
        with anyio.CancelScope() as scope:
            tasks.start_soon(work.interrupt, scope.cancel)
            await work.run()
    assert work.events == IN_ORDER
    assert "ValueError: no paper" in warnings[0]


@both_loops
async def test_a_lost_block_waits_for_the_thread(url):
    work = Work()
    async with quorate.connect(url) as client, anyio.create_task_group() as tasks:
        tasks.start_soon(work.interrupt, client.session.lose)
        with pytest.raises(SessionLost):
            async with client.lock(client.session.id):
                await work.run()
    assert work.events == IN_ORDER


@pytest.mark.parametrize("order", ["task task task", "scope task", "task scope"])
@pytest.mark.parametrize("wrap", [lambda call: call, lambda call: asyncio.wait_for(call, GUARD_S)])
def test_repeated_cancellations_wait_for_the_thread_and_end_the_task(order, wrap):
    async def main():
        work, scope = Work(), anyio.CancelScope()

        async def run():
            with scope:
                await wrap(work.run())

        task = asyncio.create_task(run())
        await work.interrupt(*({"task": task, "scope": scope}[name].cancel for name in order.split()))
        await asyncio.wait([task])
        assert task.cancelled()
        assert work.events == IN_ORDER

    asyncio.run(main())


def test_ctrl_c_under_trio_waits_for_the_thread():
    @trio.lowlevel.enable_ki_protection
    def press():
        signal.raise_signal(signal.SIGINT)

    async def main():
        work = Work()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(work.interrupt, press, press)
            with pytest.raises(KeyboardInterrupt):
                await work.run()
        assert work.events == IN_ORDER

    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job ignores it.
    try:
        trio.run(main)
    finally:
        signal.signal(signal.SIGINT, previous)


@both_loops
async def test_a_cancelled_scope_starts_no_function():
    calls = []
    with anyio.CancelScope() as scope:
        scope.cancel()
        await run_in_thread(calls.append, 1)
    assert not calls


def test_a_function_that_is_cancelled_in_the_queue_never_runs():
    calls, is_free = [], threading.Event()

    async def main():
        asyncio.get_running_loop().set_default_executor(pool := ThreadPoolExecutor(1))
        pool.submit(is_free.wait, GUARD_S)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await run_in_thread(calls.append, 1)
        is_free.set()

    asyncio.run(main())
    assert not calls


def test_the_recipe_of_the_manual_keeps_its_lock_after_sigterm_until_the_thread_ends(url):
    page = (Path(__file__).parents[3] / "docs/use/client.md").read_text()
    recipe = re.search(r"### Threads inside a block.*?```python\n(.*?)```", page, re.DOTALL)[1]
    recipe = recipe.replace('"quorate://127.0.0.1:7400"', f"{url!r}, session_timeout=4")
    recipe = recipe.replace('print("billing", customer)', "print(customer, flush=True); input()")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (
        quorate.blocking.connect(url) as client,
        subprocess.Popen([sys.executable, "-c", recipe], **pipes) as program,
    ):
        lock = client.lock("guide billing")
        assert program.stdout.readline() == "alice\n"
        for _ in range(2):  # Together, the waits outlast the session timeout.
            program.terminate()
            with pytest.raises(TimeoutError):
                lock.acquire(timeout=3)
        assert program.communicate("\n", timeout=GUARD_S)[0] == ""
        assert program.returncode == 0
        assert lock.holder(timeout=GUARD_S) is None


@both_loops
async def test_closing_the_client_keeps_a_lock_until_the_thread_of_its_block_has_ended(url):
    begun, told, holders = threading.Event(), threading.Event(), []

    def work():
        begun.set()
        assert told.wait(GUARD_S)
        with quorate.blocking.connect(url) as other:
            with pytest.raises(TimeoutError):
                other.lock("closing").acquire(timeout=2 * LEAVE_SECONDS)
            holders.append(other.lock("closing").holder())

    async def request(client):
        with pytest.raises(SessionLost):
            async with client.lock("closing"):
                await run_in_thread(work, on_cancel=told.set)

    async with anyio.create_task_group() as tasks:
        is_closed = threading.Event()
        tasks.start_soon(run_in_thread, is_closed.wait, GUARD_S)  # It belongs to no block.
        async with quorate.connect(url) as client:
            tasks.start_soon(request, client)
            assert await run_in_thread(begun.wait, GUARD_S)
        is_closed.set()
        assert any(holders)
