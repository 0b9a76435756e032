"""Calls that wait for a lock, and observers of an election, with a key space in memory."""

from __future__ import annotations

import trio
from trio.testing import MockClock

from quorate.shards.frontends.etcd import client_limits
from quorate.shards.frontends.etcd.services.candidates import Observer, WaitQueues
from quorate.shards.frontends.etcd.wire.messages import decode
from quorate.shards.frontends.etcd.wire.refusals import TOO_MANY_REQUESTS
from quorate.shards.frontends.grpc.calls import Failure
from tests.unit.shards.frontends.etcd.etcd_stage import Client, Stage, settle, staged


class Lock:
    """The callers of one lock, by number."""

    def __init__(self, stage: Stage) -> None:
        self._stage, self._lines = stage, WaitQueues(stage.feed)
        self.granted: list[int] = []
        self.refused: list[str] = []

    def enter(self, number: int, *, releases: bool = False) -> trio.CancelScope:
        space, scope = self._stage.space, trio.CancelScope()
        created = space.put(b"lock/%d" % number)

        async def wait() -> None:
            with scope:
                try:
                    await self._lines.wait(space, b"lock", created)
                except Failure as failure:
                    self.refused.append(failure.text)
                    return
                self.granted.append(number)
                if releases:
                    self.leave(number)

        self._stage.nursery.start_soon(wait)
        return scope

    def leave(self, number: int) -> None:
        self._stage.space.delete(b"lock/%d" % number)


async def test_a_long_queue_gets_the_lock_in_order_and_is_not_read_again_and_again(
    autojump_clock: MockClock,
) -> None:
    async with staged() as stage:
        lock = Lock(stage)
        for number in range(300):
            lock.enter(number, releases=number > 0)
            await trio.sleep(0.01)
        assert lock.granted == [0]
        lock.leave(0)
        await settle()
        assert lock.granted == list(range(300))
        assert stage.space.entries_read < 300


async def test_a_caller_still_waits_for_the_holder_when_the_one_before_it_gives_up(
    autojump_clock: MockClock,
) -> None:
    async with staged() as stage:
        lock = Lock(stage)
        _, second, _ = (lock.enter(number) for number in range(3))
        await settle()
        second.cancel()
        lock.leave(1)
        await settle()
        assert lock.granted == [0]
        lock.leave(0)
        await settle()
        assert lock.granted == [0, 2]


async def test_callers_wait_through_an_outage_in_which_the_feed_loses_its_place(
    autojump_clock: MockClock,
) -> None:
    async with staged() as stage:
        lock, space = Lock(stage), stage.space
        for number in range(3):
            lock.enter(number)
        await settle()
        lock.leave(0)
        space.put(b"other")
        space.compact()
        space.has_leader = False
        space.break_watches()
        lock.enter(3)
        await trio.sleep(60)
        space.has_leader = True
        for number in (1, 2, 3):
            await settle()
            assert lock.granted == list(range(number + 1))
            lock.leave(number)
        assert not lock.refused


async def test_limits_refuse_only_callers_that_would_wait(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        lock = Lock(stage)
        full = {"limits-": {"waiting_calls": 1}, "reached-": {"waiting_calls": 1}}
        with stage.feed.usage.count_waiter(
            (client_limits.WAITING_MAX - 2) * client_limits.KEY_BYTES
        ):  # It leaves room for one.
            for number, settings in enumerate((full, full, {}, {})):
                stage.settings = settings
                lock.enter(number)
                await settle()
        assert (lock.granted, lock.refused) == ([0], [TOO_MANY_REQUESTS, TOO_MANY_REQUESTS])


async def test_a_slow_observer_gets_each_value_of_each_leader_and_piles_up_little(
    autojump_clock: MockClock,
) -> None:
    values = [bytes([number]) * 700_000 for number in range(6)]
    async with staged() as stage:
        space, client = stage.space, Client()
        client.is_paused = True
        stage.nursery.start_soon(Observer(b"e", stage.feed, client).run, space)
        await settle()
        space.put(b"e/b", values[0])
        space.put(b"e/a", values[5])
        for value in values[1:5]:
            space.put(b"e/b", value)
        space.delete(b"e/b")
        for _ in range(5):
            await settle()
            client.read(goes_on=False)
        assert [decode("LeaderResponse", one).kv.value for one in client.messages] == values
        assert client.unsent_max < 2_000_000
