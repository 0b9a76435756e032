"""Callers that give up a lock of etcd leave no keys behind, and remove none that is in use."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.types.etcd.wire import EtcdRange
from quorate.shards.frontends.etcd.services import leases, locks
from quorate.shards.frontends.etcd.wire.messages import CLASSES
from quorate.shards.frontends.etcd.wire.refusals import PERMISSION_DENIED, refusal
from quorate.shards.frontends.grpc.calls import Failure
from tests.unit.shards.frontends.etcd.space_port import SpacePort


class SlowPort(SpacePort):
    """Commits one command at a time."""

    def __init__(self) -> None:
        super().__init__()
        self.commit_s = 0.0
        self._turn = trio.Lock()

    async def command(self, *args: Any, **options: Any) -> Any:
        async with self._turn:
            await trio.sleep(self.commit_s)
            return await super().command(*args, **options)


async def give_up(callers: int, commit_s: float, name: bytes) -> tuple[int, float]:
    """Returns how many keys are left, and how long the calls took to end."""
    port = SlowPort()
    lines: Any = SimpleNamespace(wait=lambda *_: trio.Event().wait())
    queues = locks.Queues(port.space, lines, Random(0))
    async with trio.open_nursery() as nursery:
        for _ in range(callers):
            nursery.start_soon(queues.lock, CLASSES["LockRequest"](name=name))
        await trio.sleep(1)
        assert (await port.space.range(EtcdRange(b"l", b"m"))).page.total == callers
        port.commit_s, began_s = commit_s, trio.current_time()
        nursery.cancel_scope.cancel()
    return (await port.space.range(EtcdRange(b"l", b"m"))).page.total, trio.current_time() - began_s


@pytest.mark.parametrize(("callers", "name"), [(200, b"l"), (20, b"l" * 50_000)], ids=["many", "long names"])
async def test_a_crowd_that_gives_up_at_once_leaves_no_key(
    callers: int, name: bytes, autojump_clock: MockClock
) -> None:
    assert (await give_up(callers, locks.WITHDRAW_S / 2, name))[0] == 0


async def test_a_crowd_that_gives_up_in_an_outage_ends_after_one_wait(autojump_clock: MockClock) -> None:
    assert await give_up(200, 1000, b"l") == (200, locks.WITHDRAW_S)


class Waiter:
    """One lease that asks for a lock through several nodes, while another key is before it."""

    def __init__(self, port: SpacePort) -> None:
        self.port = port
        self.turn = trio.Event()

    async def begin(self) -> None:
        await self.port.other.put("l/0", "")
        lease = (await leases.grant(self.port.space, CLASSES["LeaseGrantRequest"](TTL=600), Random(0)))["ID"]
        self.request = CLASSES["LockRequest"](name=b"l", lease=lease)

    async def lock(self, space: Any = None) -> Any:
        lines: Any = SimpleNamespace(wait=lambda *_: self.turn.wait())
        return await locks.Queues(space or self.port.space, lines, Random(0)).lock(self.request)

    async def keys(self) -> list[bytes]:
        return [entry.key for entry in (await self.port.space.range(EtcdRange(b"l/1", b"l0"))).page.entries]


async def test_a_late_removal_misses_the_key_of_a_caller_that_is_back(autojump_clock: MockClock) -> None:
    waiter, may_remove = Waiter(SpacePort()), trio.Event()
    await waiter.begin()
    space = waiter.port.space

    async def late(transaction: Any) -> Any:
        await may_remove.wait()
        return await space.transact(transaction)

    async def give_up_at_a_slow_node() -> None:
        with trio.move_on_after(1):
            await waiter.lock(SimpleNamespace(transact=space.transact, keeper=SimpleNamespace(transact=late)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(give_up_at_a_slow_node)
        await trio.sleep(2)
        waiter.turn.set()
        held = await waiter.lock()
        may_remove.set()
    assert await waiter.keys() == [held["key"]]


@pytest.mark.parametrize("holds", [True, False])
async def test_a_second_call_that_gives_up_removes_the_key_unless_its_lease_has_the_lock(
    holds: bool, autojump_clock: MockClock
) -> None:
    waiter = Waiter(SpacePort())
    await waiter.begin()
    waiter.turn.set()
    key = (await waiter.lock())["key"]
    if holds:
        await waiter.port.other.remove("l/0")
    waiter.turn = trio.Event()
    with trio.move_on_after(1):
        await waiter.lock()
    assert await waiter.keys() == [key] * holds


async def test_a_late_removal_misses_the_key_of_an_earlier_call_that_has_got_the_lock(
    autojump_clock: MockClock,
) -> None:
    waiter = Waiter(SpacePort())
    await waiter.begin()
    turn, granted = waiter.turn, trio.Event()

    async def earlier() -> None:
        await waiter.lock()
        granted.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(earlier)
        await trio.sleep(1)
        waiter.turn = trio.Event()  # The node of the later call stalls.
        nursery.start_soon(waiter.lock)
        await trio.sleep(1)
        await waiter.port.other.remove("l/0")
        turn.set()
        await granted.wait()
        nursery.cancel_scope.cancel()
    assert len(await waiter.keys()) == 1


async def test_a_caller_that_gives_up_while_its_key_is_committed_leaves_no_key(
    autojump_clock: MockClock,
) -> None:
    waiter = Waiter(SpacePort())
    await waiter.begin()
    space = waiter.port.space

    async def answered_late(transaction: Any) -> Any:
        outcome = await space.transact(transaction)
        await trio.sleep(2)
        return outcome

    with trio.move_on_after(1):
        await waiter.lock(SimpleNamespace(transact=answered_late, keeper=space))
    assert await waiter.keys() == []


async def test_a_caller_that_may_write_no_more_leaves_no_key(autojump_clock: MockClock) -> None:
    waiter = Waiter(SpacePort())
    await waiter.begin()
    space = waiter.port.space
    caller = SimpleNamespace(transact=space.transact, keeper=space)

    async def lose_the_right(*_: Any) -> None:
        caller.transact = lose_the_right
        raise refusal(PERMISSION_DENIED)

    waiter.turn = SimpleNamespace(wait=lose_the_right)
    with pytest.raises(Failure, match="permission denied"):
        await waiter.lock(caller)
    assert await waiter.keys() == []
