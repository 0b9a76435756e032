"""Semaphores, from the machine to the handle."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.errors import Code, ConfigMismatch, SessionLost
from quorate.primitives.replicated.permits import GRANTS_PER_REVISION, SLICE_GRANTS
from quorate.primitives.types.semaphore.handle import PermitCounts, Semaphore, TooFewPermits
from quorate.primitives.types.semaphore.machine import Op, QueryOp, SemaphoreMachine
from quorate.primitives.wire.records import U64
from tests.helpers.local_group import Group, OnePrimitive, Session
from tests.helpers.local_port import LocalPort


class OneSemaphore(OnePrimitive):
    """A semaphore in a group, spoken to in bytes."""

    def __init__(self, permits: int) -> None:
        kept = (Op.ACQUIRE, Op.TRY_ACQUIRE)
        super().__init__("s", SemaphoreMachine.TYPE, kept=kept, config=U64.pack(permits))

    def token(self, session: Session, at: int) -> int | None:
        """What the command of that number was granted so far."""
        answer = session.answers.get((self.slot, at))
        return None if answer is None or answer.code != Code.OK else int(U64.unpack(answer.result)[0])

    def counts(self) -> tuple[int, ...]:
        """All permits, the free ones, and the requests that wait."""
        result = self.ask(QueryOp.STATE).result
        return tuple(int(U64.unpack_from(result, at)[0]) for at in (0, 8, 16))


def test_permits_are_granted_until_none_is_free_and_then_in_the_order_asked() -> None:
    one = OneSemaphore(3)
    a, b, c, d = one.sessions(4)
    first = one.token(a, one.send(a, Op.ACQUIRE, 2))
    assert first is not None
    one.do(b, Op.ACQUIRE, 1)
    large, small = one.send(c, Op.ACQUIRE, 3), one.send(d, Op.ACQUIRE, 1)
    assert one.counts() == (3, 0, 2)
    assert one.do(a, Op.RELEASE, first).code == Code.OK
    assert one.token(d, small) is None, "a small request overtakes a large one"
    assert one.do(a, Op.TRY_ACQUIRE, 1).code == Code.CONDITION, "nor does a new one"
    b.expire()
    one.group.settle()
    token = one.token(c, large)
    assert token is not None
    assert one.do(c, Op.RELEASE, token).code == Code.OK
    assert one.token(d, small) is not None
    assert one.counts() == (3, 2, 0)


def test_all_permits_of_a_session_are_free_from_the_entry_that_ends_it() -> None:
    one = OneSemaphore(250)
    a, b, c = one.sessions(3)
    for _ in range(249):
        one.do(a, Op.ACQUIRE, 1)
    one.do(b, Op.ACQUIRE, 1)
    last = one.token(a, a.last[one.slot])
    a.expire()
    assert one.counts() == (250, 249, 0)
    token = one.token(c, one.send(c, Op.TRY_ACQUIRE, 249))
    assert token is not None
    assert last is not None
    assert token > last
    assert one.group.settle() > 1, "in slices"
    assert one.counts() == (250, 0, 0)
    assert one.rows() == 1 + 2 * 2, "the numbers, two grants and two sessions"


def test_the_end_of_a_session_serves_those_that_wait_and_removes_its_own_requests() -> None:
    one = OneSemaphore(2)
    a, b, c = one.sessions(3)
    one.do(a, Op.ACQUIRE, 2)
    for _ in range(2 * SLICE_GRANTS + 5):
        one.send(b, Op.ACQUIRE, 2)
    place = one.send(c, Op.ACQUIRE, 1)
    b.expire()
    one.group.settle()
    assert one.counts() == (2, 0, 1)
    a.expire()
    one.group.settle()
    assert one.token(c, place) is not None
    c.expire()
    one.group.settle()
    assert (one.rows(), one.holdings()) == (0, 0)


def test_one_release_serves_many_each_with_a_token_of_its_own() -> None:
    one = OneSemaphore(3 * SLICE_GRANTS)
    a, b = one.sessions(2)
    token = one.token(a, one.send(a, Op.ACQUIRE, 3 * SLICE_GRANTS))
    places = [one.send(b, Op.ACQUIRE, 1) for _ in range(3 * SLICE_GRANTS)]
    one.do(a, Op.RELEASE, token)
    one.group.settle()
    tokens = [one.token(b, place) for place in places]
    assert None not in tokens
    assert sorted(set(tokens), key=str) == sorted(tokens, key=str)
    assert tokens == sorted(tokens, key=lambda token: token or 0)
    assert SLICE_GRANTS < GRANTS_PER_REVISION


def test_a_request_that_is_withdrawn_lets_smaller_ones_behind_it_pass() -> None:
    one = OneSemaphore(3)
    a, b, c = one.sessions(3)
    one.do(a, Op.ACQUIRE, 1)
    large, small = one.send(b, Op.ACQUIRE, 3), one.send(c, Op.ACQUIRE, 2)
    assert one.token(c, small) is None
    b.withdraw(one.slot, large)
    assert one.token(c, small) is not None
    c.withdraw(one.slot, small)
    assert one.counts() == (3, 2, 0), "what was granted is given back"


def test_only_the_session_and_grant_that_took_permits_release_them_and_once() -> None:
    one = OneSemaphore(2)
    a, b = one.sessions(2)
    token = one.token(a, one.send(a, Op.ACQUIRE, 1))
    assert token is not None
    for session, wrong in ((b, token), (a, token + 1), (a, -1), (a, 1 << 62)):
        assert one.do(session, Op.RELEASE, wrong).code == Code.CONDITION
    assert one.counts() == (2, 1, 0)
    assert one.do(a, Op.RELEASE, token).code == Code.OK
    assert one.do(a, Op.RELEASE, token).code == Code.CONDITION


def test_a_smaller_semaphore_waits_for_releases_and_refuses_what_it_can_never_grant() -> None:
    one = OneSemaphore(4)
    a, b, c = one.sessions(3)
    tokens = [one.token(a, one.send(a, Op.ACQUIRE, 1)) for _ in range(4)]
    large, small = one.send(b, Op.ACQUIRE, 3), one.send(c, Op.ACQUIRE, 1)
    one.do(a, Op.RESIZE, 2)
    assert b.answers[one.slot, large].code == Code.CONDITION
    assert one.do(b, Op.ACQUIRE, 3).code == Code.CONDITION
    assert one.counts() == (2, 0, 1)
    for token in tokens[:2]:
        assert one.token(c, small) is None
        one.do(a, Op.RELEASE, token)
    assert one.token(c, small) is None
    one.do(a, Op.RELEASE, tokens[2])
    assert one.token(c, small) is not None
    one.do(a, Op.RESIZE, 9)
    one.group.reload()
    assert one.counts() == (9, 7, 0)


@pytest.mark.parametrize(
    ("op", "args", "body"),
    [
        (0, [1], b""),
        (9, [1], b""),
        (Op.ACQUIRE, [], b""),
        (Op.ACQUIRE, [0], b""),
        (Op.ACQUIRE, [True], b""),
        (Op.ACQUIRE, [1 << 63], b""),
        (Op.TRY_ACQUIRE, [1], b"x"),
        (Op.RESIZE, [0], b""),
        (Op.RELEASE, ["1"], b""),
    ],
)
def test_malformed_commands_are_refused(op: int, args: list[Any], body: bytes) -> None:
    one = OneSemaphore(1)
    answer = one.do(one.creator, op, *args, body=body)
    assert (answer.code, bool(answer.result)) == (Code.BAD_REQUEST, True)
    assert one.counts() == (1, 1, 0)


# --- The handle -------------------------------------------------------------------------------------------


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


async def test_blocks_hold_permits_and_release_them(port: LocalPort) -> None:
    pool = Semaphore(port, "", "s", permits=3)
    assert await pool.counts() == PermitCounts(3, 3, 0), "it does not exist"
    async with pool as one, await pool.acquire(2) as two:
        assert (one.count, two.count, two.token > one.token) == (1, 2, True)
        assert await pool.available() == 0
        assert await pool.try_acquire() is None
        found = [(holder.token, holder.count) async for holder in pool.holders()]
        assert found == [(one.token, 1), (two.token, 2)]
    assert await pool.available() == 3
    assert not await two.release()


async def test_at_most_so_many_tasks_are_in_a_block_at_once(port: LocalPort) -> None:
    pool = Semaphore(port, "", "s", permits=3)
    inside, most = 0, 0

    async def work() -> None:
        nonlocal inside, most
        async with pool:
            inside += 1
            most = max(most, inside)
            await trio.lowlevel.checkpoint()
            inside -= 1

    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(work)
    assert most == 3


async def test_a_cancelled_wait_leaves_nothing(port: LocalPort) -> None:
    pool = Semaphore(port, "", "s", permits=2)
    async with pool:
        with trio.move_on_after(0):
            await pool.acquire(2)
        assert await pool.counts() == PermitCounts(2, 1, 0)
        port.delivers = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pool.acquire)
            await wait_all_tasks_blocked()
            assert await pool.available() == 0
            nursery.cancel_scope.cancel()
        port.open()
        assert await pool.available() == 1


async def test_a_block_is_cancelled_when_its_lease_is_lost(port: LocalPort) -> None:
    pool = Semaphore(port, "", "s")
    with pytest.raises(SessionLost, match="the permit 's'"):
        async with pool:
            port.lose()
            await trio.sleep_forever()
    assert await pool.available() == 1


async def test_a_handle_may_give_the_number_that_a_resize_has_set(port: LocalPort) -> None:
    await port.command(Semaphore(port, "", "s", permits=5)._ref, Op.RESIZE, [2])
    for ask in (
        lambda pool: pool.acquire(2),
        lambda pool: pool.counts(),
        lambda pool: anext(aiter(pool.holders()), None),
    ):
        pool = Semaphore(port, "", "s", permits=2)
        await ask(pool)
    assert await Semaphore(port, "", "s", permits=5).available() == 0, "older programs go on"
    with pytest.raises(ConfigMismatch, match="'s' exists with permits=2, not permits=3"):
        await Semaphore(port, "", "s", permits=3).acquire()


async def test_what_cannot_be_granted_is_said(port: LocalPort) -> None:
    pool = Semaphore(port, "", "s", permits=2)
    with pytest.raises(TooFewPermits, match="fewer than 3"):
        await pool.acquire(3)
    assert await pool.try_acquire(3) is None
    with pytest.raises(ConfigMismatch):
        await Semaphore(port, "", "s", permits=4).acquire()
    await Semaphore(port, "", "s").configure(permits=3)
    assert await (await pool.acquire(3)).release()
    for wrong in (0, -1):
        with pytest.raises(ValueError, match="the number of permits is 1 to"):
            await pool.acquire(wrong)
    with pytest.raises(TypeError, match="the number of permits is an int"):
        await pool.acquire(1.5)  # type: ignore[arg-type]  # the mistake
