"""Results, removals, pauses and limits of work queues, also around an upgrade."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from quorate.primitives.errors import Code, QuorateError, SessionLost
from quorate.primitives.handles.steps import ConditionFailed, step
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.transactions.transaction import TransactCall
from quorate.primitives.types.work_queue.handle import TaskFailed, WorkLimits, WorkQueue, WorkStats
from quorate.primitives.types.work_queue.machine import Op
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from tests.helpers.work_queues import Pair, drain


async def transact(port, steps: list) -> tuple:
    return await TransactCall(port, steps).run()


@pytest.fixture
def pair() -> Pair:
    return Pair()


@pytest.mark.parametrize("is_early", [True, False])
@pytest.mark.parametrize(
    ("end", "expected"),
    [
        ("completion", "{'n': 1}"),
        ("block", "None"),
        ("death", "task 1 of 'w' is a dead letter: its attempts failed, last with refused"),
        ("expiry", "task 1 of 'w' has expired"),
        ("removal", "task 1 of 'w' was removed"),
        ("clear", "task 1 of 'w' was removed"),
    ],
)
async def test_a_caller_learns_every_end_of_a_task(
    pair: Pair, end: str, expected: str, is_early: bool
) -> None:
    id = await pair.queue.submit("x", ttl=10, keep_result=60)

    async def check() -> None:
        try:
            outcome = await pair.queue.result(id)
        except TaskFailed as error:
            outcome = error
        assert str(outcome) == expected

    async with trio.open_nursery() as nursery:
        if is_early:
            nursery.start_soon(check)
            await wait_all_tasks_blocked()
        await (await pair.other.take()).fail()
        task = await pair.other.take()
        if end == "completion":
            assert await task.complete({"n": 1})
        elif end == "block":
            async with task:
                pass
        elif end == "death":
            await task.fail(None, error="refused")
        elif end == "expiry":
            await task.release()
            pair.pass_time(10)
        else:
            await (pair.other.remove(id) if end == "removal" else pair.other.clear())
            await task.release()
    await check()
    pair.pass_time(0)
    pair.pass_time(59)
    await check()
    await pair.queue.remove(id)
    pair.pass_time(60)
    assert pair.list_tables() == set()
    with pytest.raises(KeyError, match="longer keep_result"):
        await pair.queue.result(id)


async def test_no_call_waits_for_a_result_that_will_not_come(pair: Pair) -> None:
    with pytest.raises(KeyError, match="there is no task 1"):
        await pair.queue.result(1)
    with pytest.raises(KeyError, match="submit with keep_result"):
        await pair.queue.result(await pair.queue.submit("x"))
    assert await (await pair.other.take()).complete(object()), "a result that is not kept is not encoded"
    assert pair.list_tables() == set()


async def test_a_duplicate_gets_the_result_of_the_task_that_waits(pair: Pair) -> None:
    await pair.queue.submit("x", key="k")
    id = await pair.queue.submit("x", key="k", keep_result=60)
    await (await pair.other.take()).complete(7)
    assert await pair.queue.result(id) == 7


async def test_results_that_exceed_one_command_are_completed_in_several(pair: Pair) -> None:
    ids = await pair.queue.submit_many(range(4), keep_result=60)
    tasks, results = (
        await pair.other.take_many(4),
        [None, *[bytes([n]) * (VALUE_BYTES_MAX // 2) for n in range(3)]],
    )
    with pytest.raises(ValueError, match="1 results for 4 tasks"):
        await pair.other.complete_many(tasks, [1])
    assert await pair.other.complete_many(tasks, results) == [True] * 4
    assert [await pair.queue.result(id) for id in ids] == results


async def test_the_options_and_results_work_in_steps(pair: Pair) -> None:
    queue = pair.queue
    submit = step(queue.submit, "x", lane="a", sequence="s", keep_result=60)
    first, second, task, stats = await transact(
        pair.near, [submit, submit, step(queue.try_take), step(queue.stats)]
    )
    assert (task.id, task.lane, stats.blocked) == (first, "a", 1)
    _, task = await transact(pair.near, [step(task.complete, "done"), step(queue.try_take)])
    assert await queue.result(first) == "done" and await queue.remove(second)
    with pytest.raises(ConditionFailed):
        await transact(pair.near, [step(task.complete, "late"), step(queue.pause)])
    await wait_all_tasks_blocked()
    assert await queue.stats() == WorkStats(submitted=2, completed=1)


@pytest.mark.parametrize("end", ["complete", "complete_many", "fail", "release", "timeout", "lost worker"])
@pytest.mark.parametrize("bound", ["running", "lane", "sequence"])
async def test_a_removed_task_runs_until_its_worker_lets_go(pair: Pair, bound: str, end: str) -> None:
    if bound != "sequence":
        await (pair.queue.set_limits if bound == "running" else pair.queue.set_lane_limits)(running=1)
    await pair.queue.submit_many([1, 2], sequence="s" if bound == "sequence" else None)
    task = await pair.other.take(limit=30)
    assert await pair.queue.remove(task.id) and not await pair.queue.remove(task.id)
    assert await pair.queue.get(task.id) is None and [one.value async for one in pair.queue.tasks()] == [2]
    assert not await task.extend(60) and await pair.queue.try_take() is None
    if end == "timeout":
        pair.pass_time(30)
    elif end == "lost worker":
        pair.far.lose()
    elif end == "complete_many":
        assert await pair.other.complete_many([task]) == [False]
    else:
        assert not await getattr(task, end)()
    assert await drain(pair.queue) == [2]
    assert await pair.queue.stats() == WorkStats(submitted=2, completed=1)


async def test_a_task_of_an_older_client_is_removed_at_once(pair: Pair) -> None:
    id = await pair.queue.submit("x")
    await pair.near.command(pair.queue._ref, Op.TAKE, [0], deferred=True)
    assert await pair.queue.remove(id) and await pair.queue.size() == 0


async def test_a_session_is_told_of_each_removal_whenever_it_attends(pair: Pair) -> None:
    await pair.queue.submit_many(range(3))
    tasks, answers = await pair.other.take_many(3), []

    async def attend(revision: int) -> None:
        answers.append(await pair.far.command(pair.other._ref, Op.ATTEND, [revision], deferred=True))

    await pair.queue.remove(1)
    await attend(0)
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(attend, answers[0].revision)
            await wait_all_tasks_blocked()
        await pair.queue.remove(3)
    assert [(one.code, one.result[8::8]) for one in answers] == [
        (Code.OK, b"\1"),
        (Code.CONDITION, b""),
        (Code.OK, b"\1\3"),
    ]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(attend, answers[-1].revision)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    await pair.other.complete_many(tasks)
    assert pair.list_tables() == set()


@pytest.mark.parametrize("is_entered", [True, False])
async def test_a_removed_task_is_let_go_by_its_block_or_after_the_promised_time(
    pair: Pair, is_entered: bool, autojump_clock: MockClock
) -> None:
    await pair.queue.submit("x")
    task = await pair.other.take()
    await pair.queue.remove(task.id)
    task._on_removed()
    assert task.lost and not task.remaining()
    await trio.sleep(9)
    assert await pair.queue.size() == 1
    if is_entered:
        with pytest.raises(SessionLost, match="it was removed"):
            async with task:
                await trio.sleep_forever()
    else:
        await trio.sleep(2)
    assert await pair.queue.size() == 0


async def test_a_pause_and_the_limits_do_not_change_each_other(pair: Pair) -> None:
    await pair.queue.set_limits(rate=1, per=60)
    await pair.queue.pause()
    await pair.queue.submit_many(range(5))
    await pair.other.set_limits(running=9)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.other.take_many, 5)
        await wait_all_tasks_blocked()
        assert await pair.queue.stats() == WorkStats(ready=5, waiting=1, submitted=5, paused=True)
        await pair.queue.resume()
    assert await pair.queue.stats() == WorkStats(ready=4, assigned=1, submitted=5)


@pytest.mark.parametrize("level", [LEVEL_MIN, LEVEL])
async def test_set_limits_keeps_what_it_does_not_name(level: int) -> None:
    queue = Pair(level).queue
    for changes, limits in [
        ({"running": 5}, WorkLimits(running=5)),
        ({"rate": 6, "per": 60, "burst": 2}, WorkLimits(6, 60, 2, 5)),
        ({"running": 0}, WorkLimits(6, 60, 2, 0)),
        ({"running": None}, WorkLimits(6, 60, 2)),
        ({"rate": 7, "running": 1}, WorkLimits(7, 1, 1, 1)),
        ({"rate": None}, WorkLimits(running=1)),
    ]:
        await queue.set_limits(**changes)
        assert await queue.limits() == limits


async def test_only_failures_count_as_failures(pair: Pair) -> None:
    await pair.queue.submit("x")
    await (await pair.other.take()).release(delay=30)
    pair.pass_time(29)
    assert await pair.other.try_take() is None
    pair.pass_time(1)
    await (await pair.other.take()).fail()
    await pair.other.take()
    pair.far.lose()
    task = await pair.queue.take()
    assert (task.attempt, task.failures) == (3, 1)


async def test_a_worker_that_waited_through_an_upgrade_gets_a_tasks_options() -> None:
    pair = Pair(LEVEL_MIN)
    with pytest.raises(QuorateError):
        await pair.queue.submit("x", lane="a")

    async def work() -> None:
        task = await pair.other.take()
        await task.complete([task.lane, task.attempt])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await wait_all_tasks_blocked()
        pair.group.entry_level = LEVEL
        assert await pair.queue.result(await pair.queue.submit("x", lane="a", keep_result=60)) == ["a", 1]


@pytest.mark.parametrize("lane", [None, "a"])
@pytest.mark.parametrize("poisoned", [0, 57, 199])
async def test_a_task_that_crashes_its_workers_buries_no_other(
    pair: Pair, lane: str | None, poisoned: int
) -> None:
    await WorkQueue(pair.near, "", "w", attempts=5).submit_many(range(200), lane=lane)
    rounds = 0
    while await pair.queue.size():
        port, worker = pair.new_worker()
        tasks = []
        while task := await worker.try_take():
            tasks.append(task)
        if any(task.value == poisoned for task in tasks):
            port.lose()
            pair.pass_time(10)
        else:
            await worker.complete_many(tasks)
        rounds += 1
    assert [task.value async for task in pair.queue.dead_letters()] == [poisoned]
    assert rounds < 40, "the others do not run one by one"


async def test_tasks_that_run_apart_go_to_other_sessions_and_delay_no_task(pair: Pair) -> None:
    await pair.queue.submit("stopped", lane="stopped")
    await pair.queue.submit_many(["one", "two"], lane="a")
    for _ in range(5):
        port, worker = pair.new_worker()
        while await worker.try_take():
            pass
        port.lose()
        pair.pass_time(10)
    await pair.queue.set_lane_limits("stopped", running=0)
    await pair.queue.submit("fresh", lane="a")
    assert sorted(task.value for task in await pair.other.take_many(9)) == ["fresh", "one"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.other.take)
        await wait_all_tasks_blocked()
        assert (await pair.queue.take()).value == "two"
        nursery.cancel_scope.cancel()
