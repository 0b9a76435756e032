"""The tasks of a sequence, or with one key, run one at a time and in order."""

from __future__ import annotations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.types.work_queue.handle import WorkStats
from quorate.primitives.types.work_queue.machine import STATS, QueryOp
from tests.helpers.work_queues import Pair, drain


@pytest.fixture
def pair() -> Pair:
    return Pair()


@pytest.mark.parametrize("end", ["failure", "release", "timeout", "lost worker"])
async def test_the_first_task_blocks_the_others_until_it_is_done(pair: Pair, end: str) -> None:
    await pair.queue.submit(1, sequence="s", lane="a")
    await pair.queue.submit(2, sequence="s", lane="b", priority=9)
    (task,) = await pair.other.take_many(9, limit=30)
    if end == "failure":
        await task.fail(30)
    elif end == "release":
        await task.release(delay=30)
    assert await pair.queue.try_take() is None
    if end == "lost worker":
        pair.far.lose()
    pair.pass_time(30)
    assert await drain(pair.queue) == [1, 2]
    assert pair.list_tables() == set()


@pytest.mark.parametrize("end", ["completion", "death", "removal", "expiry"])
async def test_the_end_of_a_task_gives_the_next_to_a_waiting_worker(pair: Pair, end: str) -> None:
    id = await pair.queue.submit(1, sequence="s", ttl=10)
    await pair.queue.submit(2, sequence="s")
    task = await pair.queue.take()

    async def work() -> None:
        assert (await pair.other.take()).value == 2

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await wait_all_tasks_blocked()
        if end == "completion":
            await task.complete()
        else:
            await task.fail(None if end == "death" else 60)
        if end == "removal":
            await pair.queue.remove(id)
        elif end == "expiry":
            pair.pass_time(10)


async def test_blocked_tasks_are_counted_and_listed_and_older_clients_see_them_as_delayed(pair: Pair) -> None:
    await pair.queue.submit_many([1, 2], sequence="s", lane="a")
    await pair.queue.submit(3, sequence="s", delay=5)
    assert await pair.queue.stats() == WorkStats(ready=1, delayed=1, blocked=1, submitted=3)
    pair.pass_time(5)
    listed = [(task.state, task.lane, task.sequence) async for task in pair.queue.tasks()]
    assert listed == [("ready", "a", "s"), ("blocked", "a", "s"), ("blocked", "", "s")]
    assert await pair.queue.size() == 3 and not await pair.queue.retry(2)
    assert STATS.unpack((await pair.near.query(pair.queue._ref, QueryOp.STATS, [])).result)[:2] == (1, 2)
    assert await pair.queue.clear(waiting_only=True) == 3
    assert pair.list_tables() == set()


async def test_a_long_sequence_expires_without_running(pair: Pair) -> None:
    await pair.queue.submit_many(range(600), sequence="s", ttl=1)
    await pair.queue.submit("kept", sequence="s")
    pair.pass_time(1)
    assert await drain(pair.other) == ["kept"]


async def test_a_retried_dead_letter_goes_to_the_end_of_its_lines(pair: Pair) -> None:
    id = await pair.queue.submit("dead", sequence="s", key="k")
    await (await pair.other.take()).fail(None)
    await pair.queue.submit("first", sequence="s")
    await pair.queue.submit("second", sequence="s", key="k")
    assert await pair.queue.retry(id)
    assert await drain(pair.other) == ["first", "second", "dead"]


@pytest.mark.parametrize("taken_at_level", [LEVEL_MIN, LEVEL])
async def test_one_task_waits_for_a_running_one_with_its_key(taken_at_level: int) -> None:
    pair = Pair(taken_at_level)
    assert await pair.queue.submit("old", key="k") == await pair.queue.submit("dropped", key="k")
    task = await pair.other.take()
    pair.group.entry_level = LEVEL
    id = await pair.queue.submit("removed", key="k")
    assert id != task.id and await pair.queue.remove(id)
    assert await pair.queue.submit("new", key="k") == await pair.queue.submit("dropped", key="k")
    assert await pair.other.try_take() is None
    await task.fail()
    assert await drain(pair.other) == ["old", "new"]
    assert pair.list_tables() == set()
