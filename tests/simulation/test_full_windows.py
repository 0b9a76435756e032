"""Waiting calls never hold back the call that they wait for, whichever limit they have filled."""

import pytest
import trio

from quorate import Overloaded
from quorate.router.session.core import SessionCore
from quorate.shards.replica.group import conflicts
from tests.helpers.slot_order import in_slot_order, names_in_slot_order
from tests.simulation.quiet_streams import tell

WINDOW = 40_000
LARGE = bytes(10_000)
CALLERS = 16
LONG_KEY = "k" * 900


async def narrow_clients(world, count=1):
    clients = await world.clients(count)
    for client in clients:
        client.driver.core.settings.link_bytes_max = WINDOW
    return clients


@pytest.fixture
def attempts(monkeypatch):
    """The attempts begun. One whose reservation has run out is followed by another."""
    begun, usual = [], SessionCore.start_attempt
    monkeypatch.setattr(SessionCore, "start_attempt", lambda *given: begun.append(None) or usual(*given))
    return begun


WAITERS = {
    "prepares": (CALLERS, lambda data, transact: transact()),
    "writes": (CALLERS, lambda data, transact: data.put(LONG_KEY, LARGE)),
    "small writes": (100, lambda data, transact: data.put(LONG_KEY, 1)),
    "reads": (100, lambda data, transact: data.get(LONG_KEY)),
}


async def crowd(waiters, later, client_count, attempts, world):
    clients = await narrow_clients(world, client_count)
    names = names_in_slot_order(await clients[0].shard_map())
    count, wait = WAITERS[waiters]
    commits = []

    async def transact(client):
        steps = [(client.value(name).set, value) for name, value in zip(names[1:], later, strict=False)]
        data = client.map(names[0], pinned=True)
        await client.transact((data.put, LONG_KEY, LARGE), *steps, across_groups=True)
        commits.append(None)

    async def run(client):
        callers.start_soon(transact, client)
        while not attempts:
            await trio.lowlevel.checkpoint()
        for _ in range(count):
            callers.start_soon(wait, client.map(names[0], pinned=True), lambda: transact(client))

    for client in clients:
        await transact(client)
    attempts.clear()
    commits.clear()
    # A PREPARE that meets another client's reservation and does not wait would add an attempt.
    with trio.fail_after(60), in_slot_order(*clients[1:]):
        async with trio.open_nursery() as callers:
            for client in clients:
                await run(client)
    assert len(attempts) == len(commits)


@pytest.mark.parametrize(
    "later",
    [pytest.param([1], marks=pytest.mark.slow), pytest.param([LARGE], marks=pytest.mark.slow), [LARGE] * 2],
    ids=["small", "large", "three slots"],
)
@pytest.mark.parametrize("waiters", WAITERS)
def test_an_attempt_passes_the_calls_that_wait_for_its_reservation(waiters, later, attempts):
    tell(crowd, waiters, later, 1, attempts)


@pytest.mark.slow
@pytest.mark.parametrize("waiters", ["prepares", "writes"])
def test_attempts_commit_while_the_leader_refuses_waiting_calls(waiters, attempts, monkeypatch):
    monkeypatch.setattr(conflicts, "WAITING_BYTES_MAX", 2 * WINDOW)
    tell(crowd, waiters, [LARGE, LARGE], 3, attempts)


HOLDS = {
    "election": (CALLERS, lambda client: client.election("e").stand(LARGE)),
    "key": (60, lambda client: client.map("m").lock(LONG_KEY).acquire()),
}


@pytest.mark.parametrize("ending", ["release", "withdrawal"])
@pytest.mark.parametrize("kind", HOLDS)
def test_waits_for_a_grant_leave_room_in_the_window(kind, ending):
    count, acquire = HOLDS[kind]

    async def story(world):
        async def take_turn():
            await (await acquire(client)).release()

        (client,) = await narrow_clients(world)
        held = await acquire(client)
        async with trio.open_nursery() as callers:
            for _ in range(count):
                callers.start_soon(take_turn)
            await trio.sleep(1)
            assert await client.counter("other").get() == 0
            if ending == "release":
                await held.release()
            else:
                callers.cancel_scope.cancel()
        await held.release()
        await take_turn()

    tell(story)


def test_waits_at_the_limit_of_calls_refuse_no_renewal_completion_or_submission():
    async def story(world):
        (client,) = await world.clients(1)
        jobs = client.work_queue("jobs")
        await jobs.submit(1)
        task = await jobs.take(limit=60)
        for _ in range(CALLERS):
            world.tasks.start_soon(jobs.take)
        await trio.sleep(1)
        client.driver.core.settings.calls_max = CALLERS
        with pytest.raises(Overloaded):
            await jobs.take()
        await task.extend(60)
        await task.complete()
        await jobs.submit(2)

    tell(story)
