"""Deleting what is held: the holder is told, and nobody else gets it before the holder has let go."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
import trio

from quorate.ops.cli.common import administer
from quorate.primitives.errors import Overloaded, SessionLost
from quorate.primitives.handles.handle import Handle
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.election.handle import Deposed
from quorate.router.client import holds
from quorate.router.client.client import Client
from quorate.router.slots import slot_of_name
from tests.simulation.quiet_streams import TIMEOUT_S, Story, tell

Kind = tuple[Callable[[Client], Handle], Callable[[Any], Awaitable[Held]]]
"""Opens a primitive, and waits for a grant of it that excludes all others."""
KINDS: dict[str, Kind] = {
    "lock": (lambda client: client.lock("it"), lambda it: it.acquire()),
    "writer": (lambda client: client.read_write_lock("it"), lambda it: it.write().acquire()),
    "permits": (lambda client: client.semaphore("it", permits=3), lambda it: it.acquire(2)),
    "term": (lambda client: client.election("it"), lambda it: it.stand()),
    "key": (lambda client: client.map("it", partitions=3), lambda it: it.lock("key").acquire()),
    "pinned key": (lambda client: client.map("it", pinned=True), lambda it: it.lock("key").acquire()),
    "member": (lambda client: client.group("it"), lambda it: it.join("id")),
}
each_kind = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
TOLD_S = 0.7


@each_kind
@pytest.mark.parametrize("is_one_client", [False, True], ids=["three clients", "three tasks"])
def test_the_block_is_cancelled_and_the_next_holder_comes_behind_it(kind: Kind, is_one_client: bool) -> None:
    async def story(world: Story) -> None:
        opened, take = kind
        clients = await world.clients(1) * 3 if is_one_client else await world.clients(3)
        holder, deleter, waiter = map(opened, clients)
        seen: list[str] = []
        tokens: list[int] = []

        async def hold(task_status: trio.TaskStatus[None]) -> None:
            with pytest.raises(Deposed if kind is KINDS["term"] else SessionLost):
                async with await take(holder) as grant:
                    tokens.append(grant.token)
                    task_status.started()
                    try:
                        await trio.sleep_forever()
                    finally:
                        assert trio.current_time() - began < TOLD_S
                        with trio.CancelScope(shield=True):
                            await trio.sleep(2)
                        assert (grant.state, grant.remaining()) == ("lost", 0)
                        seen.append("left")

        async def wait() -> None:
            tokens.append((await take(waiter)).token)
            seen.append("granted")

        async with trio.open_nursery() as tasks:
            await tasks.start(hold)
            began = trio.current_time()
            tasks.start_soon(wait)
            assert await deleter.delete()
        assert seen == ["left", "granted"]
        assert tokens[0] < tokens[1]
        assert trio.current_time() - began < TIMEOUT_S / 2, "it need not wait for the promised time"

    tell(story)


@each_kind
def test_a_grant_that_is_never_released_keeps_its_promise_and_no_more(kind: Kind) -> None:
    async def story(world: Story) -> None:
        opened, take = kind
        holder, deleter, other = await world.clients(3)
        grant, bystander = await take(opened(holder)), await holder.lock("another").acquire()
        await trio.sleep(5)
        promised = trio.current_time() + grant.remaining()
        world.tasks.start_soon(opened(deleter).delete)
        await trio.sleep(TOLD_S)
        assert grant.lost
        await take(opened(other))
        assert promised <= trio.current_time() < promised + TIMEOUT_S / 2
        assert bystander.state == "connected"

    tell(story)


@pytest.mark.parametrize("name", [name for name in KINDS if name != "term"])
def test_a_holder_that_deletes_has_let_go_and_its_block_goes_on(name: str) -> None:
    async def story(world: Story) -> None:
        opened, take = KINDS[name]
        holder, other = map(opened, await world.clients(2))
        async with await take(holder):
            await trio.sleep(1)
            with trio.fail_after(TOLD_S):
                assert await holder.delete()
                await take(other)
            await trio.sleep(1)

    tell(story)


def test_a_block_that_loses_one_of_its_locks_releases_all_without_their_delay() -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        with pytest.raises(SessionLost, match="was deleted"):
            async with holder.locks("a", "b", delay=60):
                await other.lock("a").delete()
                await trio.sleep_forever()
        assert await other.locks("a", "b").try_acquire() is not None

    tell(story)


def test_holders_are_told_and_locks_wait_for_them_while_slots_move() -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        grant = await holder.lock("it").acquire()
        shard_map = await other.shard_map()
        slot = slot_of_name(shard_map.salt, "", "it")

        async def move() -> None:
            target = 3 - (await other.shard_map()).group(slot)
            await other.admin("slot-move", target, slot, slot)
            while (await other.shard_map()).group(slot) != target:  # noqa: ASYNC110  # no event says so
                await trio.sleep(0.1)

        await trio.sleep(1)
        await move()
        await trio.sleep(1)
        promised = trio.current_time() + grant.remaining()
        await other.lock("it").delete()
        await trio.sleep(TOLD_S)
        assert grant.lost
        await move()
        assert await other.lock("it").try_acquire() is None
        await (await other.lock("it").acquire()).release()
        assert promised <= trio.current_time() < promised + TIMEOUT_S / 2

    tell(story)


def test_a_dead_holder_keeps_a_deleted_lock_for_its_lease_and_its_delay() -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        grant = await holder.lock("it", delay=5).acquire()
        promised = trio.current_time() + grant.remaining()
        world.processes[holder].die(silently=True)
        assert await other.lock("it").delete()
        assert not await other.lock("it").delete()
        assert not await other.exists("it")
        assert [one async for one in other.primitives()] == []
        assert await other.lock("it").try_acquire() is None
        await other.lock("it").acquire()
        assert trio.current_time() >= promised + 5

    tell(story)


def test_a_worker_is_told_that_its_queue_is_deleted_and_does_not_create_it_again() -> None:
    async def story(world: Story) -> None:
        worker, deleter = await world.clients(2)
        queue = worker.work_queue("it")
        await deleter.work_queue("it", attempts=3).submit("task")
        task = await queue.take()
        await deleter.work_queue("it").delete()
        with trio.fail_after(TOLD_S), pytest.raises(SessionLost):
            async with task:
                await trio.sleep_forever()
        await trio.sleep(1)
        assert not await deleter.exists("it")

    tell(story)


def test_a_release_does_not_create_a_deleted_name_again() -> None:
    async def story(world: Story) -> None:
        worker, deleter = await world.clients(2)
        queue = worker.work_queue("it")
        await deleter.work_queue("it", attempts=3).submit_many(["a", "b", "c"])
        first, *others = [await queue.take() for _ in range(3)]
        await deleter.work_queue("it").delete()
        assert not await first.complete()
        assert await queue.complete_many(others) == [False, False]
        assert not await deleter.exists("it")

    tell(story)


def test_waiters_create_the_name_with_the_settings_that_it_had() -> None:
    async def story(world: Story) -> None:
        owner, waiter = await world.clients(2)
        permits, entries = owner.semaphore("permits", permits=3), owner.map("entries", partitions=3)
        queue = owner.queue("queue", capacity=1)
        await permits.acquire(3)
        await entries.lock("key").acquire()
        await queue.poll()
        async with trio.open_nursery() as tasks:
            tasks.start_soon(waiter.semaphore("permits").acquire, 2)
            tasks.start_soon(waiter.map("entries").lock("key").acquire)
            tasks.start_soon(waiter.queue("queue").take)
            await trio.sleep(1)
            for handle in (permits, entries, queue):
                assert await handle.delete()
            await trio.sleep(1)
            await owner.queue("queue", capacity=1).offer("for the waiter")
        assert await permits.available() == 1
        assert await entries.lock("key").try_acquire() is None

    tell(story)


def test_a_deleted_semaphore_gets_other_settings_when_its_holders_have_let_go() -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        permit = await holder.semaphore("it", permits=1).acquire()
        promised = trio.current_time() + permit.remaining()
        await other.semaphore("it").delete()
        await other.semaphore("it", permits=5).acquire(5)
        assert trio.current_time() >= promised

    tell(story)


def test_quick_holds_log_nothing_but_their_commands_and_long_ones_do_not_count_as_waiting() -> None:
    async def story(world: Story) -> None:
        (client,) = await world.clients(1)
        lock, tokens = client.lock("it"), []
        for _ in range(30):
            async with lock as grant:
                tokens.append(grant.token)
                await trio.sleep(0.1)
        assert tokens == list(range(tokens[0], tokens[0] + 60, 2))
        async with lock:
            await trio.sleep(2)
            (session,) = (await client.admin("sessions", 1, 0))["sessions"]
            assert session["waiting"] == 0
        await trio.sleep(60)
        assert (await client.admin("sessions", 1, 0))["sessions"] == [], "nothing keeps the lease"

    tell(story, groups=1)


def test_a_holder_whose_session_is_ended_writes_again_before_its_lock_is_free() -> None:
    async def story(world: Story) -> None:
        holder, rival = await world.clients(2)
        grant = await holder.lock("it").acquire()
        await trio.sleep(1)  # The holder attends.
        promised = trio.current_time() + grant.remaining()
        await administer(rival, "session-end", holder.session.id)
        while not grant.lost:  # noqa: ASYNC110  # There is no event for it.
            await trio.sleep(0.1)
        assert await holder.counter("pages").increment() == 1
        assert await rival.lock("it").holder() is not None
        await rival.lock("it").acquire()
        assert trio.current_time() >= promised

    tell(story, groups=1)


@pytest.mark.long("scenarios")
def test_a_holder_of_many_locks_in_one_slot_can_acquire_more() -> None:
    async def story(world: Story) -> None:
        (client,) = await world.clients(1)
        shop = client.together("shop")
        for number in range(1024):
            await shop.lock(f"lock {number}").acquire()
        await trio.sleep(2)  # The holder attends.
        assert await shop.lock("one more").try_acquire() is not None

    tell(story)


@pytest.mark.interpreted
def test_a_holder_that_is_not_told_keeps_its_key_until_it_lets_go(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        await holder.map("own").lock("key").acquire()
        assert await holder.map("own").delete(), "it does not wait for itself"
        grant = await holder.map("it").lock("key").acquire()
        async with trio.open_nursery() as tasks:
            tasks.start_soon(other.map("it").delete)
            await trio.sleep(3 * TIMEOUT_S)
            assert grant.remaining() and await grant.release()

    monkeypatch.setattr(holds, "ATTENDED_MAX", 0)
    tell(story)


@pytest.mark.long("scenarios")
def test_a_holder_is_told_while_as_many_of_its_calls_wait_as_may() -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        grant = await holder.lock("it").acquire()
        limit = holder._core.settings.deferred_max = 100
        for _ in range(limit):
            world.tasks.start_soon(holder.lock("it").acquire)
        await trio.sleep(1)
        with pytest.raises(Overloaded):
            await holder.lock("it").acquire()
        await other.lock("it").delete()
        await trio.sleep(TOLD_S)
        assert grant.lost

    tell(story)


def test_writes_that_follow_each_other_keep_their_order_past_a_deletion() -> None:
    async def story(world: Story) -> None:
        client, other = await world.clients(2)
        counter, sums = client.counter("it"), dict[int, int]()

        async def add(number: int) -> None:
            sums[number] = await counter.add(1)

        await counter.add(1)
        await other.counter("it").delete()
        async with trio.open_nursery() as nursery:
            for number in range(1, 100):
                nursery.start_soon(add, number)
                await trio.sleep(0.0005)
        assert sums == {number: number for number in range(1, 100)}

    tell(story)


@pytest.mark.parametrize("settings", [{"partitions": 2}, {"partitions": 40}, {"pinned": True}], ids=str)
def test_key_locks_go_on_in_a_map_that_was_created_again_with_other_partitions(settings: Any) -> None:
    async def story(world: Story) -> None:
        client, other = await world.clients(2)
        stale = client.map("it")
        await stale.put(0, 0)
        await other.map("it").delete()
        await other.map("it", **settings).put(0, 0)
        grant = await stale.lock("key").acquire()
        await trio.sleep(2)
        assert await other.map("it").lock("key").try_acquire() is None
        assert await grant.release()

    tell(story)


def test_a_holder_that_deletes_its_own_lock_starts_no_delay() -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        async with (lock := holder.lock("it", delay=100)):
            await lock.delete()
        assert await other.lock("it").try_acquire() is not None

    tell(story)
