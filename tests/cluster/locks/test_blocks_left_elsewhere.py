"""A block gives back what it holds and disturbs no other task, whichever task or thread leaves it."""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import anyio
import pytest
import trio

import quorate
import quorate.blocking
from quorate import Client, SessionLost
from tests.cluster.held_blocks import Delegating, blocks_of, check_free, connected, rows
from tests.helpers.loops import both_loops
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


async def in_other_task(call: Callable[[], Awaitable[object]]) -> None:
    async def run() -> None:
        await call()

    async with anyio.create_task_group() as group:
        group.start_soon(run)


@both_loops
async def test_another_task_closes_generators_in_any_order(url: str) -> None:
    async with connected(url) as client:
        generators = [rows(block) for block in await blocks_of(client)]
        for generator in generators:
            with anyio.fail_after(GUARD_S):  # A scope of the reader, which ends before the block.
                await anext(generator)
        for generator in generators:
            await in_other_task(generator.aclose)
        await check_free(client)
        assert (await client.work_queue("tasks").take()).attempt == 1


@both_loops
async def test_another_task_closes_an_exit_stack(url: str) -> None:
    async with connected(url) as client:
        stack = AsyncExitStack()
        for block in await blocks_of(client):
            await in_other_task(lambda: stack.enter_async_context(block))  # noqa: B023
        await stack.aclose()
        await check_free(client)


@pytest.mark.filterwarnings("ignore:Async generator:ResourceWarning")
@both_loops
@pytest.mark.parametrize("reentrant", [False, True])
async def test_the_generator_of_a_reader_that_failed_is_collected(url: str, reentrant: bool) -> None:
    async def read() -> None:
        generator = rows(lock)
        await anext(generator)
        raise KeyError

    async with connected(url) as client:
        lock = client.lock("lock", reentrant=reentrant)
        with pytest.raises(ExceptionGroup):
            await in_other_task(read)
        await anyio.wait_all_tasks_blocked()
        gc.collect()
        await (await client.lock("lock").acquire()).release()
        await anyio.wait_all_tasks_blocked()


@both_loops
async def test_each_block_of_a_shared_handle_releases_its_own_permit(url: str) -> None:
    class Wrapper:
        async def __aenter__(self) -> Any:
            return await permits.__aenter__()

        async def __aexit__(self, *error: Any) -> None:
            await permits.__aexit__(*error)

    async with connected(url) as client:
        permits = client.semaphore("permits", permits=10)
        blocks: list[tuple[Any, Callable[[], Awaitable[object]]]] = []
        for _ in range(3):
            for generator in rows(permits), rows(Wrapper()):
                blocks.append((await anext(generator), generator.aclose))
            async with AsyncExitStack() as stack:
                blocks.append((await stack.enter_async_context(permits), stack.pop_all().aclose))
        async with permits as own:
            for at in (4, 0, 6, 2, 0, 2, 1, 1, 0):
                _, close = blocks.pop(at)
                await (in_other_task(close) if at % 2 else close())
                tokens = {holder.token async for holder in permits.holders()}
                assert tokens == {own.token, *(permit.token for permit, _ in blocks)}


class HandingOnEntry(Delegating):
    def __aenter__(self) -> Any:
        return self.handle.__aenter__()


class HandingOnExit(Delegating):
    def __aexit__(self, *error: Any) -> Any:
        return self.handle.__aexit__(*error)


def mocked(handle: Any) -> Any:
    mock = MagicMock()
    mock.__aenter__ = AsyncMock(side_effect=handle.__aenter__)
    mock.__aexit__ = AsyncMock(side_effect=handle.__aexit__)
    return mock


WRAPPERS: list[Callable[[Any], Any]] = [lambda same: same, Delegating, HandingOnEntry, HandingOnExit, mocked]


@both_loops
async def test_nested_blocks_of_one_task_end_in_order_whatever_wraps_them(url: str) -> None:
    async with connected(url) as client:
        permits = client.semaphore("permits", permits=3)
        for outer in WRAPPERS:
            for inner in WRAPPERS:
                async with outer(permits) as first:
                    async with inner(permits) as second:
                        third = await inner(permits).__aenter__()
                        await outer(permits).__aexit__(None, None, None)
                        assert (third.state, second.remaining() > 0) == ("released", True)
                    assert (second.state, first.remaining() > 0) == ("released", True)
        assert await permits.available() == 3


@both_loops
async def test_a_shared_wrapper_releases_no_grant_of_another_block(url: str) -> None:
    async with connected(url) as client:
        permits = client.semaphore("permits", permits=2)
        for wrap in WRAPPERS:
            shared = wrap(permits)
            for is_same_task in True, False:
                generator = rows(shared)
                await anext(generator)
                async with shared as own:
                    await (generator.aclose() if is_same_task else in_other_task(generator.aclose))
                    assert [holder.token async for holder in permits.holders()] == [own.token]


@both_loops
async def test_an_exit_that_fits_blocks_of_several_other_tasks_is_refused(url: str) -> None:
    async with connected(url) as client:
        permits = client.semaphore("permits", permits=2)
        for _ in range(2):
            await in_other_task(permits.__aenter__)
        with pytest.raises(RuntimeError, match=r"async with await lock\.acquire"):
            await permits.__aexit__(None, None, None)
        assert await permits.available() == 0


@both_loops
async def test_a_lock_that_a_helper_put_on_a_generators_stack_spares_the_reader(url: str) -> None:
    async def set_up(stack: AsyncExitStack) -> None:
        await stack.enter_async_context(client.lock("lock"))

    async def stacked() -> AsyncGenerator[None]:
        async with AsyncExitStack() as stack:
            await set_up(stack)
            yield
            await anyio.sleep_forever()

    async with connected(url) as client:
        generator = stacked()
        await anext(generator)
        client.session.lose()
        await client.counter("work of the reader").increment()
        with pytest.raises(SessionLost):
            await anext(generator)
        await anyio.wait_all_tasks_blocked()


@both_loops
async def test_a_lost_lock_cancels_the_generator_and_not_its_reader(url: str) -> None:
    async def read_on() -> None:
        with pytest.raises(SessionLost):
            await anext(generator)
        await anyio.lowlevel.checkpoint()

    async with connected(url) as client:
        for is_same_task in True, False:
            generator = rows(client.lock("lock"))
            grant = await anext(generator)
            client.session.lose()
            await client.counter("work of the reader").increment()
            assert grant.lost
            await (read_on() if is_same_task else in_other_task(read_on))
        await anyio.wait_all_tasks_blocked()


@both_loops
async def test_lost_locks_on_an_exit_stack_cancel_its_task_but_no_shield(url: str) -> None:
    steps = []
    async with connected(url) as client:
        with pytest.raises(SessionLost):
            async with AsyncExitStack() as stack:
                for name in "ab":
                    with anyio.fail_after(GUARD_S):
                        await stack.enter_async_context(client.lock(name))
                async with anyio.create_task_group() as group:
                    group.start_soon(anyio.sleep_forever)
                    with anyio.CancelScope(shield=True):
                        client.session.lose()
                        steps.append(await client.counter("shielded").increment())
                steps.append(0)
        assert steps == [1]
        await anyio.wait_all_tasks_blocked()


def test_a_lost_lock_cancels_the_task_that_entered_it_under_wait_for(url: str) -> None:
    async def main() -> None:
        async with connected(url) as client:
            with pytest.raises(SessionLost):
                async with AsyncExitStack() as stack:
                    await asyncio.wait_for(stack.enter_async_context(client.lock("lock")), GUARD_S)
                    client.session.lose()
                    await anyio.sleep_forever()

    asyncio.run(main())


@both_loops
async def test_no_cancellation_follows_the_block_of_a_lost_lock(url: str) -> None:
    """The block ends in each of the steps around the one in which its cancellation is repeated."""
    async with connected(url) as client:
        for steps in range(4):
            with pytest.raises(SessionLost):
                async with AsyncExitStack() as stack:
                    await stack.enter_async_context(client.lock(f"lock {steps}"))
                    client.session.lose()
                    try:
                        await anyio.sleep_forever()
                    finally:
                        time.sleep(0.06)  # noqa: ASYNC251  # So the repetition is due.
                        for _ in range(steps):
                            await anyio.lowlevel.cancel_shielded_checkpoint()
            await anyio.wait_all_tasks_blocked()


@both_loops
async def test_a_deposed_leader_on_an_exit_stack_is_cancelled(url: str) -> None:
    async with connected(url) as client:
        election = client.election("leader")
        with pytest.raises(quorate.Deposed):
            async with AsyncExitStack() as stack:
                await election.evict((await stack.enter_async_context(election.campaign())).id)
                await anyio.sleep_forever()
        await anyio.wait_all_tasks_blocked()


@both_loops
async def test_another_task_closes_a_client_and_an_embedded_node(url: str, tmp_path: Path) -> None:
    async with connected(url) as other:
        for block in quorate.connect(url, session_timeout=10 * GUARD_S), quorate.embedded(tmp_path, groups=1):
            generator = rows(block)
            client = await anext(generator)
            await client.lock("lock").acquire()
            await in_other_task(generator.aclose)
            with pytest.raises(quorate.ClientClosed):
                await client.counter("counter").increment()
            await (await other.lock("lock").acquire()).release()


@both_loops
async def test_closing_the_client_cancels_the_blocks_of_other_tasks(url: str) -> None:
    async def hold(client: Client) -> None:
        with pytest.raises(SessionLost), anyio.fail_after(GUARD_S) as guard:
            async with client.lock("lock"):
                entered.set()
                await anyio.sleep_forever()
        assert not guard.cancel_called

    entered = anyio.Event()
    async with anyio.create_task_group() as group, connected(url) as client:
        group.start_soon(hold, client)
        await entered.wait()


@pytest.mark.parametrize("run", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"])
def test_the_end_of_the_loop_closes_open_generators(
    url: str, run: Callable[[Any], None], caplog: pytest.LogCaptureFixture
) -> None:
    async def leading() -> AsyncGenerator[None]:
        connection = quorate.connect(url, session_timeout=10 * GUARD_S)
        async with connection as client, client.lock("lock"), client.election("leader").campaign():
            yield

    generator = leading()

    async def main() -> None:
        await anext(generator)

    run(main)
    assert not caplog.records
    with quorate.blocking.connect(url) as client:
        assert client.lock("lock").acquire(timeout=GUARD_S)


def test_wait_for_enters_a_reentrant_lock_again_and_another_task_does_not(url: str) -> None:
    async def main() -> None:
        async def helper() -> int:
            async with await asyncio.wait_for(lock.acquire(), GUARD_S) as grant:
                return grant.token

        async with connected(url) as client:
            lock = client.lock("account", reentrant=True)
            async with await asyncio.wait_for(lock.acquire(), GUARD_S) as first, lock as second:
                assert first.token == second.token == await asyncio.wait_for(helper(), GUARD_S)
                assert await asyncio.create_task(lock.try_acquire()) is None
            assert await lock.holder() is None

    asyncio.run(main())


def blocking_rows(block: Any) -> Generator[Any]:
    with block as held:
        yield held


def test_another_thread_leaves_blocks_of_a_shared_handle(url: str) -> None:
    with quorate.blocking.connect(url) as client, ThreadPoolExecutor(1) as thread:
        permits = client.semaphore("permits", permits=10)
        blocks: list[tuple[Any, Callable[[], None]]] = []
        for _ in range(2):
            generator, stack = blocking_rows(permits), ExitStack()
            blocks += [(next(generator), generator.close), (stack.enter_context(permits), stack.close)]
        with permits as own:
            for at in (1, 0, 1, 0):
                thread.submit(blocks.pop(at)[1]).result()
                tokens = {holder.token for holder in permits.holders()}
                assert tokens == {own.token, *(permit.token for permit, _ in blocks)}


def test_a_shared_wrapper_releases_no_grant_of_another_blocking_block(url: str) -> None:
    with quorate.blocking.connect(url) as client:
        permits = client.semaphore("permits", permits=3)
        shared = Delegating(permits)
        closed, exhausted = blocking_rows(shared), blocking_rows(shared)
        next(closed), next(exhausted)
        with shared as own:
            closed.close()
            assert list(exhausted) == []
            assert [holder.token for holder in permits.holders()] == [own.token]


@pytest.mark.parametrize("threads", [1, 2])
def test_an_exit_in_a_thread_pool_that_fits_several_blocks_is_refused(url: str, threads: int) -> None:
    with quorate.blocking.connect(url) as client, ExitStack() as stack:
        pools = [stack.enter_context(ThreadPoolExecutor(1)) for _ in range(threads)]
        permits = client.semaphore("permits", permits=2)
        pools[0].submit(permits.__enter__).result()
        pools[-1].submit(permits.__exit__, None, None, None).result()
        assert not list(permits.holders()), "a single block is no guess"
        grants = [pool.submit(permits.__enter__).result() for pool in (pools[0], pools[-1])]
        with pytest.raises(RuntimeError, match=r"2 blocks of this handle are open.*leave the grant instead"):
            pools[-1].submit(permits.__exit__, None, None, None).result()
        assert len(list(permits.holders())) == 2
        for grant in grants:
            pools[0].submit(grant.__exit__, None, None, None).result()
        assert not list(permits.holders())


def test_the_clients_own_thread_closes_a_generator(url: str) -> None:
    """The garbage collector runs in any thread."""
    with quorate.blocking.connect(url, session_timeout=10 * GUARD_S) as client:
        generator = blocking_rows(client.lock("lock"))
        next(generator)
        events = client.map("map").watch()
        closing = client.submit(events.each, lambda _: (generator.close(), events.close()))
        client.map("map").put("key", 1)
        closing.result(GUARD_S)
        assert client.lock("lock").acquire(timeout=GUARD_S)
