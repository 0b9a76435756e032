"""Lanes take turns, keep their limits, delay no other lane, and cost the same however many there are."""

from __future__ import annotations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.host.rows.tables import BufferedTable
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.handle import LaneStats, WorkLimits
from quorate.primitives.types.work_queue.machine import Op
from quorate.primitives.types.work_queue.machine_lanes import SLICE_LANES
from quorate.primitives.types.work_queue.machine_operations import LANES_PER_QUERY
from tests.helpers.work_queues import OneWorkQueue, Pair, drain


@pytest.fixture
def pair() -> Pair:
    return Pair()


async def test_lanes_take_turns_within_a_priority_and_leave_no_row(pair: Pair) -> None:
    await pair.queue.submit_many(["n1", "n2", "n3"])
    await pair.queue.submit_many(["a1", "a2", "a3", "a4"], lane="a")
    await pair.queue.submit("b1", lane="b")
    await pair.queue.submit("last", lane="c", priority=-1)
    await pair.queue.submit_many(["u1", "u2"], lane="d", priority=1)
    assert await drain(pair.other) == ["u1", "u2", "n1", "a1", "b1", "n2", "a2", "n3", "a3", "a4", "last"]
    assert pair.list_tables() == set()


async def test_a_new_lane_waits_for_one_task_of_a_backlog(pair: Pair) -> None:
    await pair.queue.submit_many(range(500), lane="big")
    await pair.other.take_many(7)
    await pair.queue.submit("small", lane="small", sequence="s")
    assert [(one.lane, one.sequence) for one in await pair.other.take_many(3)] == [
        ("big", ""),
        ("small", "s"),
        ("big", ""),
    ]


async def test_each_lane_has_the_general_limits_unless_it_has_its_own(pair: Pair) -> None:
    await pair.queue.set_lane_limits(running=2, rate=1000)
    await pair.queue.set_lane_limits("large", running=3)
    await pair.queue.set_lane_limits("stopped", running=0)
    for lane in None, "usual", "large", "stopped":
        await pair.queue.submit_many(range(5), lane=lane)
    taken = await pair.other.take_many(100)
    assert sorted(task.lane for task in taken) == [""] * 2 + ["large"] * 3 + ["usual"] * 2
    assert all(task.is_limited for task in taken)
    assert await pair.queue.lane_limits("large") == WorkLimits(1000, 1.0, 51, 3)
    await pair.queue.set_lane_limits("stopped", running=None)
    assert [task.lane for task in await pair.other.take_many(100)] == ["stopped"] * 2
    await pair.queue.set_lane_limits(rate=None, running=None)
    await pair.queue.set_lane_limits("large", running=None)
    assert [task.is_limited for task in await pair.other.take_many(100)] == [False] * 11


async def test_a_lanes_rate_outlasts_its_tasks_and_wakes_a_waiting_worker(pair: Pair) -> None:
    await pair.queue.set_lane_limits(rate=1, per=60)
    await pair.queue.submit("first", lane="a")
    assert await drain(pair.other) == ["first"]
    await pair.queue.submit("cleared", lane="a")
    await pair.queue.clear()
    await pair.queue.set_lane_limits(rate=1, per=60)  # As each new worker does.
    await pair.queue.submit("second", lane="a")
    await pair.queue.submit("other", lane="b")
    assert await drain(pair.other) == ["other"]

    async def work() -> None:
        assert await (await pair.other.take()).complete()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await wait_all_tasks_blocked()
        pair.pass_time(59)
        assert (await pair.queue.stats()).waiting == 1
        pair.pass_time(1)
    pair.pass_time(61)
    assert pair.list_tables() == {tasks.LANE_LIMITS}


async def test_new_limits_hold_at_once_for_more_lanes_than_one_command_visits(pair: Pair) -> None:
    count = 3 * SLICE_LANES
    for number in range(count):
        await pair.queue.submit(number, lane=str(number))
    await pair.queue.set_lane_limits(running=0)
    assert await pair.other.try_take() is None
    await pair.queue.set_lane_limits(running=1)
    pair.pass_time(0)
    assert sorted(await drain(pair.other)) == list(range(count))


async def test_the_busiest_lanes_are_found_among_many(pair: Pair) -> None:
    assert await pair.queue.busiest_lanes() == []
    await pair.queue.submit_many(range(3), lane="z", sequence="s")
    await pair.other.take()
    await pair.queue.submit_many(range(9))
    for number in range(LANES_PER_QUERY + 1):
        await pair.queue.submit(0, lane=f"lane {number:04}")
    await pair.queue.submit(0, lane="lane 0007", delay=60)
    assert await pair.queue.busiest_lanes(3) == [
        LaneStats("z", blocked=2, assigned=1),
        LaneStats("lane 0007", ready=1, delayed=1),
        LaneStats("lane 0000", ready=1),
    ]


async def test_the_age_of_the_oldest_task_includes_lanes(pair: Pair) -> None:
    await pair.queue.submit(0, lane="z")
    since_ms = pair.group.now_ms
    pair.pass_time(5)
    await pair.queue.submit_many(range(200), lane="a")
    primitive = pair.queue._ref.last.primitive
    view = pair.group.applier.inspection.open_view((primitive.slot, primitive, 0))
    assert tasks.find_oldest_ready_ms(view, tasks.state_of(view)) == since_ms


@pytest.mark.parametrize("option", ["lane", "sequence"])
@pytest.mark.parametrize(
    ("name", "text"), [("", "1 to 255 bytes"), ("é" * 128, "1 to 255 bytes"), (7, "is a str")]
)
async def test_a_wrong_name_is_refused(pair: Pair, option: str, name: object, text: str) -> None:
    with pytest.raises((TypeError, ValueError), match=f"{option} .*{text}"):
        await pair.queue.submit(0, **{option: name})


def _fill(queue: OneWorkQueue, kind: str, count: int) -> None:
    def submit(lane: bytes, sequence: bytes, size: int) -> None:
        queue.do(
            queue.creator, Op.SUBMIT_WITH, 0, 0, 0, b"", lane, sequence, 0, *[1] * size, body=bytes(size)
        )

    if kind == "blocked tasks":
        for _ in range(0, count, 200):
            submit(b"lane", b"sequence", min(200, count))
        return
    if kind == "lanes at their limits":
        queue.do(queue.creator, Op.LIMIT_LANE, b"", None, 1000, 1, 0)
        queue.do(queue.creator, Op.LIMIT_LANE, b"free", None, 1000, 1, 5)
        submit(b"free", b"", 10)
    for number in range(count):
        submit(b"%d" % number, b"", 2)


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("kind", "many"),
    [
        ("lanes", 1000),
        ("lanes at their limits", 1000),
        ("blocked tasks", 2000),
        pytest.param("lanes", 10_000, marks=pytest.mark.long("seeds")),
        pytest.param("lanes at their limits", 10_000, marks=pytest.mark.long("seeds")),
        pytest.param("blocked tasks", 100_000, marks=pytest.mark.long("seeds")),
    ],
)
def test_a_task_touches_as_many_rows_among_many_as_among_ten(
    monkeypatch: pytest.MonkeyPatch, kind: str, many: int
) -> None:
    touched = []

    def count(name: str, method):
        def counting(table, *args, **options):
            if not table.is_host:
                touched.append(name)
            return method(table, *args, **options)

        return counting

    def scan(table, *args, original=BufferedTable.scan, **options):
        for row in original(table, *args, **options):
            if not table.is_host:
                touched.append("row")
            yield row

    costs = []
    for size in 10, many:
        queue = OneWorkQueue()
        _fill(queue, kind, size)
        with monkeypatch.context() as patch:
            patch.setattr(BufferedTable, "scan", count("scan", scan))
            for name in "get", "put", "delete":
                patch.setattr(BufferedTable, name, count(name, getattr(BufferedTable, name)))
            for _ in range(5):
                id, token, _, _ = queue.take(queue.creator)
                queue.do(queue.creator, Op.COMPLETE, id, token)
        costs.append(len(touched))
        touched.clear()
    assert costs[0] == costs[1]
