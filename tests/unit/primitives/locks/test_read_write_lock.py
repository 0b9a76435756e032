"""Read-write locks, from the machine to the handle."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.errors import Code, SessionLost
from quorate.primitives.types.read_write_lock.handle import ReadWriteLock
from quorate.primitives.types.read_write_lock.machine import Op, ReadWriteLockMachine
from tests.helpers.local_group import Group, OnePrimitive
from tests.helpers.local_port import LocalPort


class Pair:
    """Two clients of one lock."""

    def __init__(self) -> None:
        self.group = Group()
        self.near = LocalPort(self.group)
        self.lock = ReadWriteLock(self.near, "", "l")
        self.other = ReadWriteLock(LocalPort(self.group), "", "l")


@pytest.fixture
def pair() -> Pair:
    return Pair()


async def test_readers_share_the_lock_and_a_writer_has_it_alone(pair: Pair) -> None:
    async with pair.lock.read() as first, pair.other.read() as second:
        assert await pair.lock.write().try_acquire() is None
        holders = {(holder.token, holder.writes) async for holder in pair.lock.holders()}
        assert holders == {(first.token, False), (second.token, False)}
    async with pair.lock.write() as writer:
        assert writer.token > second.token > first.token
        assert await pair.other.read().try_acquire() is None
        assert await pair.other.write().try_acquire() is None
        assert [holder.writes async for holder in pair.lock.holders()] == [True]
    assert [holder async for holder in pair.lock.holders()] == []


async def test_a_writer_waits_only_for_readers_that_came_before_it(pair: Pair) -> None:
    order: list[str] = []

    async def hold(lock: ReadWriteLock, name: str) -> None:
        async with lock.write() if name == "writer" else lock.read():
            order.append(name)
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery, pair.lock.read():
        for name in ("writer", "late reader", "late reader"):
            nursery.start_soon(hold, pair.other, name)
            await wait_all_tasks_blocked()
        assert not order
    assert order == ["writer", "late reader", "late reader"]


async def test_a_downgrade_lets_readers_in_and_no_writer(pair: Pair) -> None:
    async with trio.open_nursery() as nursery:
        async with pair.lock.write() as grant:
            reader = pair.other.read()
            nursery.start_soon(reader.acquire)
            await wait_all_tasks_blocked()
            assert await grant.downgrade()
            assert await grant.downgrade(), "again changes nothing"
            assert len([holder async for holder in pair.lock.holders()]) == 2
            assert await pair.other.write().try_acquire() is None
            assert grant.state == "connected"
        assert len([holder async for holder in pair.lock.holders()]) == 1
        assert not await grant.downgrade()


async def test_a_writer_that_loses_its_lease_frees_the_lock(pair: Pair) -> None:
    with pytest.raises(SessionLost):
        async with pair.lock.write() as grant:
            pair.near.lose()
            await trio.sleep_forever()
    assert not await grant.downgrade()
    later = await pair.other.write().try_acquire()
    assert later is not None
    assert later.token > grant.token


async def test_a_writer_that_gives_up_lets_the_readers_behind_it_pass(pair: Pair) -> None:
    async with pair.lock.read():
        with trio.move_on_after(0):
            await pair.other.write().acquire()
        grant = await pair.other.read().try_acquire()
        assert grant is not None
        assert await grant.release()


@pytest.mark.parametrize(
    ("op", "args", "body"),
    [
        (0, [True], b""),
        (5, [True], b""),
        (Op.READ, [], b""),
        (Op.READ, [1], b""),
        (Op.WRITE, [True], b"x"),
        (Op.RELEASE, [True], b""),
        (Op.DOWNGRADE, [None], b""),
    ],
)
def test_malformed_commands_are_refused(op: int, args: list[Any], body: bytes) -> None:
    one = OnePrimitive("l", ReadWriteLockMachine.TYPE)
    answer = one.do(one.creator, op, *args, body=body)
    assert (answer.code, bool(answer.result)) == (Code.BAD_REQUEST, True)
    assert one.rows() == 0
