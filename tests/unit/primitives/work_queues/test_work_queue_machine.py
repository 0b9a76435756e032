"""The work queue's machine in a real applier, command by command."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.replicated.line import SLICE_WAITERS
from quorate.primitives.types.work_queue import machine_commands as workops
from quorate.primitives.types.work_queue.machine import (
    INFO,
    RETURNS_PER_SLICE,
    STATS,
    SUBMIT_MAX,
    Op,
    QueryOp,
)
from quorate.primitives.types.work_queue.machine_tasks import LOST_MAX, SLICE_ROWS, SLICE_SERVED
from tests.helpers.work_queues import OneWorkQueue, opened

FINISHING = [(Op.COMPLETE, []), (Op.FAIL, [0]), (Op.FAIL, [None]), (Op.RELEASE, []), (Op.EXTEND, [5])]


@pytest.fixture
def one() -> OneWorkQueue:
    return OneWorkQueue()


def test_tasks_are_given_by_priority_and_then_in_order(one: OneWorkQueue) -> None:
    one.submit(b"a", b"b")
    one.submit(b"low", priority=-5)
    one.submit(b"high", priority=2**63 - 1)
    one.submit(b"c")
    (worker,) = one.sessions(1)
    assert [one.take(worker)[3] for _ in range(5)] == [b"high", b"a", b"b", b"c", b"low"]
    assert one.counts() == (0, 0, 5, 0)


def test_a_completed_task_leaves_no_rows(one: OneWorkQueue) -> None:
    one.submit(b"a")
    (worker,) = one.sessions(1)
    id, token, attempt, _ = one.take(worker, 1000)
    assert attempt == 1
    assert one.do(worker, Op.COMPLETE, id, token).code == Code.OK
    assert one.do(worker, Op.COMPLETE, id, token).code == Code.CONDITION
    assert one.counts() == (0, 0, 0, 0)
    assert (one.rows(), one.holdings()) == (1, 0)
    assert STATS.unpack(one.ask(QueryOp.STATS).result)[5:] == (1, 1)


def test_the_tasks_of_an_ended_session_go_to_the_next_worker(one: OneWorkQueue) -> None:
    one.submit(b"a", b"b")
    dying, next_one = one.sessions(2)
    one.take(dying)
    one.take(dying)
    places = [one.send(next_one, Op.TAKE, 0) for _ in range(2)]
    dying.expire()
    one.group.settle()
    assert [one.given(next_one, place) for place in places] == [b"a", b"b"]
    assert opened(next_one.answers[one.slot, places[0]])[2] == 2, "the second attempt"


@pytest.mark.parametrize(("op", "more"), FINISHING)
def test_only_the_worker_that_has_a_task_can_finish_it(one: OneWorkQueue, op: int, more: list[Any]) -> None:
    one.submit(b"a")
    slow, other = one.sessions(2)
    id, old, _, _ = one.take(slow, 100)
    one.pass_time(200)
    assert one.do(slow, op, id, old, *more).code == Code.CONDITION, "it waits for the next worker"
    assert one.take(other)[:2] > (id, old)
    assert one.do(slow, op, id, old, *more).code == Code.CONDITION, "another worker has it"
    assert one.counts() == (0, 0, 1, 0)
    id, token, _, _ = opened(other.answers[one.slot, other.last[one.slot]])
    assert one.do(slow, op, id, token, *more).code == Code.CONDITION, "not this session's"
    assert one.do(other, op, id, old, *more).code == Code.CONDITION, "not this assignment's"
    assert one.do(other, op, id, token, *more).code == Code.OK


def test_a_worker_does_not_finish_by_an_older_assignment_of_its_own(one: OneWorkQueue) -> None:
    one.submit(b"a")
    (worker,) = one.sessions(1)
    id, first, _, _ = one.take(worker)
    assert one.do(worker, Op.FAIL, id, first, 0).code == Code.OK
    _, second, attempt, _ = one.take(worker)
    assert (second > first, attempt) == (True, 2)
    assert one.do(worker, Op.COMPLETE, id, first).code == Code.CONDITION
    assert one.do(worker, Op.COMPLETE, id, second).code == Code.OK


def test_delays_and_limits_are_never_short(one: OneWorkQueue) -> None:
    one.submit(b"later", delay_ms=100)
    (worker,) = one.sessions(1)
    place = one.send(worker, Op.TAKE, 50)
    one.pass_time(100)
    assert one.given(worker, place) is None
    one.pass_time(1)
    assert one.given(worker, place) == b"later"
    one.pass_time(50)
    assert one.counts() == (0, 0, 1, 0)
    one.pass_time(1)
    assert one.counts() == (1, 0, 0, 0)


def test_an_extended_task_stays_with_its_worker(one: OneWorkQueue) -> None:
    one.submit(b"long")
    (worker,) = one.sessions(1)
    id, token, _, _ = one.take(worker, 100)
    for _ in range(5):
        one.pass_time(80)
        assert one.do(worker, Op.EXTEND, id, token, 100).code == Code.OK
    assert one.do(worker, Op.EXTEND, id, token, 0).code == Code.OK
    one.pass_time(10_000)
    assert one.do(worker, Op.COMPLETE, id, token).code == Code.OK


def test_a_task_without_attempts_left_is_dead_until_it_is_retried() -> None:
    one = OneWorkQueue(attempts=2)
    one.submit(b"poison")
    first, second = one.sessions(2)
    id, token, _, _ = one.take(first)
    one.do(first, Op.FAIL, id, token, 0)
    one.take(second, 10)
    one.pass_time(20)
    assert one.counts() == (0, 0, 0, 1)
    assert one.do(first, Op.RETRY, id).code == Code.OK
    assert one.take(first)[2] == 1
    assert one.do(first, Op.RETRY, id).code == Code.CONDITION


@pytest.mark.parametrize("attempts", [None, 1])
def test_a_task_is_dead_only_after_many_lost_workers(attempts: int | None) -> None:
    one = OneWorkQueue(attempts)
    one.submit(b"kills")
    one.submit(b"harmless", priority=-1)
    for number in range(1, LOST_MAX + 1):
        (worker,) = one.sessions(1)
        assert one.take(worker)[2:] == (number, b"kills")
        one.pass_time(5000)  # Half a session timeout.
        worker.expire()
        one.group.settle()
    (last,) = one.sessions(1)
    is_dead = attempts is not None
    assert one.counts() == (2 - is_dead, 0, 0, int(is_dead))
    assert INFO.unpack_from(one.ask(QueryOp.GET, 1).result)[4] == (LOST_MAX if is_dead else 0)
    assert one.do(last, Op.RETRY, 1).code == (Code.OK if is_dead else Code.CONDITION)
    id, token, attempt, _ = one.take(last)
    assert (id, attempt) == (1, 1 if is_dead else LOST_MAX + 1)
    assert one.do(last, Op.FAIL, id, token, 0).code == Code.OK
    assert one.counts() == (2 - is_dead, 0, 0, int(is_dead))
    assert INFO.unpack_from(one.ask(QueryOp.GET, 1).result)[4] == 0, "not because of lost workers"
    for id in 1, 2:
        assert one.do(last, Op.REMOVE, id).code == Code.OK
    assert one.rows() == (1 if is_dead else 2), "the queue remembers that a task has given way"


def test_a_failed_task_waits_or_is_dead_as_its_worker_says(one: OneWorkQueue) -> None:
    one.submit(b"a", b"b")
    (worker,) = one.sessions(1)
    for delay in (500, None):
        id, token, _, _ = one.take(worker)
        assert one.do(worker, Op.FAIL, id, token, delay).code == Code.OK
    assert one.counts() == (0, 1, 0, 1)
    assert one.do(worker, Op.RETRY, 1).code == Code.OK
    assert one.take(worker)[3] == b"a"
    one.pass_time(1000)
    assert one.counts() == (0, 0, 1, 1), "its old timer is gone"


def test_a_released_or_withdrawn_task_is_as_if_never_taken(one: OneWorkQueue) -> None:
    one.submit(b"a", b"b")
    one_worker, other = one.sessions(2)
    id, token, _, _ = one.take(one_worker)
    assert one.do(one_worker, Op.RELEASE, id, token).code == Code.OK
    place = one.send(one_worker, Op.TAKE, 1000)
    assert one_worker.withdraw(one.slot, place).code == Code.OK
    assert one_worker.withdraw(one.slot, place).code == Code.OK, "again"
    assert one.holdings() == 0
    assert one.take(other)[2:] == (1, b"a")
    one.take(other)
    waiting = one.send(one_worker, Op.TAKE, 0)
    one_worker.withdraw(one.slot, waiting)
    one.submit(b"c")
    assert one.counts() == (1, 0, 2, 0)


def test_a_crowd_of_workers_is_served_in_order_and_in_slices(one: OneWorkQueue) -> None:
    count = SLICE_SERVED * 2 + 5
    crowd = one.sessions(count)
    places = [one.send(session, Op.TAKE, 0) for session in crowd]
    one.submit(*[bytes((number,)) for number in range(count)])
    assert one.given(crowd[-1], places[-1]) is None, "more than one command's work"
    one.group.settle()
    found = [one.given(session, place) for session, place in zip(crowd, places, strict=True)]
    assert found == [bytes((number,)) for number in range(count)]


def test_a_session_with_many_tasks_and_calls_leaves_in_slices(one: OneWorkQueue) -> None:
    count = RETURNS_PER_SLICE * 2 + 3
    one.submit(*[b"x"] * count)
    dying, other = one.sessions(2)
    for _ in range(count + 2 * SLICE_WAITERS + 3):
        one.send(dying, Op.TAKE, 0)
    place = one.send(other, Op.TAKE, 0)
    dying.expire()
    assert one.group.settle() >= 3
    assert one.given(other, place) == b"x"
    assert one.counts() == (count - 1, 0, 1, 0)
    assert one.holdings() == 1


def test_cleared_tasks_are_gone_at_once_in_every_state() -> None:
    one = OneWorkQueue(attempts=1)
    worker, dying = one.sessions(2)
    one.submit(b"assigned", b"dead", b"dying's")
    id, token, _, _ = one.take(worker, 100)
    dead = one.take(worker)
    one.do(worker, Op.FAIL, dead[0], dead[1], 0)
    one.take(dying)
    one.submit(b"delayed", delay_ms=50)
    one.submit(*[b"x"] * SUBMIT_MAX)
    assert one.counts() == (SUBMIT_MAX, 1, 2, 1)
    assert one.do(worker, Op.CLEAR).code == Code.OK
    assert one.counts() == (0, 0, 0, 0)
    assert one.do(worker, Op.COMPLETE, id, token).code == Code.CONDITION
    one.submit(b"new", b"newer")
    one.do(worker, Op.CLEAR)
    last = one.submit(b"last")
    dying.expire()
    assert one.group.settle() >= SUBMIT_MAX // SLICE_ROWS
    one.pass_time(1000)
    assert one.counts() == (1, 0, 0, 0)
    assert (one.rows(), one.holdings()) == (3, 0), "the state, and two for the task"
    assert one.take(worker)[0] == last


def test_a_task_is_removed_in_any_state() -> None:
    one = OneWorkQueue(attempts=1)
    one.submit(b"assigned", b"dead", b"ready")
    one.submit(b"delayed", delay_ms=50)
    (worker,) = one.sessions(1)
    held, token, _, _ = one.take(worker, 10)
    dead = one.take(worker)
    one.do(worker, Op.FAIL, dead[0], dead[1], 0)
    for id in range(1, 5):
        assert one.ask(QueryOp.GET, id).code == Code.OK
        assert one.do(one.creator, Op.REMOVE, id).code == Code.OK
        assert one.ask(QueryOp.GET, id).code == Code.CONDITION
        assert one.do(one.creator, Op.REMOVE, id).code == Code.CONDITION
    assert one.do(worker, Op.COMPLETE, held, token).code == Code.CONDITION
    one.pass_time(100)
    assert (one.counts(), one.rows(), one.holdings()) == ((0, 0, 0, 0), 1, 0)


@pytest.mark.interpreted
def test_too_many_workers_are_refused(one: OneWorkQueue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workops, "WAITERS_MAX", 2)
    a, b = one.sessions(2)
    one.send(a, Op.TAKE, 0)
    one.send(a, Op.TAKE, 0)
    assert one.do(b, Op.TAKE, 0).code == Code.OVERLOADED


BAD: list[tuple[int, list[Any], bytes]] = [
    (0, [], b""),
    (10, [], b""),
    (Op.SUBMIT, [], b""),
    (Op.SUBMIT, [0, 0], b""),
    (Op.SUBMIT, [0, -1, 1], b"x"),
    (Op.SUBMIT, [0, 0, 2], b"x"),
    (Op.SUBMIT, ["0", 0, 1], b"x"),
    (Op.TAKE, [], b""),
    (Op.TAKE, [None], b""),
    (Op.COMPLETE, [1], b""),
    (Op.COMPLETE, [1, 2], b"x"),
    (Op.FAIL, [1, 2], b""),
    (Op.FAIL, [1, 2, -1], b""),
    (Op.EXTEND, [1, 2, None], b""),
    (Op.RETRY, [-1], b""),
    (Op.REMOVE, [b"1"], b""),
    (Op.CLEAR, [1], b""),
]


@pytest.mark.parametrize(("op", "args", "body"), BAD)
def test_a_malformed_command_is_refused_with_a_text(
    one: OneWorkQueue, op: int, args: list[Any], body: bytes
) -> None:
    one.submit(b"a")
    answer = one.do(one.creator, op, *args, body=body)
    assert (answer.code, bool(answer.result.decode())) == (Code.BAD_REQUEST, True)
    assert one.counts() == (1, 0, 0, 0)


@pytest.mark.parametrize(
    ("op", "args"),
    [
        (0, []),
        (9, []),
        (QueryOp.STATS, [1]),
        (QueryOp.GET, []),
        (QueryOp.PAGE, []),
        (QueryOp.DEAD_PAGE, [b"x", 1, True]),
        (QueryOp.PAGE, [None, 1, True]),
    ],
)
def test_a_malformed_query_is_refused(one: OneWorkQueue, op: int, args: list[Any]) -> None:
    assert one.ask(op, *args).code == Code.BAD_REQUEST
