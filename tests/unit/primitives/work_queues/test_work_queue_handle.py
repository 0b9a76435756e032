"""The work queue's handle over a group in the process: workers, blocks, limits and lost leases."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from quorate.primitives.errors import ConfigMismatch, SessionLost
from quorate.primitives.types.work_queue.handle import Task, TaskInfo, Work, WorkQueue, WorkStats
from tests.helpers.local_port import LocalPort
from tests.helpers.work_queues import Pair


@pytest.fixture
def pair() -> Pair:
    return Pair()


def test_programs_can_read_how_many_tasks_a_worker_takes_ahead() -> None:
    assert Work.ITEMS_AHEAD == 1


async def test_a_queue_that_was_never_written_is_empty(pair: Pair) -> None:
    assert await pair.queue.stats() == WorkStats()
    assert await pair.queue.size() == 0
    assert await pair.queue.get(1) is None
    assert [task async for task in pair.queue.tasks()] == []
    assert not await pair.queue.exists()


async def test_submitted_tasks_are_listed_and_taken(pair: Pair) -> None:
    ids = await pair.queue.submit_many(range(450), priority=-2)
    assert ids == list(range(ids[0], ids[0] + 450))
    urgent = await pair.other.submit({"a": 1}, priority=7, delay=5)
    assert await pair.queue.get(urgent) == TaskInfo(urgent, {"a": 1}, 7, 0, "delayed", 0)
    assert len([task async for task in pair.queue.tasks()]) == await pair.queue.size() == 451
    pair.pass_time(5)
    task = await pair.queue.take()
    assert (task.id, task.value, task.priority, task.attempt) == (urgent, {"a": 1}, 7, 1)
    assert await task.complete()
    assert not await task.complete()
    assert await pair.queue.submit_many([]) == []


async def test_a_block_completes_its_task_or_has_it_tried_again(pair: Pair) -> None:
    await pair.queue.submit_many(["good", "bad", "cancelled"])
    async with await pair.queue.take() as task:
        assert task.value == "good"
    with pytest.raises(ZeroDivisionError):
        async with await pair.queue.take(retry_in=3):
            raise ZeroDivisionError
    with trio.CancelScope() as scope:
        async with await pair.queue.take() as task:
            scope.cancel()
            await trio.sleep_forever()
    assert not task.lost
    assert await pair.queue.stats() == WorkStats(ready=1, delayed=1, submitted=3, completed=1)
    again = await pair.other.take()
    assert (again.value, again.attempt) == ("cancelled", 1), "a cancelled attempt does not count"
    pair.pass_time(3)
    again = await pair.other.take()
    assert (again.value, again.attempt) == ("bad", 2)


async def test_a_worker_has_at_most_n_tasks_and_waits_for_more(pair: Pair) -> None:
    await pair.queue.submit_many(range(5))
    taken: list[Task] = []

    async def work() -> None:
        async for task in pair.queue.work(2):
            taken.append(task)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await wait_all_tasks_blocked()
        assert [task.value for task in taken] == [0, 1]
        await taken[1].complete()
        await wait_all_tasks_blocked()
        assert [task.value for task in taken] == [0, 1, 2]
        await taken[0].fail(retry_in=None)
        await taken[2].release()
        await wait_all_tasks_blocked()
        assert [task.value for task in taken] == [0, 1, 2, 2, 3]
        nursery.cancel_scope.cancel()
    assert [task.value async for task in pair.queue.dead_letters()] == [0]
    assert (await pair.queue.stats()).waiting == 0


async def test_several_tasks_can_share_an_iteration(pair: Pair) -> None:
    await pair.queue.submit_many(range(6))
    shared, taken = pair.queue.work(2), list[Task]()

    async def work() -> None:
        async for task in shared:
            taken.append(task)

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(work)
        for done in range(6):
            await wait_all_tasks_blocked()
            assert len(taken) == min(6, done + 2), "no call is forgotten, and none exceeds the limit"
            assert await taken[done].complete()
        nursery.cancel_scope.cancel()
    assert (await pair.queue.stats()).completed == 6


async def test_a_closed_iteration_takes_no_more_tasks_and_leaves_the_present_ones_alone(pair: Pair) -> None:
    await pair.queue.submit_many(range(3))
    tasks, done, finish = pair.queue.work(2), list[object](), trio.Event()

    async def work() -> None:
        async for task in tasks:
            async with task:
                await finish.wait()
                done.append(task.value)

    async with trio.open_nursery() as nursery:
        for _ in range(3):  # The third one waits until the worker may have another task.
            nursery.start_soon(work)
        await wait_all_tasks_blocked()
        tasks.close()
        await wait_all_tasks_blocked()
        finish.set()
    assert sorted(done) == [0, 1]
    assert await pair.queue.stats() == WorkStats(ready=1, submitted=3, completed=2)
    assert [task.value async for task in tasks] == []


async def test_closing_ends_an_iteration_that_waits_for_a_task(pair: Pair) -> None:
    tasks = pair.queue.work(2)

    async def work() -> None:
        async for _ in tasks:
            pytest.fail("there is no task")

    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(work)
        await wait_all_tasks_blocked()
        assert (await pair.queue.stats()).waiting == 2
        tasks.close()
    assert (await pair.queue.stats()).waiting == 0
    await pair.queue.submit("later")
    assert (await pair.queue.take()).value == "later"


async def test_a_lost_task_goes_to_the_next_worker_and_its_block_ends(pair: Pair) -> None:
    await pair.queue.submit("x")
    with pytest.raises(SessionLost):
        async with await pair.queue.take() as task:
            pair.near.lose()
            await trio.sleep_forever()
    assert not await task.complete()
    second = await pair.other.take()
    assert second.token > task.token
    assert await second.complete()


async def test_a_worker_goes_on_after_it_lost_its_lease(pair: Pair) -> None:
    taken: list[object] = []

    async def work() -> None:
        async for task in pair.queue.work():
            taken.append(task.value)
            await task.complete()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await wait_all_tasks_blocked()
        pair.near.lose()
        await wait_all_tasks_blocked()
        await pair.other.submit("late")
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert taken == ["late"]


async def lose(pair: Pair, task: Task, how: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the first client lose a task with a limit of 2 s."""
    if how == "lease":
        pair.near.lose()
    elif how == "timeout":  # Only by the client's clock, as after an outage.
        monkeypatch.setattr(LocalPort, "clock_seconds", lambda _: 3.0)
    else:
        await pair.other.remove(task.id)
        assert how == "removal" or not await task.extend(2)


@pytest.mark.parametrize("how", ["lease", "timeout", "refusal", "removal"])
@pytest.mark.parametrize("is_waiting", [False, True])
async def test_a_lost_task_that_is_never_finished_frees_its_place(
    pair: Pair, how: str, is_waiting: bool, monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    await pair.queue.submit_many(range(2))
    tasks = pair.queue.work(limit=2)
    skipped = await anext(tasks)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lose, pair, skipped, how, monkeypatch)
            if not is_waiting:
                await wait_all_tasks_blocked()
            assert (await anext(tasks)).token > skipped.token
    assert skipped.is_done, "it keeps no lease alive"
    await skipped.complete()
    warnings: list[str] = []
    monkeypatch.setattr(LocalPort, "_warn", lambda _, text: warnings.append(text))
    with trio.move_on_after(60):
        await anext(tasks)
        pytest.fail("one task has freed two places")
    assert len(warnings) == 1 and "which is in no block" in warnings[0]


async def test_a_block_keeps_its_place_beyond_the_timeout(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    await pair.queue.submit_many(range(2))
    tasks = pair.queue.work(limit=2)
    async with await anext(tasks) as slow:
        await lose(pair, slow, "timeout", monkeypatch)
        with trio.move_on_after(60):
            await anext(tasks)
            pytest.fail("the worker runs two blocks")
    assert (await anext(tasks)).value == 1


async def test_a_late_extension_keeps_the_lease_alive(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    await pair.queue.submit_many(range(2))
    tasks = pair.queue.work(limit=2)
    late = await anext(tasks)
    await lose(pair, late, "timeout", monkeypatch)
    with trio.fail_after(60):
        await anext(tasks)
    assert await late.extend(None) and not late.is_done
    assert await late.complete() and late.is_done


async def test_a_task_whose_time_limit_is_over_cannot_be_finished(pair: Pair) -> None:
    id = await pair.queue.submit("slow")
    task = await pair.queue.take(limit=2)
    pair.pass_time(1)
    assert await task.extend(2)
    pair.pass_time(1.5)
    assert (await pair.queue.stats()).assigned == 1
    pair.pass_time(1)
    assert await pair.queue.get(id) == TaskInfo(id, "slow", 0, 1, "ready", 0)
    assert not task.lost, "nothing has told the worker yet"
    assert not await task.extend(2)
    assert task.lost
    assert not await task.complete()
    assert await pair.queue.remove(id)
    assert not await pair.queue.remove(id)


async def test_a_block_that_took_too_long_shows_that_its_task_was_not_completed(pair: Pair) -> None:
    await pair.queue.submit_many(["slow", "quick"])
    async with await pair.queue.take(limit=2) as slow:
        pair.pass_time(3)
    async with await pair.queue.take(limit=2) as quick:
        pass
    assert (slow.lost, slow.state) == (True, "lost")
    assert (quick.lost, quick.state) == (False, "released")
    assert (await pair.queue.stats()).completed == 1


async def test_a_dead_letter_is_tried_again_on_request(pair: Pair) -> None:
    queue = WorkQueue(pair.near, "", "limited", attempts=1)
    id = await queue.submit("poison")
    await (await queue.take()).fail()
    found = [(task.id, task.state, task.reason) async for task in queue.dead_letters()]
    assert found == [(id, "dead", "its attempts failed")]
    assert await queue.size() == 0
    assert await queue.retry(id)
    assert not await queue.retry(id)
    assert (await queue.take()).id == id
    with pytest.raises(ConfigMismatch):
        await WorkQueue(pair.far, "", "limited", attempts=2).submit("x")


async def test_a_watch_tells_the_life_of_a_task(pair: Pair) -> None:
    id = await pair.queue.submit("old")
    async with pair.queue.watch() as events:
        await (await pair.queue.take()).fail()
        await (await pair.queue.take()).fail(retry_in=None)
        await pair.queue.retry(id)
        await (await pair.queue.take()).complete()
        await pair.queue.submit("new")
        await pair.queue.clear()
        found = []
        async for event in events:
            found.append((event.kind, event.key, event.value))
            if event.kind == "cleared":
                break
    assert found == [
        ("returned", id, None),
        ("died", id, None),
        ("returned", id, None),
        ("removed", id, None),
        ("put", id + 1, "new"),
        ("cleared", None, None),
    ]
    async with pair.queue.watch(initial=True) as events:
        last = await pair.other.submit("listed")
        event = await anext(events)
        assert (event.kind, event.key, event.value) == ("listed", last, "listed")


@pytest.mark.parametrize(
    "call",
    [
        lambda queue: queue.work(0),
        lambda queue: queue.work(True),
        lambda queue: queue.work(limit=0),
        lambda queue: queue.work(retry_in=-1),
        lambda queue: WorkQueue(queue._port, "", "x", attempts=0),
    ],
)
def test_impossible_arguments_are_refused_at_once(pair: Pair, call: object) -> None:
    assert callable(call)
    with pytest.raises(ValueError, match=r"at least 1|is above 0|is 0 to"):
        call(pair.queue)


async def test_a_task_promises_no_time_beyond_its_limit(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    now = [0.0]
    monkeypatch.setattr(LocalPort, "clock_seconds", lambda _: now[0])
    await pair.queue.submit_many(["a", "b"])
    task, (other,) = await pair.queue.take(limit=2), await pair.queue.take_many(1, limit=1)
    now[0] = 1.5
    assert (task.remaining(), other.remaining()) == (0.5, 0)
    assert await task.extend(3)
    assert task.remaining() == 3
    assert await task.extend(None)
    assert task.remaining() == 10  # The lease.

    async def submit_late() -> None:
        await wait_all_tasks_blocked()
        now[0] = 100.0
        await pair.other.submit("late")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(submit_late)
        assert (await pair.queue.take(limit=5)).remaining() == 4.5


async def test_pauses_double_up_to_the_longest(pair: Pair) -> None:
    await pair.queue.submit("bad")
    for pause in (2, 4, 8, 10, 10):
        with pytest.raises(KeyError):
            async with await pair.queue.take(retry_in=2, retry_max=10):
                raise KeyError
        pair.pass_time(0.74 * pause)
        assert (await pair.queue.stats()).delayed == 1
        pair.pass_time(0.26 * pause)
        assert (await pair.queue.stats()).ready == 1
    for first in (None, 0, 11):
        with pytest.raises(ValueError, match="pauses cannot grow"):
            pair.queue.work(retry_in=first, retry_max=10)


@pytest.mark.parametrize(
    ("way", "pauses"),
    [
        ("block", (1, 2, 4, 8, 16, 32, 60, 60)),
        ("fail", (*10 * [0], 2, 4, 8, 16, 32, 60, 60)),
        ("explicit", 13 * [1]),
    ],
)
async def test_only_the_default_pause_grows(pair: Pair, way, pauses) -> None:
    await pair.queue.submit("bad")
    for pause in pauses:
        task = await (pair.queue.take(retry_in=1.0) if way == "explicit" else pair.queue.take())
        with pytest.raises(KeyError):
            async with task:
                if way == "fail":
                    await task.fail()
                raise KeyError
        if pause:
            pair.pass_time(0.74 * pause)
            assert (await pair.queue.stats()).delayed == 1
            pair.pass_time(0.26 * pause)
        assert (await pair.queue.stats()).ready == 1


async def test_a_dead_letter_keeps_its_last_error_until_it_is_retried(pair: Pair) -> None:
    first, *_ = await pair.queue.submit_many(range(103))
    with pytest.raises(ExceptionGroup):
        async with await pair.queue.take(retry_in=None):
            raise ExceptionGroup("of a task group", [KeyError("ann")])
    texts = ["€" * 200, "", *map(str, range(100))]
    for text in texts:
        await (await pair.queue.take()).fail(None, error=text)
    found = [task.error async for task in pair.other.dead_letters()]
    assert found == ["KeyError: 'ann'", "€" * 166, *texts[1:]]
    assert (await pair.other.get(first)).error == found[0]
    await pair.queue.retry(first)
    assert (await pair.other.get(first)).error == ""


async def test_a_task_that_is_cancelled_again_and_again_is_warned_of(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(LocalPort, "_warn", lambda _, text: warnings.append(text))
    await pair.queue.submit("hangs")
    for expected in (0, 0, 1, 1):
        with trio.CancelScope() as timeout:
            async with await pair.queue.take():
                timeout.cancel()
                await trio.sleep_forever()
        assert len(warnings) == expected
    assert "put the timeout inside" in warnings[0]
