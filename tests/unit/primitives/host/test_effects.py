"""A leader runs each call of a user's state machine once, and replicas apply its effects."""

from __future__ import annotations

import itertools
import uuid

import pytest

import quorate
from quorate.primitives.errors import Code
from quorate.primitives.host.effects.records import PART_KEYS, MachineOp
from quorate.primitives.host.effects.runner import CALLS_PER_ROUND
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.machine.loading import register
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_value, read_value
from quorate.primitives.wire.records import (
    CommandBatch,
    Expire,
    Fire,
    Internal,
    decode_answer,
    decode_record,
    encode_expire,
    encode_fire,
    encode_request,
)
from tests.helpers.local_group import Group, Session, answers_of, create

TYPE = MachineMachine.TYPE
RUNS: list[str] = []


class Declined(quorate.CommandRefused):
    pass


class Drawing(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def draw(self, key):
        RUNS.append(key)
        self.rows[key] = uuid.uuid4().hex
        self.emit(key, self.rows[key])
        return self.rows[key]

    @quorate.command
    def add(self):
        self.rows["sum"] = self.rows.get("sum", 0) + 1
        return self.rows["sum"]

    @quorate.command
    def replace(self, gone, new):
        self.rows.pop(gone)
        self.rows[new] = 0
        return [list(self.rows), list(reversed(self.rows)), len(self.rows)]

    @quorate.command
    def refuse(self):
        self.rows["refused"] = True
        raise Declined("no")

    @quorate.command
    def fill(self, count):
        for number in range(count):
            self.rows[number] = bytes(900_000)

    @quorate.command
    def echo(self, size):
        return bytes(size)

    @quorate.command
    def later(self, key):
        return self.after(1, self.draw, key)

    @quorate.command
    def stop(self, timer):
        self.cancel(timer)

    @quorate.command
    def take(self):
        self.hold()
        return self.session

    @quorate.command
    def free(self, session):
        self.unhold(session)

    @quorate.command
    def check(self, session):
        self.rows["alive"] = self.is_alive(session)
        return self.rows["alive"]

    @quorate.command
    def leave(self):
        self.rows["left"] = True
        raise SystemExit

    @quorate.command
    def descend(self):
        self.rows[uuid.uuid4().hex] = next(iter(self.rows), None)
        self.descend()

    def session_ended(self, session):
        self.draw("ended")

    @quorate.query
    def keys(self):
        return list(self.rows)


class Pair:
    """A leader whose log the test applies entry by entry, and a follower that gets the same entries."""

    def __init__(self):
        register(Drawing)
        RUNS.clear()
        self.leader, self.follower = Group(), Group()
        self.log = []
        for group in (self.follower, self.leader):
            group.entry_level = LEVEL
            self.ann, self.bob = Session(group), Session(group)
            self.slot, self.primitive = create(self.ann, "drawing", TYPE, config=b"Drawing")

    @property
    def runner(self):
        return self.leader.applier.runner

    def call(self, who, method, *arguments, sequence=None):
        args, body = ["Drawing", 1, method], encode_value(list(arguments))
        return decode_record(
            self.leader.record(
                who, self.primitive, Op.CALL, args, body, type=TYPE, slot=self.slot, sequence=sequence
            )
        )

    def batch(self, *calls):
        return CommandBatch(*calls[0][:-2], [one.args for one in calls], [one.body for one in calls])

    def propose(self, *queue):
        prepared = self.runner.run(queue, list(self.log), self.leader.now_ms, 0)
        self.log += itertools.chain.from_iterable(prepared)
        return len(prepared)

    def apply(self, count=None):
        answers = []
        for _ in range(len(self.log) if count is None else count):
            record = self.log.pop(0)
            encode = {Expire: encode_expire, Fire: encode_fire}.get(type(record), encode_request)
            runs, self.follower.now_ms = len(RUNS), self.leader.now_ms
            (answer,) = self.leader.apply_logged(encode(record))
            self.runner.on_applied([record])
            assert self.follower.apply_logged(encode(record)) == [answer]
            assert len(RUNS) == runs
            answers += map(decode_answer, answers_of(answer))
        return answers

    def do(self, *queue):
        assert self.propose(*queue) == len(queue)
        last = self.apply()[-1]
        return read_value(last.result) if last.code == Code.OK else last.code

    def fire(self, seconds):
        self.leader.now_ms += 1000 * seconds
        self.log.append(Fire(100))

    def run_due(self):
        while self.runner.has_due:
            self.propose(*self.runner.take_due())
            self.apply()

    def keys(self):
        args, body = ["Drawing", 1, "keys"], encode_value([])
        return read_value(
            self.follower.query(self.slot, self.primitive, 0, TYPE, QueryOp.ASK, args, body).result
        )


@pytest.fixture
def pair():
    pair = Pair()
    yield pair
    assert pair.leader.state() == pair.follower.state()


def codes(answers):
    return [answer.code for answer in answers]


def test_a_retry_gets_the_first_result_without_running_again(pair):
    call = pair.call(pair.ann, "draw", "a")
    pair.propose(call, call)
    pair.propose(call)
    pair.apply(1)
    pair.propose(call)
    assert len({answer.result for answer in pair.apply()}) == 1
    assert RUNS == ["a"]


def test_a_call_sees_effects_that_are_not_applied_yet(pair):
    pair.do(pair.call(pair.ann, "draw", "a"), pair.call(pair.ann, "draw", "c"))
    pair.propose(pair.call(pair.ann, "replace", "a", "d"), pair.call(pair.ann, "refuse"))
    assert pair.do(pair.call(pair.bob, "replace", "c", "b")) == [["b", "d"], ["d", "b"], 2]


def test_a_log_that_never_drains_loses_no_effect(pair):
    pair.propose(*[pair.call(pair.ann, "add") for _ in range(3)])
    results = []
    for _ in range(300):
        pair.propose(pair.call(pair.bob, "add"))
        results += pair.apply(1)
    assert [read_value(one.result) for one in results + pair.apply()] == list(range(1, 304))


def test_effects_on_top_of_refused_ones_consume_no_sequence_number(pair):
    pair.log.append(Expire(pair.bob.id, pair.bob.number))
    second = pair.call(pair.ann, "add")
    pair.propose(pair.call(pair.bob, "add"), second)
    assert codes(pair.apply(2)) == [Code.OK, Code.SESSION_LOST]
    assert pair.propose(second) == 0, "the leader waits for its stale effects"
    assert codes(pair.apply()) == [Code.OUT_OF_ORDER]
    assert pair.do(second) == 1


def test_a_subclass_of_command_refused_is_a_refusal(pair):
    pair.propose(pair.call(pair.ann, "refuse"))
    assert [(one.code, one.result) for one in pair.apply()] == [(Code.REFUSED, b"no")]


def test_a_refusal_from_another_state_is_stale_too(pair):
    pair.log.append(Expire(pair.bob.id, pair.bob.number))
    pair.propose(pair.call(pair.bob, "add"), pair.call(pair.ann, "refuse"))
    assert pair.apply()[-1].code == Code.OUT_OF_ORDER


def test_a_call_that_saw_a_session_alive_is_stale_after_its_end(pair):
    pair.log.append(Expire(pair.bob.id, pair.bob.number))
    check = pair.call(pair.ann, "check", pair.bob.number)
    assert pair.do(check) == Code.OUT_OF_ORDER
    assert pair.do(check) is False


@pytest.mark.interpreted
def test_a_float_that_equals_a_session_gives_effects_that_replicas_can_decode(pair):
    assert pair.do(pair.call(pair.ann, "check", float(pair.bob.number))) is True


def test_a_call_that_is_out_of_order_does_not_run(pair):
    first, second = pair.call(pair.ann, "draw", "a"), pair.call(pair.ann, "draw", "b")
    assert pair.do(second) == Code.OUT_OF_ORDER
    pair.do(pair.batch(first, second))
    assert RUNS == ["a", "b"]


def test_replicas_run_no_call_that_was_logged_without_effects(pair):
    call = pair.call(pair.ann, "draw", "a")
    pair.log += [call, pair.batch(call)]
    assert codes(pair.apply()) == [Code.OUT_OF_ORDER] * 2
    assert RUNS == []


def test_a_batch_with_large_answers_leaves_other_calls_valid(pair):
    pair.propose(pair.batch(pair.call(pair.ann, "echo", 40_000), pair.call(pair.ann, "add")))
    pair.propose(pair.call(pair.bob, "add"))
    answers = pair.apply()
    assert codes(answers) == [Code.OK, Code.ANSWERS_FULL, Code.OK]
    assert read_value(answers[-1].result) == 1


def test_a_round_runs_a_bounded_number_of_calls(pair):
    assert pair.propose(*[pair.call(pair.ann, "add") for _ in range(CALLS_PER_ROUND + 1)]) == CALLS_PER_ROUND


def has_parts(group):
    return any(key[15:18] == PART_KEYS for key in group.state())


def test_large_effects_take_effect_together(pair):
    pair.propose(pair.call(pair.ann, "fill", 3))
    assert [one.op for one in pair.log if type(one) is Internal] == [MachineOp.PART] * 3
    pair.apply(3)
    assert pair.keys() == []
    assert codes(pair.apply()) == [Code.OK]
    assert pair.keys() == [0, 1, 2]
    assert not has_parts(pair.follower)


@pytest.mark.parametrize("lost", [0, -1])
def test_large_effects_that_lack_a_record_leave_nothing(pair, lost):
    pair.propose(pair.call(pair.ann, "fill", 3))
    del pair.log[lost]
    pair.apply()
    pair.runner.clear()
    assert has_parts(pair.follower)
    pair.fire(1)
    pair.apply()
    assert pair.keys() == []
    assert not has_parts(pair.follower)


def test_due_timers_run_once_and_in_their_order(pair):
    pair.do(*[pair.call(pair.ann, "later", key) for key in "cab"])
    pair.fire(1)
    pair.apply()
    assert RUNS == []
    pair.run_due()
    pair.fire(5)
    pair.apply()
    pair.run_due()
    assert list("cab") == RUNS
    assert pair.keys() == list("abc")


def test_a_restarted_leader_is_reminded_of_due_calls(pair):
    pair.do(pair.call(pair.ann, "later", "a"))
    pair.fire(1)
    pair.apply()
    pair.leader.reload()
    assert not pair.runner.has_due
    pair.fire(1)
    pair.apply()
    pair.run_due()
    assert RUNS == ["a"]


@pytest.mark.parametrize("is_applied", [False, True])
def test_a_timer_that_is_cancelled_when_it_is_due_never_runs(pair, is_applied):
    timer = pair.do(pair.call(pair.ann, "later", "a"))
    pair.fire(1)
    pair.propose(pair.call(pair.ann, "stop", timer))
    pair.apply(2 if is_applied else 1)
    pair.run_due()
    assert RUNS == []


@pytest.mark.parametrize(("holds", "runs"), [(1, []), (2, ["ended"])])
def test_a_session_whose_last_hold_is_undone_as_it_ends_is_not_reported(pair, holds, runs):
    session = pair.do(*[pair.call(pair.bob, "take") for _ in range(holds)])
    pair.log.append(Expire(pair.bob.id, pair.bob.number))
    pair.fire(0)
    pair.propose(pair.call(pair.ann, "free", session))
    pair.apply(2)
    assert pair.runner.has_due
    pair.run_due()
    assert runs == RUNS


@pytest.mark.parametrize("method", ["leave", "descend"])
def test_an_error_that_would_stop_a_node_fails_only_its_call(pair, method):
    assert pair.do(pair.call(pair.ann, method)) == Code.MACHINE_FAILED
    assert pair.do(pair.call(pair.ann, "add")) == 1
    assert pair.keys() == ["sum"]
