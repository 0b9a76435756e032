"""Ordinary blocks work when refinements fail their checks, and other blocks are served safely or refused."""

from __future__ import annotations

import asyncio
import gc
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from inspect import isgeneratorfunction
from uuid import uuid4

import anyio
import pytest

import quorate.blocking
from quorate import QuorateError, SessionLost
from quorate.primitives.runtime import cancelling, checks, frames, swallowing
from tests.cluster.held_blocks import Delegating, blocks_of, check_free, connected, rows
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.loops import both_loops
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

CLIENT_TESTS = (
    "tests/blocking/test_calls.py",
    "tests/blocking/test_interrupted_calls.py",
    "tests/cluster/locks/test_blocks_left_elsewhere.py",
    "tests/cluster/watches/test_cached_maps.py",
    "tests/cluster/calls/test_every_style.py",
    "tests/cluster/locks/test_lost_blocks.py",
    "tests/unit/primitives/locks/test_election_handle.py",
    "tests/unit/primitives/groups/test_group_handle.py",
    "tests/unit/primitives/locks/test_latch_and_barrier.py",
    "tests/unit/primitives/locks/test_lock_handle.py",
    "tests/unit/primitives/locks/test_locks.py",
    "tests/unit/primitives/locks/test_read_write_lock.py",
    "tests/unit/primitives/locks/test_semaphore.py",
    "tests/unit/primitives/work_queues/test_work_queue_handle.py",
    "tests/unit/router/test_client_asyncio.py",
    "tests/unit/router/test_client_grants.py",
)
READERS = {
    "bytecode": [frames.is_entering, frames.is_leaving, frames.is_at_yield],
    "stacks": [frames.callbacks_of],
    "collector": [frames.iter_await_chain, swallowing.list_handled_errors, swallowing.list_enclosing_groups],
    "scopes": [cancelling._iter_cancel_statuses, cancelling.iter_anyio_scopes],
}
"""The functions that read each kind of internals."""
READERS["all"] = [swallowing.after_step, *(reader for kind in READERS.values() for reader in kind)]


@pytest.fixture
def url(node):
    return f"{node.url.rstrip('/')}/n{uuid4().hex}"


def forget_checks():
    for cached in checks.passes_check, checks.check_frames, checks.check_generators, checks._check_cancelling:
        cached.cache_clear()
    checks._failures.clear()


@pytest.fixture
def changed(request, monkeypatch):
    """As after a release that has changed some internals, or all: reading them raises."""

    def gone(*_):
        raise AttributeError("it is gone")

    def gone_later(*_):
        raise AttributeError("it is gone")
        yield

    for reader in READERS[getattr(request, "param", "all")]:
        monkeypatch.setattr(
            reader, "__code__", (gone_later if isgeneratorfunction(reader) else gone).__code__
        )
    monkeypatch.setattr("structlog.is_configured", lambda: False)
    forget_checks()
    yield
    forget_checks()


@asynccontextmanager
async def decorated(handle):
    async with handle as grant:
        yield grant


def test_the_ordinary_tests_pass_with_all_refinements_off():
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--part=all", "--ordinary", *CLIENT_TESTS],
        cwd=ROOT,
        env=environment(QUORATE_REFINEMENTS="off", PYTHONPATH=str(ROOT), PYTEST_ADDOPTS="--tb=short"),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-2000:]


@both_loops
@pytest.mark.parametrize("changed", READERS, indirect=True)
async def test_every_kind_of_block_runs_and_a_lost_one_is_cancelled(url, changed):
    async with connected(url) as client:
        for block in await blocks_of(client):
            async with block:
                pass
        await check_free(client)
        with pytest.raises(SessionLost):
            async with client.lock("lock"):
                client.session.lose()
                await anyio.sleep_forever()


@both_loops
async def test_a_failed_check_is_logged_once(url, changed, caplog):
    async with connected(url) as client:
        for _ in range(2):
            async with client.lock("lock"):
                pass
    assert caplog.text.count("by hand leaves: enter the grant instead of the handle, or upgrade Quorate") == 1
    assert len(set(caplog.messages)) == len(caplog.messages)


@both_loops
@pytest.mark.parametrize("wrap", [lambda same: same, Delegating, decorated])
async def test_tasks_that_share_a_handle_release_their_own_permits(url, changed, wrap):
    async def hold(task_status):
        leave, left = anyio.Event(), anyio.Event()
        async with wrap(permits) as outer:
            async with wrap(permits):
                pass
            task_status.started((outer.token, leave, left))
            await leave.wait()
        left.set()

    async with connected(url) as client, anyio.create_task_group() as group:
        permits = client.semaphore("permits", permits=5)
        blocks = [await group.start(hold) for _ in range(4)]
        for at in 1, 0, 1, 0:
            _, leave, left = blocks.pop(at)
            leave.set()
            await left.wait()
            assert {holder.token async for holder in permits.holders()} == {token for token, *_ in blocks}


@both_loops
async def test_a_block_that_nothing_could_cancel_is_refused_and_holds_nothing(url, changed):
    async with connected(url) as client, AsyncExitStack() as stack:
        lock = client.lock("lock")
        for enter in stack.enter_async_context, lambda block: anext(rows(block)):
            with pytest.raises(QuorateError, match="write `async with` directly in a coroutine"):
                await enter(lock)
            assert await lock.holder() is None


@both_loops
@pytest.mark.parametrize("changed", ["bytecode", "stacks", "collector"], indirect=True)
async def test_an_exit_stack_needs_only_the_cancel_scopes(url, changed):
    async with connected(url) as client:
        with pytest.raises(SessionLost):
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(decorated(client.lock("lock")))
                client.session.lose()
                await anyio.sleep_forever()


def test_threads_that_share_a_handle_release_their_own_permits(url, changed):
    def hold(_):
        with permits as own:
            inside.wait(GUARD_S)
            assert own.token in {holder.token for holder in permits.holders()}
        return own.state

    with quorate.blocking.connect(url) as client, ThreadPoolExecutor(4) as threads:
        permits, inside = client.semaphore("permits", permits=4), threading.Barrier(4)
        assert set(threads.map(hold, range(12))) == {"released"}


def test_an_exit_that_fits_several_blocks_releases_none(url, changed):
    with quorate.blocking.connect(url) as client:
        permits, stack = client.semaphore("permits", permits=2), ExitStack()
        stack.enter_context(permits)
        with permits:
            with pytest.raises(RuntimeError, match=r"`with lock\.acquire\(\)`"):
                stack.pop_all().close()
            assert permits.available() == 0


def test_asking_how_a_task_ended_leaves_its_error_for_asyncio_to_log(caplog):
    async def invert(number):
        return 1 / number

    async def main():
        tasks = [asyncio.create_task(invert(number)) for number in (1, 0)]
        await asyncio.wait(tasks)
        return [frames.has_returned(task) for task in tasks]

    assert asyncio.run(main()) == [True, False]
    gc.collect()
    assert "never retrieved" in caplog.text
