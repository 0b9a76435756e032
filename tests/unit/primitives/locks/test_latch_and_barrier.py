"""Latches and barriers: their machines in a real applier, and their handles over it."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from quorate.primitives.errors import Code, ConfigMismatch, SessionLost
from quorate.primitives.replicated import gate
from quorate.primitives.replicated.gate import PASSED
from quorate.primitives.replicated.line import SLICE_WAITERS
from quorate.primitives.types.barrier.handle import Barrier, BrokenBarrier, Round
from quorate.primitives.types.barrier.machine import BarrierMachine
from quorate.primitives.types.barrier.machine import Op as BarrierOp
from quorate.primitives.types.latch.handle import Latch
from quorate.primitives.types.latch.machine import LatchMachine
from quorate.primitives.types.latch.machine import Op as LatchOp
from quorate.primitives.wire.records import U64
from tests.helpers.local_group import Group, OnePrimitive, Session
from tests.helpers.local_port import LocalPort
from tests.helpers.waiting import GUARD_S

MANY = 2 * SLICE_WAITERS + 7


class One(OnePrimitive):
    """A latch or a barrier, spoken to in bytes."""

    def __init__(self, type: int, size: int) -> None:
        kept = (BarrierOp.WAIT, BarrierOp.ENTER, BarrierOp.LEAVE) if type == BarrierMachine.TYPE else (2,)
        super().__init__("it", type, kept=kept, config=U64.pack(size))

    def codes(self, calls: list[tuple[Session, int]]) -> set[int | None]:
        """The codes of the answers; None for a call that waits."""
        found = [session.answers.get((self.slot, at)) for session, at in calls]
        return {None if answer is None else answer.code for answer in found}


class Pair:
    """Two clients in one Raft group."""

    def __init__(self) -> None:
        self.group = Group()
        self.near, self.far = LocalPort(self.group), LocalPort(self.group)

    def barriers(self, parties: int) -> tuple[Barrier, Barrier]:
        return Barrier(self.near, "", "b", parties=parties), Barrier(self.far, "", "b", parties=parties)


@pytest.fixture
def pair() -> Pair:
    return Pair()


# --- Latches ----------------------------------------------------------------------------------------------


def test_a_latch_answers_all_that_wait_once_its_count_is_0() -> None:
    one = One(LatchMachine.TYPE, 2)
    sessions = one.sessions(3)
    calls = [(session, one.send(session, LatchOp.WAIT)) for session in sessions for _ in range(MANY // 3)]
    assert one.do(one.creator, LatchOp.COUNT_DOWN, 1).result == U64.pack(1)
    one.group.settle()
    assert one.codes(calls) == {None}
    assert one.do(one.creator, LatchOp.COUNT_DOWN, 5).result == U64.pack(0)
    # A reset between the slices does not keep anyone who waited for the count that was reached.
    assert one.do(one.creator, LatchOp.RESET).result == U64.pack(2)
    late = [(sessions[0], one.send(sessions[0], LatchOp.WAIT))]
    one.group.settle()
    assert one.codes(calls) == {Code.OK}
    assert one.codes(late) == {None}
    one.do(one.creator, LatchOp.RESET, 0)
    assert one.codes(late) == {Code.OK}
    assert one.holdings() == 0


def test_waiters_of_ended_sessions_and_withdrawn_ones_leave_a_latch() -> None:
    one = One(LatchMachine.TYPE, 1)
    a, b = one.sessions(2)
    for _ in range(MANY):
        one.send(a, LatchOp.WAIT)
    waits = one.send(b, LatchOp.WAIT)
    b.withdraw(one.slot, waits)
    a.expire()
    one.group.settle()
    assert one.holdings() == 0
    assert one.do(one.creator, LatchOp.COUNT_DOWN, 1).code == Code.OK


@pytest.mark.interpreted
def test_malformed_commands_and_too_many_waiters_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    latch, barrier = One(LatchMachine.TYPE, 1), One(BarrierMachine.TYPE, 5)
    for one, op, args in [
        (latch, LatchOp.COUNT_DOWN, []),
        (latch, LatchOp.WAIT, [1]),
        (latch, LatchOp.RESET, [-1]),
        (latch, 9, []),
        (barrier, BarrierOp.WAIT, [1]),
        (barrier, BarrierOp.LEAVE, []),
        (barrier, BarrierOp.QUIT, [b""]),
        (barrier, 9, []),
    ]:
        assert one.do(one.creator, op, *args).code == Code.BAD_REQUEST, (one.type, op, args)
        assert one.do(one.creator, op, *args, body=b"x").code == Code.BAD_REQUEST
    monkeypatch.setattr(gate, "WAITERS_MAX", 0)
    assert latch.do(latch.creator, LatchOp.WAIT).code == Code.OVERLOADED
    for op in (BarrierOp.WAIT, BarrierOp.ENTER):
        assert barrier.do(barrier.creator, op).code == Code.OVERLOADED
    assert barrier.holdings() == 0


async def test_a_latchs_handle_waits_and_keeps_its_first_count(pair: Pair, autojump_clock: MockClock) -> None:
    latch, other = Latch(pair.near, "", "l", count=2), Latch(pair.far, "", "l")
    assert await latch.count() == 2
    assert not await latch.exists(), "asking creates nothing"
    assert await latch.count_down() == 1
    with trio.move_on_after(0.01) as scope:
        await other.wait()
    assert scope.cancelled_caught
    async with trio.open_nursery() as nursery:
        nursery.start_soon(other.wait)
        await wait_all_tasks_blocked()
        await latch.count_down()
    await other.wait()
    await other.reset()
    assert await other.count() == 2
    with pytest.raises(ConfigMismatch):
        await Latch(pair.near, "", "l", count=3).wait()
    for call in (lambda: Latch(pair.near, "", "l", count=0), lambda: Latch(pair.near, "", "l", count=-1)):
        with pytest.raises(ValueError, match="count is from 1"):
            call()
    with pytest.raises(ValueError, match="n is from 1"):
        await latch.count_down(0)


# --- Barriers ---------------------------------------------------------------------------------------------


def test_each_party_gets_its_arrival_number() -> None:
    one = One(BarrierMachine.TYPE, MANY)
    (a,) = one.sessions(1)
    for _ in range(2):
        calls = [(a, one.send(a, BarrierOp.WAIT)) for _ in range(MANY - 1)]
        a.withdraw(one.slot, calls.pop(5)[1])
        calls.append((a, one.send(a, BarrierOp.WAIT)))
        one.group.settle()
        assert one.codes(calls) == {None}, "a withdrawn call is no party"
        calls.append((a, one.send(a, BarrierOp.WAIT)))
        early = (a, one.send(a, BarrierOp.WAIT))
        one.group.settle()
        assert one.codes([early]) == {None}, "it waits for the next parties"
        a.withdraw(one.slot, early[1])
        numbers = [PASSED.unpack(session.answers[one.slot, at].result)[1] for session, at in calls]
        assert numbers == list(range(MANY))
    assert one.holdings() == 0


def test_breaking_the_barrier_spares_those_that_have_passed_but_are_not_answered_yet() -> None:
    one = One(BarrierMachine.TYPE, MANY)
    (a,) = one.sessions(1)
    calls = [(a, one.send(a, BarrierOp.WAIT)) for _ in range(MANY)]
    late = [(a, one.send(a, BarrierOp.WAIT))]
    assert None in one.codes(calls), "a timer answers the rest"
    one.do(one.creator, BarrierOp.ABORT)
    assert one.codes(late) == {Code.CONDITION}
    one.group.settle()
    numbers = [PASSED.unpack(session.answers[one.slot, at].result)[1] for session, at in calls]
    assert numbers == list(range(MANY))
    assert one.holdings() == 0


def test_a_lost_session_with_many_calls_of_all_kinds_leaves_a_barrier() -> None:
    few, many = SLICE_WAITERS - 1, 6 * SLICE_WAITERS
    one = One(BarrierMachine.TYPE, many + 2 * few)
    a, b = one.sessions(2)
    enters = [one.send(session, BarrierOp.ENTER) for session in [a] * few + [b] * many + [a] * few]
    for at in enters[:few]:
        one.send(a, BarrierOp.LEAVE, PASSED.unpack(a.answers[one.slot, at].result)[0])
    for _ in range(few):
        one.send(a, BarrierOp.ENTER)
        one.send(a, BarrierOp.WAIT)
    waits = [(b, one.send(b, BarrierOp.WAIT)) for _ in range(SLICE_WAITERS)]
    a.expire()
    one.group.settle()
    assert one.codes(waits) == {Code.CONDITION}
    b.expire()
    one.group.settle()
    assert one.holdings() == 0


def test_a_lost_party_breaks_the_barrier_until_it_is_reset() -> None:
    one = One(BarrierMachine.TYPE, 3)
    a, b = one.sessions(2)
    one.send(a, BarrierOp.WAIT)
    waits = [(b, one.send(b, BarrierOp.WAIT))]
    a.expire()
    one.group.settle()
    assert one.codes(waits) == {Code.CONDITION}
    assert one.do(b, BarrierOp.WAIT).code == Code.CONDITION
    one.do(b, BarrierOp.RESET)
    waits = [(b, one.send(b, BarrierOp.WAIT)) for _ in range(3)]
    assert one.codes(waits) == {Code.OK}
    assert one.holdings() == 0


def test_a_round_begins_with_all_parties_and_ends_when_all_have_left() -> None:
    one = One(BarrierMachine.TYPE, 2)
    a, b, c, d = one.sessions(4)
    enters = [(a, one.send(a, BarrierOp.ENTER))]
    assert one.codes(enters) == {None}
    enters.append((b, one.send(b, BarrierOp.ENTER)))
    tokens = [PASSED.unpack(session.answers[one.slot, at].result)[0] for session, at in enters]
    assert len(set(tokens)) == 2
    following = [(session, one.send(session, BarrierOp.ENTER)) for session in (c, d)]
    assert one.codes(following) == {None}, "they wait for the end of the round"
    assert one.do(b, BarrierOp.QUIT, tokens[0]).code == Code.CONDITION, "a party belongs to its session"
    leaves = [(a, one.send(a, BarrierOp.LEAVE, tokens[0]))]
    assert one.codes(leaves) == {None}
    assert one.do(a, BarrierOp.QUIT, tokens[0]).code == Code.CONDITION
    b.expire()
    one.group.settle()
    assert one.codes(leaves) == {Code.OK}, "a lost party has left"
    assert one.codes(following) == {Code.OK}
    for session, at in following:
        session.withdraw(one.slot, at)
    assert one.holdings() == 0


def test_parties_that_go_before_a_round_begins_are_not_counted() -> None:
    one = One(BarrierMachine.TYPE, 2)
    a, b, c = one.sessions(3)
    a.withdraw(one.slot, one.send(a, BarrierOp.ENTER))
    one.send(b, BarrierOp.ENTER)
    b.expire()
    one.group.settle()
    enters = [(c, one.send(c, BarrierOp.ENTER))]
    assert one.codes(enters) == {None}
    enters.append((a, one.send(a, BarrierOp.ENTER)))
    assert one.codes(enters) == {Code.OK}


async def test_a_broken_barrier_raises_until_it_is_reset(pair: Pair, autojump_clock: MockClock) -> None:
    barrier, other = pair.barriers(2)
    assert await barrier.parties() is None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(barrier.wait)
        await wait_all_tasks_blocked()
        assert (await other.parties(), await other.waiting(), await other.broken()) == (2, 1, False)
        assert await other.wait() == 1
    await other.abort()
    assert await barrier.broken()
    with pytest.raises(BrokenBarrier, match="'b' is broken"):
        await barrier.wait()
    await other.reset()
    with trio.move_on_after(0.01) as scope:
        await barrier.wait()
    assert scope.cancelled_caught
    assert await other.waiting() == 0


async def test_rounds_begin_and_end_together(pair: Pair, autojump_clock: MockClock) -> None:
    steps: list[str] = []

    async def work(barrier: Barrier, seconds: float) -> None:
        for _ in range(2):
            async with await barrier.enter():
                steps.append("begin")
                await trio.sleep(seconds)
                steps.append("end")

    async with trio.open_nursery() as nursery:
        for number, barrier in enumerate(pair.barriers(2)):
            nursery.start_soon(work, barrier, 0.01 + 0.01 * number)
    assert steps == ["begin", "begin", "end", "end"] * 2
    assert pair.near.lease(pair.barriers(2)[0]._ref).holds == 0


async def test_an_error_leaves_the_round_without_waiting(pair: Pair) -> None:
    barrier, other = pair.barriers(2)
    rounds: list[Round] = []

    async def enter() -> None:
        rounds.append(await other.enter())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(enter)
        with pytest.raises(KeyError):
            async with await barrier.enter():
                raise KeyError
    await rounds[0].leave()
    await rounds[0].leave()


async def test_leaving_a_round_counts_though_it_was_cancelled_before_it_was_sent(pair: Pair) -> None:
    barrier, other = pair.barriers(2)
    rounds: list[Round] = []

    async def enter() -> None:
        rounds.append(await other.enter())

    async def leave() -> None:
        with scope:
            await rounds[1].leave()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(enter)
        await wait_all_tasks_blocked()
        rounds.append(await barrier.enter())
    scope = trio.CancelScope()
    pair.near.sends = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leave)
        await wait_all_tasks_blocked()
        scope.cancel()
        await wait_all_tasks_blocked()
        pair.near.open()
    assert scope.cancelled_caught
    with trio.fail_after(GUARD_S):
        await rounds[0].leave()


async def test_a_lost_lease_ends_the_round(pair: Pair) -> None:
    barrier = Barrier(pair.near, "", "b", parties=1)
    with pytest.raises(SessionLost, match="the round at 'b'"):
        async with await barrier.enter():
            pair.near.lose()
            await trio.sleep_forever()
    round = await barrier.enter()
    pair.near.lose()
    with pytest.raises(SessionLost):
        await round.leave()
