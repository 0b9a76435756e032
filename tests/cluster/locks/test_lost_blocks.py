"""Under asyncio, a block that loses what it holds is cancelled once, and its cleanup runs."""

from __future__ import annotations

import asyncio
import gc
import threading
import time
import weakref
from contextlib import AsyncExitStack, suppress

import anyio
import pytest

import quorate
from quorate import Client, QuorateError, SessionLost
from quorate.primitives.runtime import cancelling, checks, frames
from tests.cluster.held_blocks import connected
from tests.helpers.loops import both_loops
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


def on_asyncio(url, story, has_failed_group=False):
    """Before Python 3.13, a task group that has failed leaves the count of cancellations too high."""

    async def main():
        async with asyncio.timeout(GUARD_S), quorate.connect(url, session_timeout=10 * GUARD_S) as client:
            await story(client)
        assert has_failed_group or asyncio.current_task().cancelling() == 0

    asyncio.run(main())


async def serve(done):
    try:
        await asyncio.Event().wait()
    finally:
        for _ in range(3):
            await asyncio.sleep(0.01)
        done.append("cleaned up")


async def task_of(client):
    await client.work_queue("tasks").submit(1)
    return await client.work_queue("tasks").take()


BLOCKS = {
    "lock": lambda client: client.lock("lock"),
    "locks": lambda client: client.locks("a", "b"),
    "permit": lambda client: client.semaphore("one"),
    "key": lambda client: client.map("keys").lock("key"),
    "writer": lambda client: client.read_write_lock("w").write(),
    "leader": lambda client: client.election("leader").campaign(),
    "member": lambda client: client.group("group").join("member"),
    "task": task_of,
}


@pytest.mark.parametrize("kind", BLOCKS)
@pytest.mark.parametrize("is_stacked", [False, True])
def test_the_cleanup_of_a_lost_block_may_wait(url, kind, is_stacked):
    async def story(client):
        block, done = BLOCKS[kind](client), []
        block = await block if asyncio.iscoroutine(block) else block
        with pytest.raises(SessionLost):
            async with AsyncExitStack() if is_stacked else block as entered:
                if is_stacked:
                    await entered.enter_async_context(block)
                client.session.lose()
                await serve(done)
        assert done == ["cleaned up"]

    on_asyncio(url, story)


def test_the_children_of_a_lost_block_clean_up_too(url):
    async def story(client):
        done = []
        with pytest.raises(SessionLost):
            async with client.lock("lock"), asyncio.TaskGroup() as tasks:
                tasks.create_task(serve(done))
                asyncio.get_running_loop().call_soon(client.session.lose)
                await asyncio.gather(serve(done), serve(done), return_exceptions=True)
        assert len(done) == 3

    on_asyncio(url, story)


@pytest.mark.parametrize("order", [("outer", "inner"), ("inner", "outer")])
def test_a_second_loss_leaves_the_cleanup_alone_and_ends_the_outer_block(url, order):
    async def story(client):
        done = []
        with pytest.raises(SessionLost, match="outer"):
            async with client.lock("outer") as outer:
                with suppress(SessionLost):
                    async with client.lock("inner") as inner:
                        first, second = ({"outer": outer, "inner": inner}[name] for name in order)
                        first._cancel_block(SessionLost(order[0]))
                        try:
                            await asyncio.Event().wait()
                        finally:
                            second._cancel_block(SessionLost(order[1]))
                            await asyncio.sleep(0.01)
                            done.append("cleaned up")
                done.append("went on")
        assert done == ["cleaned up"]

    on_asyncio(url, story)


def test_a_block_that_ignores_its_cancellation_is_logged_and_cancelled_again(url, caplog, monkeypatch):
    async def story(client):
        with pytest.raises(SessionLost):
            async with client.lock("stubborn"):
                client.session.lose()
                with suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
                await asyncio.Event().wait()

    monkeypatch.setattr(Client, "_session_seconds", lambda _: 0.01)
    monkeypatch.setattr("structlog.is_configured", lambda: False)
    on_asyncio(url, story)
    assert "'stubborn', lost> goes on after its cancellation" in caplog.text


def test_a_block_is_cancelled_between_two_shields(url):
    async def story(client):
        with pytest.raises(SessionLost):
            async with client.lock("lock"):
                client.session.lose()
                for _ in range(10):
                    await anyio.to_thread.run_sync(time.sleep, 0.02)
                pytest.fail("it was not cancelled")

    on_asyncio(url, story)


@pytest.mark.parametrize("kind", ["lock", "connect"])
def test_the_collector_spares_a_task_for_as_long_as_it_is_in_a_block(url, kind):
    async def story(client):
        async def hold():
            async with client.lock("lock") if kind == "lock" else quorate.connect(url):
                entered.set()
                await asyncio.Event().wait()

        entered = asyncio.Event()
        task = weakref.ref(asyncio.create_task(hold()))
        await entered.wait()
        gc.collect()
        task().cancel()
        await asyncio.wait([task()])

    on_asyncio(url, story)


def test_a_loss_is_logged_if_the_task_that_entered_has_ended(url, caplog):
    async def story(client):
        with pytest.raises(SessionLost):
            async with AsyncExitStack() as stack:
                await asyncio.gather(stack.enter_async_context(client.lock("lock")))
                client.session.lose()
                while "nothing is cancelled" not in caplog.text:
                    await asyncio.sleep(0.01)

    on_asyncio(url, story)


@both_loops
async def test_a_host_name_is_resolved_while_the_loops_threads_are_busy(url):
    done = threading.Event()
    async with anyio.create_task_group() as group:
        try:
            for _ in range(40):
                group.start_soon(anyio.to_thread.run_sync, done.wait)
                if frames.running_trio() is None:
                    group.start_soon(asyncio.to_thread, done.wait)
            await anyio.wait_all_tasks_blocked()
            async with connected(url.replace("127.0.0.1", "localhost")) as client:
                with anyio.fail_after(GUARD_S):
                    assert await client.counter("resolved").increment() == 1
        finally:
            done.set()


@pytest.fixture
def unchecked():
    def forget():
        checks.check_frames.cache_clear()
        checks._check_cancelling.cache_clear()

    forget()
    yield
    forget()


def test_bytecode_that_is_not_understood_is_refused_with_the_version(unchecked, monkeypatch):
    monkeypatch.setattr(frames, "_CALL_OPCODES", frozenset())
    with pytest.raises(QuorateError, match=r"on CPython 3\.\d+.* upgrade Quorate"):
        checks.check_frames()


@both_loops
async def test_a_block_that_could_not_be_cancelled_does_not_begin(url, unchecked, monkeypatch):
    async with connected(url) as client, AsyncExitStack() as stack:
        checks._check_cancelling.cache_clear()
        monkeypatch.setattr(cancelling._TrioCanceller, "cancel", lambda self, task: True)
        monkeypatch.setattr(cancelling, "iter_anyio_scopes", lambda task: iter(()))
        with pytest.raises(QuorateError, match=r"with (trio|anyio) \d.* cannot cancel a block"):
            await stack.enter_async_context(client.lock("lock"))
        assert await client.lock("lock").holder() is None


@pytest.mark.parametrize("on_stack", [False, True])
def test_a_block_inside_wait_for_raises_there(url, on_stack):
    async def story(client):
        async def job():
            with pytest.raises(SessionLost):
                async with AsyncExitStack() if on_stack else client.lock("lock") as stack:
                    if on_stack:
                        await stack.enter_async_context(client.lock("lock"))
                    client.session.lose()
                    await asyncio.Event().wait()
            return "went on"

        assert await asyncio.wait_for(job(), GUARD_S) == "went on"

    on_asyncio(url, story)


async def in_group(*calls):
    async with asyncio.TaskGroup() as group:
        for call in calls:
            group.create_task(call)


@pytest.mark.parametrize("passes", range(4))
@pytest.mark.parametrize(
    "run",
    [lambda call: call, asyncio.gather, in_group, lambda call: asyncio.wait_for(call, GUARD_S)],
    ids=["itself", "gather", "group", "wait_for"],
)
def test_wait_for_does_not_swallow_the_cancellation(url, run, passes):
    async def story(client):
        loop, answer, late = asyncio.get_running_loop(), asyncio.Future(), []

        async def work():
            await asyncio.wait_for(answer, GUARD_S)
            await asyncio.sleep(1)
            late.append("a step after the loss")

        def answer_after(left):
            if left == passes:
                client.session.lose()
            if left:
                loop.call_soon(answer_after, left - 1)
            elif not answer.done():
                answer.set_result(1)

        with pytest.raises(SessionLost):
            async with client.lock("lock"):
                loop.call_later(0.01, answer_after, passes)
                await run(work())
        assert not late

    on_asyncio(url, story)


def test_a_block_in_which_a_group_has_failed_before_raises_session_lost(url):
    async def fail():
        raise LookupError

    async def story(client):
        with pytest.raises(SessionLost):
            async with client.lock("lock"):
                with pytest.raises(ExceptionGroup):
                    await in_group(fail())
                asyncio.get_running_loop().call_soon(client.session.lose)
                await asyncio.Event().wait()

    on_asyncio(url, story, has_failed_group=True)


async def in_group_of_anyio(call):
    async with anyio.create_task_group() as group:
        group.start_soon(lambda: call)


async def beside_group(call):
    async with asyncio.TaskGroup() as group:
        group.create_task(call)
        await asyncio.Event().wait()


@pytest.mark.parametrize("around", [lambda call: call, asyncio.gather, in_group])
@pytest.mark.parametrize("run", [in_group, beside_group, in_group_of_anyio])
def test_a_groups_error_does_not_replace_the_cancellation(url, run, around):
    async def story(client):
        rounds = []

        async def fail():
            if not rounds:
                client.session.lose()
                raise LookupError
            await asyncio.sleep(1)

        async def work():
            for _ in range(2):
                try:
                    await run(fail())
                except* LookupError:
                    rounds.append("handled")
                else:
                    rounds.append("a round after the loss")

        with pytest.raises(SessionLost):
            async with client.lock("lock"):
                await around(work())
        assert rounds == ["handled"]

    on_asyncio(url, story, has_failed_group=True)
