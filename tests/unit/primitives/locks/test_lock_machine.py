"""The lock's machine in a real applier, command by command."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL_OF_FORFEITS
from quorate.primitives.replicated.line import SLICE_WAITERS
from quorate.primitives.types.lock import machine as locking
from quorate.primitives.types.lock.machine import LockMachine, Op, QueryOp
from tests.helpers.local_group import OnePrimitive, Session

TYPE = LockMachine.TYPE


class OneLock(OnePrimitive):
    """A lock in a group, spoken to in bytes."""

    def __init__(self) -> None:
        super().__init__("l", TYPE, kept=(Op.ACQUIRE, Op.TRY_ACQUIRE, Op.ACQUIRE_DELAYED))

    def token(self, session: Session, at: int) -> int | None:
        """What the command of that number was granted so far."""
        answer = session.answers.get((self.slot, at))
        if answer is None or answer.code != Code.OK:
            return None
        assert int.from_bytes(answer.result, "big") == answer.revision, "the revision of what granted it"
        return answer.revision

    def holder(self) -> tuple[int, int] | None:
        answer = self.group.query(self.slot, self.primitive, 0, TYPE, QueryOp.HOLDER, [])
        if answer.code == Code.CONDITION:
            return None
        return int.from_bytes(answer.result[:8], "big"), int.from_bytes(answer.result[8:], "big")


@pytest.fixture
def one() -> OneLock:
    return OneLock()


def test_a_free_lock_is_granted_with_the_revision_of_the_command_that_asked(one: OneLock) -> None:
    (a,) = one.sessions(1)
    assert one.holder() is None
    answer = one.do(a, Op.ACQUIRE)
    assert one.holder() == (a.number, answer.revision)
    assert int.from_bytes(answer.result, "big") == answer.revision


def test_waiters_are_granted_in_the_order_asked_by_the_command_that_released(one: OneLock) -> None:
    crowd = one.sessions(4)
    places = [one.send(session, Op.ACQUIRE) for session in crowd]
    tokens: list[int] = []
    for session, place in zip(crowd, places, strict=True):
        token = one.token(session, place)
        assert token is not None
        if tokens:
            assert token == one.group.applier.revision, "the release granted it"
            assert token > tokens[-1]
        tokens.append(token)
        assert one.holder() == (session.number, token)
        granted = [s for s, p in zip(crowd, places, strict=True) if one.token(s, p) is not None]
        assert granted == crowd[: len(tokens)]
        assert one.do(session, Op.RELEASE, token).code == Code.OK
    assert one.holder() is None


def test_only_the_grant_that_holds_the_lock_releases_it(one: OneLock) -> None:
    a, b = one.sessions(2)
    first = one.do(a, Op.ACQUIRE).revision
    second_place = one.send(a, Op.ACQUIRE)
    assert one.do(b, Op.RELEASE, first).code == Code.CONDITION, "another session's"
    assert one.do(a, Op.RELEASE, first + 1).code == Code.CONDITION, "another instance's"
    assert one.holder() == (a.number, first)
    assert one.do(a, Op.RELEASE, first).code == Code.OK
    second = one.token(a, second_place)
    assert second is not None
    assert second > first
    assert one.do(a, Op.RELEASE, first).code == Code.CONDITION, "released before"
    assert one.holder() == (a.number, second)


def test_trying_neither_waits_nor_overtakes(one: OneLock) -> None:
    a, b, c = one.sessions(3)
    token = one.do(a, Op.TRY_ACQUIRE).revision
    assert one.do(b, Op.TRY_ACQUIRE).code == Code.CONDITION
    place = one.send(b, Op.ACQUIRE)
    a.expire()
    assert one.holder() is None
    assert one.do(c, Op.TRY_ACQUIRE).code == Code.CONDITION, "b was first"
    assert one.token(b, place) is None
    one.group.settle()
    granted = one.token(b, place)
    assert granted is not None
    assert granted > token
    assert one.holder() == (b.number, granted)


def test_a_dead_holder_is_void_from_the_entry_that_ended_it(one: OneLock) -> None:
    a, b, c = one.sessions(3)
    first = one.do(a, Op.ACQUIRE).revision
    a.expire()
    assert one.holder() is None
    second = one.do(b, Op.ACQUIRE).revision
    assert one.holder() == (b.number, second)
    place = one.send(c, Op.ACQUIRE)
    one.group.settle()
    assert one.holder() == (b.number, second), "what is left to do for the dead session changes nothing"
    assert one.token(c, place) is None
    assert second > first


def test_a_waiter_after_an_ended_session_gets_a_later_token(one: OneLock) -> None:
    a, b = one.sessions(2)
    one.do(a, Op.ACQUIRE)
    place = one.send(b, Op.ACQUIRE)
    asked = one.group.applier.revision
    a.expire()
    expired = one.group.applier.revision
    one.group.settle()
    token = one.token(b, place)
    assert token is not None
    assert token > expired > asked


def test_a_dead_session_leaves_the_queue_while_the_lock_is_held(one: OneLock) -> None:
    a, b, c = one.sessions(3)
    token = one.do(a, Op.ACQUIRE).revision
    for _ in range(SLICE_WAITERS * 2 + 5):
        one.send(b, Op.ACQUIRE)
    place = one.send(c, Op.ACQUIRE)
    rows = len(one.group.state())
    b.expire()
    assert one.group.settle() >= 3, "in slices"
    assert len(one.group.state()) <= rows - 3 * (SLICE_WAITERS * 2 + 5), "queue, index and numbers"
    assert one.holder() == (a.number, token)
    assert one.do(a, Op.RELEASE, token).code == Code.OK
    assert one.token(c, place) is not None


def test_a_release_grants_the_lock_to_the_first_live_waiter(one: OneLock) -> None:
    a, b, c = one.sessions(3)
    token = one.do(a, Op.ACQUIRE).revision
    one.send(b, Op.ACQUIRE)
    place = one.send(c, Op.ACQUIRE)
    b.expire()
    released = one.do(a, Op.RELEASE, token)
    assert one.token(c, place) == released.revision
    assert one.holder() == (c.number, released.revision)


def test_waiters_of_ended_sessions_are_skipped_in_slices(one: OneLock) -> None:
    a, *crowd, last = one.sessions(3 * SLICE_WAITERS)
    token = one.do(a, Op.ACQUIRE).revision
    for session in crowd:
        one.send(session, Op.ACQUIRE)
    place = one.send(last, Op.ACQUIRE)
    for session in crowd:
        session.expire()
    assert one.do(a, Op.RELEASE, token).code == Code.OK
    assert one.token(last, place) is None, "more than one command's work"
    (late,) = one.sessions(1)
    late_place = one.send(late, Op.ACQUIRE)
    assert one.do(late, Op.TRY_ACQUIRE).code == Code.CONDITION
    one.group.settle()
    granted = one.token(last, place)
    assert granted is not None
    assert one.token(late, late_place) is None
    assert one.do(last, Op.RELEASE, granted).code == Code.OK
    assert one.token(late, late_place) is not None


def test_a_withdrawn_waiter_is_passed_over(one: OneLock) -> None:
    a, b, c = one.sessions(3)
    token = one.do(a, Op.ACQUIRE).revision
    b_place, c_place = one.send(b, Op.ACQUIRE), one.send(c, Op.ACQUIRE)
    assert b.withdraw(one.slot, b_place).code == Code.OK
    assert b.answers[one.slot, b_place].code == Code.WITHDRAWN
    one.do(a, Op.RELEASE, token)
    assert one.token(c, c_place) is not None
    assert one.token(b, b_place) is None


def test_a_withdrawn_grant_passes_to_the_next_waiter_with_a_later_token(one: OneLock) -> None:
    a, b, c = one.sessions(3)
    token = one.do(a, Op.ACQUIRE).revision
    b_place, c_place = one.send(b, Op.ACQUIRE), one.send(c, Op.ACQUIRE)
    one.do(a, Op.RELEASE, token)
    b_token = one.token(b, b_place)
    assert b_token is not None
    assert b.withdraw(one.slot, b_place).code == Code.OK
    c_token = one.token(c, c_place)
    assert c_token is not None
    assert c_token > b_token > token
    assert one.holder() == (c.number, c_token)
    assert one.do(b, Op.RELEASE, b_token).code == Code.CONDITION


def test_withdrawing_a_refused_or_released_request_does_not_affect_the_holder(one: OneLock) -> None:
    a, b = one.sessions(2)
    first_place = one.send(a, Op.ACQUIRE)
    first = one.token(a, first_place)
    assert one.do(a, Op.RELEASE, first).code == Code.OK
    second = one.do(b, Op.ACQUIRE).revision
    refused_place = one.send(a, Op.TRY_ACQUIRE)
    a.withdraw(one.slot, first_place)
    a.withdraw(one.slot, refused_place)
    assert one.holder() == (b.number, second)


def test_a_lock_that_everybody_left_keeps_nothing_of_them(one: OneLock) -> None:
    crowd = one.sessions(5)
    for _ in range(3):
        places = [one.send(session, Op.ACQUIRE) for session in crowd]
        for session, place in reversed(list(zip(crowd, places, strict=True))[1:4]):
            session.withdraw(one.slot, place)
        one.do(crowd[0], Op.RELEASE, one.token(crowd[0], places[0]))
        one.do(crowd[4], Op.RELEASE, one.token(crowd[4], places[4]))
        for session in crowd:
            one.do(session, Op.TRY_ACQUIRE)
            session.withdraw(one.slot, session.last[one.slot])
        one.group.settle()
        held = {key for key in one.group.state() if key[2:12] == one.primitive.to_bytes()}
        assert not held
    for session in crowd:
        session.expire()
    one.group.settle()
    assert one.holder() is None


@pytest.mark.interpreted
def test_too_many_waiters_are_refused(one: OneLock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locking, "WAITERS_MAX", 2)
    a, b = one.sessions(2)
    for _ in range(3):
        one.send(a, Op.ACQUIRE)
    assert one.do(b, Op.ACQUIRE).code == Code.OVERLOADED
    assert one.do(b, Op.TRY_ACQUIRE).code == Code.CONDITION
    b.expire()
    one.group.settle()


BAD: list[tuple[int, list[Any], bytes]] = [
    (0, [], b""),
    (9, [], b""),
    (Op.ACQUIRE, [1], b""),
    (Op.ACQUIRE, [], b"x"),
    (Op.TRY_ACQUIRE, [None], b""),
    (Op.TRY_ACQUIRE, [], b"x"),
    (Op.RELEASE, [], b""),
    (Op.RELEASE, [1, 2], b""),
    (Op.RELEASE, [b"1"], b""),
    (Op.ACQUIRE_DELAYED, [], b""),
    (Op.ACQUIRE_DELAYED, [True, 0], b""),
    (Op.ACQUIRE_DELAYED, [1, 1], b""),
    (Op.RELEASE, [None], b""),
    (Op.RELEASE, [1.0], b""),
    (Op.RELEASE, [True], b""),
    (Op.RELEASE, [1], b"x"),
]


@pytest.mark.parametrize(("op", "args", "body"), BAD)
def test_a_malformed_command_is_refused_with_a_text(
    one: OneLock, op: int, args: list[Any], body: bytes
) -> None:
    (a,) = one.sessions(1)
    at = a.send(one.slot, one.primitive, 0, TYPE, op, args, body)
    answer = a.answers[one.slot, at]
    assert (answer.code, bool(answer.result.decode())) == (Code.BAD_REQUEST, True)
    assert one.holder() is None


def test_a_token_of_any_size_is_compared_and_a_malformed_query_refused(one: OneLock) -> None:
    (a,) = one.sessions(1)
    for token in (-1, 0, 2**64 - 1, -(2**64)):
        at = a.send(one.slot, one.primitive, 0, TYPE, Op.RELEASE, [token])
        assert a.answers[one.slot, at].code == Code.CONDITION
    for op, args in ((QueryOp.HOLDER, [1]), (QueryOp.WAITING, [1]), (0, []), (3, [])):
        assert one.group.query(one.slot, one.primitive, 0, TYPE, op, args).code == Code.BAD_REQUEST


def test_after_a_lost_session_the_lock_stays_closed_for_its_delay(one: OneLock) -> None:
    a, b, c = one.sessions(3)
    token = one.token(a, one.send(a, Op.ACQUIRE_DELAYED, True, 5000))
    assert token is not None
    one.group.advance(1000)
    a.expire()
    assert one.holder() is None
    assert one.do(b, Op.TRY_ACQUIRE).code == Code.CONDITION
    assert one.do(b, Op.ACQUIRE_DELAYED, False, 1).code == Code.CONDITION
    place = one.send(c, Op.ACQUIRE)
    one.group.reload()
    one.group.advance(5000)
    assert one.token(c, place) is None
    one.group.advance(1)
    later = one.token(c, place)
    assert later is not None
    assert later > token
    c.expire()
    assert one.do(b, Op.TRY_ACQUIRE).code == Code.OK, "without a delay it is free at once"


@pytest.mark.parametrize("delay_ms", [0, 5000])
def test_a_forfeited_lock_stays_closed_for_its_delay(one: OneLock, delay_ms: int) -> None:
    a, b = one.sessions(2)
    asked = one.send(a, Op.ACQUIRE_DELAYED, True, delay_ms) if delay_ms else one.send(a, Op.ACQUIRE)
    token, place = one.token(a, asked), one.send(b, Op.ACQUIRE)
    assert one.do(a, Op.FORFEIT, token).code == Code.BAD_REQUEST, "as in release 1.3"
    one.group.entry_level = LEVEL_OF_FORFEITS
    assert one.do(b, Op.FORFEIT, token).code == Code.CONDITION
    assert one.do(a, Op.FORFEIT, token).code == Code.OK
    assert one.do(a, Op.RELEASE, token).code == Code.CONDITION
    if delay_ms:
        one.group.advance(delay_ms)
        assert one.token(b, place) is None
        one.group.advance(1)
    assert one.holder() == (b.number, one.token(b, place))


def test_a_delay_ends_unnoticed_and_a_release_needs_none(one: OneLock) -> None:
    a, b = one.sessions(2)
    token = one.token(a, one.send(a, Op.ACQUIRE_DELAYED, True, 5000))
    place = one.send(b, Op.ACQUIRE_DELAYED, True, 3000)
    assert one.do(a, Op.RELEASE, token).code == Code.OK
    assert one.token(b, place) is not None
    b.expire()
    one.group.settle()
    assert one.do(a, Op.TRY_ACQUIRE).code == Code.CONDITION
    one.group.now_ms += 3001  # The timer has still to fire.
    token = one.token(a, one.send(a, Op.TRY_ACQUIRE))
    assert token is not None
    one.group.settle()
    assert one.holder() == (a.number, token)
    one.do(a, Op.RELEASE, token)
    assert one.rows() == 0
