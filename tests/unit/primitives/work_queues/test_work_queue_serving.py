"""``serve`` and ``work`` over a group in the process: they lose no task, and hoard none."""

from __future__ import annotations

import random
from functools import partial
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from quorate.primitives.errors import PermissionDenied
from quorate.primitives.handles.holding import RELEASE_SECONDS
from quorate.primitives.handles.serving import HOLD_SECONDS
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.work_queue.handle import Task, WorkStats
from quorate.primitives.types.work_queue.handle_failures import DEFAULT_BLOCK_PAUSE, make_retry_policy
from tests.helpers.chance import SEED, TIMES
from tests.helpers.work_queues import Pair


@pytest.fixture
def warnings() -> list[str]:
    return []


@pytest.fixture
def pair(warnings: list[str], monkeypatch: pytest.MonkeyPatch) -> Pair:
    """Every handler seems to take a microsecond, so workers take ahead wherever they may."""
    pair, ticks = Pair(), iter(range(1, 10**9))
    pair.group.entry_level = LEVEL
    monkeypatch.setattr(pair.near, "_warn", warnings.append)
    monkeypatch.setattr(pair.near, "_read_stopwatch", lambda: next(ticks) / 1e6)
    return pair


@pytest.fixture
def commands(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The operations that the worker has sent."""
    sent, command = list[int](), pair.near.command

    def record(ref: Any, op: int, *arguments: Any, **options: Any) -> Any:
        sent.append(op)
        return command(ref, op, *arguments, **options)

    monkeypatch.setattr(pair.near, "command", record)
    return sent


async def idle() -> None:
    await trio.sleep(3600)


async def do_nothing(task: Task) -> None:
    await trio.lowlevel.checkpoint()


@pytest.mark.parametrize("concurrency", [1, 7, 300])
async def test_each_task_runs_once_by_priority_in_batches_within_the_concurrency(
    pair: Pair, autojump_clock: MockClock, commands: list[int], concurrency: int
) -> None:
    await pair.other.submit_many(range(500, 1000))
    await pair.other.submit_many(range(500), priority=1)
    started, running = list[int](), set()

    async def handle(task: Task) -> None:
        started.append(task.value)
        running.add(task.id)
        assert len(running) <= concurrency
        await trio.lowlevel.checkpoint()
        running.remove(task.id)

    await pair.queue.serve(handle, concurrency=concurrency, until=idle)
    assert started == list(range(1000))
    assert await pair.other.stats() == WorkStats(submitted=1000, completed=1000)
    assert len(commands) < 100


async def test_tasks_taken_ahead_return_while_a_slow_one_runs(pair: Pair, autojump_clock: MockClock) -> None:
    await pair.other.submit_many(range(1000))
    stuck = trio.Event()

    async def handle(task: Task) -> None:
        if task.value == 500:
            stuck.set()
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.queue.serve, handle)
        await stuck.wait()
        await wait_all_tasks_blocked()
        assert (await pair.other.stats()).assigned > 1
        await trio.sleep(1.5 * HOLD_SECONDS)
        assert await pair.other.stats() == WorkStats(ready=499, assigned=1, submitted=1000, completed=500)
        task = await pair.other.take()
        assert (task.value, task.attempt) == (501, 1)
        nursery.cancel_scope.cancel()
    task = await pair.other.take()
    assert (task.value, task.attempt) == (500, 1), "a cancelled attempt does not count"


@pytest.mark.parametrize("reason", ["running", "rate", "a lane's limit", "lanes", "a timeout", "level 16"])
async def test_nothing_is_taken_ahead_of_a_limit_or_a_turn(
    pair: Pair, autojump_clock: MockClock, reason: str
) -> None:
    if reason == "level 16":
        pair = Pair()
        pair.group.entry_level = 16
    await pair.other.submit_many(range(100), lane="a" if reason == "lanes" else None)
    if reason in ("running", "rate"):
        await pair.other.set_limits(**({"running": 50} if reason == "running" else {"rate": 1, "burst": 100}))
    elif reason == "a lane's limit":
        await pair.other.set_lane_limits(running=50)
    started, ahead = list[int](), list[int]()

    async def handle(task: Task) -> None:
        started.append(task.value)
        await wait_all_tasks_blocked()
        ahead.append(100 - (await pair.other.stats()).ready - len(started))

    await pair.queue.serve(handle, concurrency=3, until=idle, limit=0.5 if reason == "a timeout" else None)
    assert ahead == [0] * 100


@pytest.mark.parametrize("concurrency", [1, 8])
async def test_a_new_tenant_starts_with_the_next_free_handlers(
    pair: Pair, autojump_clock: MockClock, concurrency: int
) -> None:
    await pair.other.submit_many(range(2000), lane="large")
    lanes, stop, submitted_at = list[str](), trio.Event(), 0

    async def handle(task: Task) -> None:
        nonlocal submitted_at
        lanes.append(task.lane)
        await trio.sleep(0.001 + task.id % 97 / 1e6)
        if task.value == 300:
            await pair.other.submit(-1, lane="small")
            submitted_at = len(lanes)
        elif task.value == -1:
            stop.set()

    await pair.queue.serve(handle, concurrency=concurrency, until=stop.wait)
    assert lanes.index("small") - submitted_at <= 1, "the large lane has at most its one turn first"


@pytest.mark.parametrize("seed", range(SEED, SEED + 12 * TIMES))
async def test_a_worker_that_stops_at_any_moment_loses_no_task_and_uses_no_attempt(
    pair: Pair, autojump_clock: MockClock, seed: int
) -> None:
    chance, finished = random.Random(seed), list[int]()
    await pair.other.submit_many(range(300))

    async def pass_steps(most: int) -> None:
        for _ in range(chance.randrange(most)):
            await trio.lowlevel.checkpoint()

    async def handle(task: Task) -> None:
        await pass_steps(3)
        finished.append(task.value)

    for _ in range(4):
        async with trio.open_nursery() as nursery:
            until = chance.choice([None, partial(pass_steps, 80)])
            nursery.start_soon(
                partial(pair.queue.serve, handle, concurrency=chance.choice([1, 4, 30]), until=until)
            )
            await pass_steps(80)
            nursery.cancel_scope.cancel()
        done = len(set(finished))
        assert await pair.other.stats() == WorkStats(ready=300 - done, submitted=300, completed=len(finished))
    assert {task.attempts async for task in pair.other.tasks()} <= {0}
    assert pair.near.lease(pair.queue._ref).holds == 0


async def test_a_lost_lease_cancels_the_handlers_and_the_worker_goes_on(
    pair: Pair, autojump_clock: MockClock
) -> None:
    await pair.other.submit_many(range(200))
    finished = list[int]()

    async def handle(task: Task) -> None:
        if (task.value, task.attempt) == (100, 1):
            pair.near.lose()
        await trio.lowlevel.checkpoint()
        assert not task.lost
        finished.append(task.value)

    await pair.queue.serve(handle, concurrency=4, until=idle)
    assert set(finished) == set(range(200))
    assert await pair.other.stats() == WorkStats(submitted=200, completed=200)


@pytest.mark.parametrize("end", ["the lease is lost", "it is cancelled"])
async def test_a_stopping_worker_waits_out_an_outage_until(
    pair: Pair, autojump_clock: MockClock, warnings: list[str], end: str
) -> None:
    id, stop = await pair.other.submit("task"), trio.Event()

    async def handle(task: Task) -> None:
        pair.near.sends = False
        stop.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(pair.queue.serve, handle, until=stop.wait))
        await trio.sleep(5)
        assert nursery.child_tasks
        (pair.near.lose if end == "the lease is lost" else nursery.cancel_scope.cancel)()
    assert trio.current_time() <= 5 + RELEASE_SECONDS
    assert warnings == [f"the queue has not confirmed these completions; they may run again: [{id}]"]


async def test_a_result_that_cannot_be_stored_fails_only_a_task_that_keeps_it(
    pair: Pair, autojump_clock: MockClock
) -> None:
    await pair.other.submit("unkept")
    await pair.other.submit("kept", keep_result=60)

    async def handle(task: Task) -> object:
        return object()

    await pair.queue.serve(handle, until=idle, retry_in=None)
    assert [task.value async for task in pair.other.dead_letters()] == ["kept"]
    assert (await pair.other.stats()).completed == 1


async def test_a_refusal_ends_the_call_with_its_own_error(pair: Pair, autojump_clock: MockClock) -> None:
    pair.near.refuses = PermissionDenied("no")
    with pytest.raises(PermissionDenied):
        await pair.queue.serve(do_nothing)


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"concurrency": 0}, ValueError, "at least 1 task at a time, not 0"),
        ({"handler": "name"}, TypeError, "or a task, not 'name'"),
        ({"handler": lambda task: None}, TypeError, "must be `async def`"),
        ({"until": 5}, TypeError, "such as stop.wait, not 5"),
        ({"until": lambda: 1 / 0}, ZeroDivisionError, "by zero"),
    ],
)
async def test_a_wrong_argument_uses_no_attempt(
    pair: Pair, autojump_clock: MockClock, options: Any, error: Any, text: str
) -> None:
    await pair.other.submit_many(range(5))
    with pytest.raises(error, match=text):
        await pair.queue.serve(**{"handler": lambda task: idle(), "concurrency": 2, **options})
    assert [(task.state, task.attempts) async for task in pair.other.tasks()] == [("ready", 0)] * 5


def test_growing_pauses_spread_over_the_last_quarter_and_fixed_ones_are_exact() -> None:
    growing, fixed = make_retry_policy(DEFAULT_BLOCK_PAUSE, None), make_retry_policy(1, None)
    for attempt, full_ms in [(1, 1000), (2, 2000), (6, 32_000), (7, 60_000), (10**6, 60_000)]:
        pauses = [growing.delay_after(attempt, id) for id in range(100)]
        assert {(pause - 1) * 20 // full_ms for pause in pauses} - {14} == set(range(15, 20))
        assert fixed.delay_after(attempt, 7) == 1000


# --- work(n) ----------------------------------------------------------------------------------------------


async def test_one_take_fills_the_free_slots_of_a_loop(
    pair: Pair, autojump_clock: MockClock, commands: list[int]
) -> None:
    await pair.other.submit_many(range(200))
    work = pair.queue.work(50)
    tasks = [await anext(work) for _ in range(50)]
    assert len(commands) == 2
    await pair.queue.complete_many(tasks[:20])
    tasks += [await anext(work) for _ in range(20)]
    assert (len(commands), (await pair.other.stats()).assigned) == (4, 50)
    assert [task.value for task in tasks] == list(range(70))


async def test_a_loop_that_runs_one_task_at_a_time_has_only_that(
    pair: Pair, autojump_clock: MockClock
) -> None:
    await pair.other.submit_many(range(10))
    work = pair.queue.work(5)
    for _ in range(5):
        async with await anext(work):
            assert (await pair.other.stats()).assigned == 1


@pytest.mark.parametrize("is_closed", [False, True])
async def test_tasks_that_a_loop_does_not_ask_for_return_unused(
    pair: Pair, autojump_clock: MockClock, is_closed: bool
) -> None:
    await pair.other.submit_many(range(10))
    work = pair.queue.work(5)
    await anext(work), await anext(work)
    assert (await pair.other.stats()).assigned == 5
    if is_closed:
        work.close()
        assert await anext(work, None) is None
    else:
        await trio.sleep(1.5 * HOLD_SECONDS)
    assert [task.attempts async for task in pair.other.tasks()] == [1, 1, *[0] * 8]
    if not is_closed:
        assert (await anext(work)).value == 2
        assert (await pair.other.stats()).assigned == 3, "the slow loop now takes one at a time"
