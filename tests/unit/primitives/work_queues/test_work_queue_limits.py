"""Work queues: several tasks in one call, times to live, and limits on rate and running tasks."""

from __future__ import annotations

import random
from itertools import pairwise

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.errors import Code
from quorate.primitives.types.work_queue.handle import Task, WorkLimits, WorkQueue
from quorate.primitives.types.work_queue.machine import MANY_MAX, SUBMIT_MAX, Op
from quorate.primitives.types.work_queue.machine_pace import RATE_MAX
from quorate.primitives.types.work_queue.machine_tasks import SLICE_SERVED, TASK
from quorate.primitives.wire.limits import INT_MAX, TTL_MS_MAX
from quorate.primitives.wire.pages import decode_series
from tests.helpers.chance import TIMES
from tests.helpers.work_queues import OneWorkQueue, Pair


@pytest.fixture
def pair() -> Pair:
    return Pair()


def ids_and_tokens(result: bytes) -> list[int]:
    return [number for task in decode_series(result[1:]) for number in TASK.unpack_from(task)[:2]]


# --- Several tasks ----------------------------------------------------------------------------------------


async def test_several_tasks_are_taken_and_completed_by_one_command_each(pair: Pair) -> None:
    await pair.queue.submit_many(range(5))
    await pair.queue.submit("urgent", priority=1)
    before = pair.group.applier.revision
    tasks = await pair.queue.take_many(4)
    assert [task.value for task in tasks] == ["urgent", 0, 1, 2]
    assert await pair.queue.complete_many(tasks) == [True] * 4
    assert pair.group.applier.revision == before + 2
    assert {task.state for task in tasks} == {"released"}
    assert [task.value for task in await pair.queue.take_many(1000)] == [3, 4]
    assert (await pair.queue.stats()).completed == 4


async def test_completing_several_says_which_the_worker_no_longer_had(pair: Pair) -> None:
    await pair.queue.submit_many(range(250))
    tasks = [task for _ in range(3) for task in await pair.queue.take_many(100)]
    await tasks[0].complete()
    await pair.other.remove(tasks[120].id)
    completed = await pair.queue.complete_many([*tasks, tasks[-1]])
    assert [at for at, is_done in enumerate(completed) if not is_done] == [0, 120, 250]
    assert tasks[120].lost
    assert await pair.queue.size() == 0
    assert await pair.queue.complete_many([]) == []


async def test_tasks_of_other_queues_and_clients_are_refused_before_any_is_completed(pair: Pair) -> None:
    await pair.queue.submit_many(["a", "b"])
    mine, theirs = await pair.queue.take(), await pair.other.take()
    with pytest.raises(ValueError, match="was not taken from <work_queue w> by this client"):
        await pair.queue.complete_many([mine, theirs])
    with pytest.raises(ValueError, match="was not taken from <work_queue x>"):
        await WorkQueue(pair.near, "", "x").complete_many([mine])
    with pytest.raises(TypeError, match="the tasks that take"):
        await pair.queue.complete_many([mine.id])
    assert await mine.complete()


async def test_large_tasks_come_in_answers_that_fit_into_a_frame(pair: Pair) -> None:
    await pair.queue.submit_many([bytes(200_000), bytes(1_000_000), b"small"])
    assert [len(task.value) for task in await pair.queue.take_many(10)] == [200_000, 1_000_000]


async def test_trying_to_take_does_not_wait(pair: Pair) -> None:
    assert await pair.queue.try_take() is None
    await pair.queue.submit("later", delay=1)
    assert await pair.queue.try_take() is None
    pair.pass_time(1)
    task = await pair.queue.try_take()
    assert task is not None and task.value == "later"
    assert (await pair.queue.stats()).waiting == 0


def test_a_waiting_worker_gets_several_tasks_and_its_session_holds_each() -> None:
    one = OneWorkQueue()
    (worker,) = one.sessions(1)
    at = one.send(worker, Op.TAKE_MANY, 0, 3, True)
    one.submit(b"a", b"b", b"c", b"d")
    taken = ids_and_tokens(worker.answers[one.slot, at].result)
    assert one.do(worker, Op.COMPLETE_MANY, *taken[:4]).result == b"\x01\x01"
    worker.expire()
    one.group.settle()
    assert one.counts() == (2, 0, 0, 0), "the third task returned"
    assert one.holdings() == 0


def test_a_withdrawn_call_returns_all_its_tasks_as_if_they_were_not_taken() -> None:
    one = OneWorkQueue()
    one.submit(*[b"a"] * MANY_MAX)
    worker, *others = one.sessions(SLICE_SERVED + 10)
    at = one.send(worker, Op.TAKE_MANY, 1000, MANY_MAX, True)
    places = [one.send(other, Op.TAKE_MANY, 1000, 2, True) for other in others]
    assert worker.withdraw(one.slot, at).code == Code.OK
    one.group.settle()
    assert one.counts() == (0, 0, MANY_MAX, 0)
    assert TASK.unpack_from(decode_series(others[0].answers[one.slot, places[0]].result[1:])[0])[2] == 1


def test_the_largest_submission_serves_the_greediest_workers_within_one_command() -> None:
    one = OneWorkQueue()
    for worker in one.sessions(2 * SLICE_SERVED):
        one.send(worker, Op.TAKE_MANY, 1000, MANY_MAX, True)
    answer = one.do(one.creator, Op.SUBMIT_EXPIRING, 0, 0, 500, *[1] * SUBMIT_MAX, body=bytes(SUBMIT_MAX))
    assert answer.code == Code.OK
    one.group.settle()
    assert one.counts() == (0, 0, SUBMIT_MAX, 0)


# --- Times to live, and clearing --------------------------------------------------------------------------


async def test_a_task_ends_if_no_worker_wants_it_in_time(pair: Pair) -> None:
    await pair.queue.submit_many(["kept", "returned", "dead", "unwanted"], ttl=10)
    await pair.queue.submit("delayed", delay=5, ttl=10)
    kept, returned, dead = await pair.queue.take_many(3)
    await dead.fail(None)
    async with pair.queue.watch() as events:
        pair.pass_time(9.99)
        assert await pair.queue.size() == 4, "none ends early"
        pair.pass_time(0.02)
        await returned.release()
        assert [(await anext(events)).kind for _ in range(4)] == ["expired", "expired", "returned", "expired"]
    assert await kept.complete()
    assert await pair.queue.retry(dead.id)
    pair.pass_time(100)
    assert [task.value async for task in pair.queue.tasks()] == ["dead"]


async def test_a_pause_after_a_failure_does_not_outlast_the_time_to_live(pair: Pair) -> None:
    await pair.queue.submit("x", ttl=10)
    await (await pair.queue.take()).fail(1000)
    pair.pass_time(10)
    assert await pair.queue.size() == 0
    with pytest.raises(ValueError, match="ttl 5 and delay 5"):
        await pair.queue.submit("x", delay=5, ttl=5)


def test_cleared_tasks_leave_no_timer_of_their_time_to_live() -> None:
    one = OneWorkQueue()
    one.do(one.creator, Op.SUBMIT_EXPIRING, 0, 0, TTL_MS_MAX, 1, 1, body=b"ab")
    one.do(one.creator, Op.CLEAR)
    one.group.forget()
    assert (one.rows(), one.group.applier.next_deadline_ms) == (1, None)


async def test_clearing_what_waits_spares_workers_and_dead_letters(pair: Pair) -> None:
    assert await pair.queue.clear(waiting_only=True) == 0
    await pair.queue.submit_many(range(330))
    await pair.queue.submit("delayed", delay=5)
    tasks = [task for _ in range(2) for task in await pair.queue.take_many(60)]
    await tasks.pop().fail(None)
    assert await pair.other.clear(waiting_only=True) == 211
    stats = await pair.queue.stats()
    assert (stats.ready, stats.delayed, stats.assigned, stats.dead) == (0, 0, 119, 1)
    assert all(await pair.queue.complete_many(tasks))
    assert await pair.other.clear() is None


# --- Limits -----------------------------------------------------------------------------------------------


async def test_workers_together_have_no_more_tasks_than_may_run(pair: Pair) -> None:
    await pair.queue.set_limits(running=2)
    await pair.queue.submit_many(range(6))
    tasks = await pair.queue.take_many(10)
    assert len(tasks) == 2 and await pair.other.try_take() is None

    async def take() -> None:
        tasks.append(await pair.other.take())

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(take)
        await wait_all_tasks_blocked()
        for count, frees in enumerate(
            [
                tasks[0].complete,
                lambda: pair.queue.complete_many([tasks[1]]),
                lambda: tasks[2].fail(None),
                lambda: pair.queue.set_limits(running=None),
            ]
        ):
            assert len(tasks) == 2 + count
            await frees()
            await wait_all_tasks_blocked()


async def test_no_running_tasks_pause_the_queue_even_when_it_is_cleared(pair: Pair) -> None:
    await pair.queue.set_limits(running=0)
    await pair.queue.submit("x")
    await pair.queue.clear()
    await pair.queue.submit("y")
    assert await pair.queue.try_take() is None
    assert await pair.queue.limits() == WorkLimits(running=0)


async def test_tasks_start_at_even_intervals_after_a_burst(pair: Pair) -> None:
    await pair.queue.set_limits(rate=6, per=60, burst=3)
    assert await pair.queue.limits() == WorkLimits(6, 60.0, 3)
    await pair.queue.submit_many(range(10))
    started: list[tuple[int, Task]] = []

    async def work() -> None:
        while len(started) < 10:
            started.extend([(pair.group.now_ms, task) for task in await pair.other.take_many(5)])
            await pair.other.set_limits(rate=6, per=60, burst=3)  # As each new worker does.

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        for _ in range(75):
            await wait_all_tasks_blocked()
            pair.group.advance(1000)
    assert [later - sooner for (sooner, _), (later, _) in pairwise(started)] == [0, 0] + [10_000] * 7


@pytest.mark.parametrize("seed", range(5 * TIMES))
def test_no_stretch_of_time_has_more_starts_than_the_limits_permit(seed: int) -> None:
    chance, one = random.Random(seed), OneWorkQueue()
    rate, per_ms, burst = chance.randint(1, 50), chance.choice([7, 100, 1000]), chance.randint(1, 9)
    running = chance.randint(1, 12)
    one.do(one.creator, Op.SET_LIMITS, rate, per_ms, burst, running)
    one.submit(*[b"a"] * SUBMIT_MAX)
    (worker,) = one.sessions(1)
    calls, held, starts = [], [], []
    for _ in range(300):
        step = chance.randrange(4)
        if step == 0:
            calls.append(one.send(worker, Op.TAKE_MANY, 0, chance.randint(1, 5), True))
        elif step == 1 and held:
            one.do(worker, chance.choice([Op.COMPLETE, Op.RELEASE]), *held.pop(chance.randrange(len(held))))
        else:
            one.pass_time(chance.randrange(2 * per_ms // rate + 2))
        for at in [at for at in calls if (one.slot, at) in worker.answers]:
            calls.remove(at)
            taken = ids_and_tokens(worker.answers[one.slot, at].result)
            worker.take(one.slot, at)
            held += zip(taken[::2], taken[1::2], strict=True)
            starts += [one.group.now_ms] * (len(taken) // 2)
        assert len(held) <= running
    for first, began in enumerate(starts):
        for count, now in enumerate(starts[first:], 1):
            assert count <= burst + (now - began) * rate / per_ms
    one.pass_time(per_ms * burst)
    assert not calls or one.counts()[2] > len(held) or len(held) == running, "a worker waits without reason"


@pytest.mark.parametrize("limits", [(1, TTL_MS_MAX, RATE_MAX), (RATE_MAX, 1, 1), (1, TTL_MS_MAX, 1)])
def test_the_most_extreme_limits_let_the_first_task_start(limits: tuple[int, int, int]) -> None:
    one = OneWorkQueue()
    one.do(one.creator, Op.SET_LIMITS, *limits, None)
    one.submit(*[b"a"] * SUBMIT_MAX)
    (worker,) = one.sessions(1)
    assert one.do(worker, Op.TAKE_MANY, 0, MANY_MAX, True).code == Code.OK
    at = one.send(worker, Op.TAKE, 0)
    one.do(one.creator, Op.SET_LIMITS, 0, 1, 1, None)
    assert one.given(worker, at) == b"a"


@pytest.mark.parametrize(
    ("limits", "text"),
    [
        ({"rate": 0}, "rate is 1 to"),
        ({"rate": 0.5}, "rate is an int"),
        ({"running": -1}, "running is 0 to"),
        ({"rate": 1, "per": 0}, "per is above 0"),
        ({}, "names no limit"),
        ({"burst": 3}, "give rate"),
        ({"rate": 1, "burst": 0}, "burst is 1 to"),
        ({"rate": 1, "per": None}, "per is a number"),
        ({"running": INT_MAX}, "running is 0 to"),
    ],
)
async def test_limits_that_make_no_sense_are_named(pair: Pair, limits: dict, text: str) -> None:
    with pytest.raises((TypeError, ValueError), match=text):
        await pair.queue.set_limits(**limits)
    assert await pair.queue.limits() == WorkLimits()
