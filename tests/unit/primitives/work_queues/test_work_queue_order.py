"""A task that keeps failing gives way to the others of its priority."""

import random

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.types.work_queue.machine import INFO, Op, QueryOp
from quorate.primitives.types.work_queue.machine_tasks import LOST_MAX, REQUEUE_AFTER_ATTEMPTS
from tests.helpers.chance import SEED, TIMES
from tests.helpers.work_queues import OneWorkQueue


def attempt(one, way):
    """Takes a task, and ends its attempt in that way. Returns its value."""
    (worker,) = one.sessions(1)
    id, token, _, value = one.take(worker, 10 if way == "limit" else 0)
    if way == "crash":
        one.pass_time(5000)  # Half a session timeout, so that each worker counts.
        worker.expire()
    elif way != "limit":
        assert one.do(worker, Op.FAIL, id, token, 10 if way == "pause" else 0).code == Code.OK
    one.pass_time(20)
    return value


@pytest.mark.parametrize(
    ("way", "turns"),
    [("pause", REQUEUE_AFTER_ATTEMPTS), ("limit", REQUEUE_AFTER_ATTEMPTS), ("crash", LOST_MAX)],
)
def test_all_tasks_get_a_turn_however_they_fail(way, turns):
    one = OneWorkQueue()
    one.submit(b"a", b"b", b"c")
    one.submit(b"low", priority=-1)
    first = [value for value in (b"a", b"b", b"c") for _ in range(turns)]
    assert [attempt(one, way) for _ in range(3 * turns + 6)] == first + [b"a", b"b", b"c"] * 2
    assert INFO.unpack_from(one.ask(QueryOp.GET, 1).result)[5] == 0, "no session has it"


def test_a_task_keeps_its_place_without_a_pause():
    one = OneWorkQueue()
    one.submit(b"a", b"b")
    assert {attempt(one, "at once") for _ in range(2 * REQUEUE_AFTER_ATTEMPTS)} == {b"a"}


@pytest.mark.parametrize("seed", range(SEED, SEED + 5 * TIMES))
def test_the_order_is_that_of_a_sorted_list(seed):
    draw, one = random.Random(seed), OneWorkQueue()
    (worker,) = one.sessions(1)
    places, priorities, last = {}, {}, 0
    for turn in range(1, 300):
        action = draw.choices(
            ("submit", "fail", "complete", "release", "remove", "clear"), (12, 70, 6, 5, 4, 1)
        )[0]
        if action == "submit" or not places:
            priority = draw.choice((0, 0, 0, 1))
            last = one.submit(b"task", priority=priority)
            priorities[last], places[last] = priority, (last, 0)
        elif action == "clear":
            one.do(worker, Op.CLEAR)
            places.clear()
        elif action == "remove":
            id = draw.choice(list(places))
            assert one.do(worker, Op.REMOVE, id).code == Code.OK
            del places[id]
        else:
            id, token, number, _ = one.take(worker)
            assert id == min(places, key=lambda other: (-priorities[other], places[other]))
            del places[id]
            op, *more = {"fail": (Op.FAIL, 10), "complete": (Op.COMPLETE,), "release": (Op.RELEASE,)}[action]
            assert one.do(worker, op, id, token, *more).code == Code.OK
            if action != "complete":
                places[id] = (
                    (last, turn)
                    if action == "fail" and number >= REQUEUE_AFTER_ATTEMPTS and places
                    else (id, 0)
                )
        one.pass_time(20)
        assert one.counts() == (len(places), 0, 0, 0)
