"""Transactions take few round trips and log entries, and no longer under contention than in slot order."""

import random
from contextlib import nullcontext

import pytest
import trio
import trio.testing

from quorate import ConditionFailed, step
from quorate.bench.verify.world.network import Weather
from quorate.primitives.host.two_phase.participant import DEADLINE_MS, TICK_MS
from quorate.router.slots import slot_of_name
from tests.helpers.slot_order import in_slot_order, names_in_slot_order
from tests.helpers.unfinished_attempts import begin_steps, begin_to_set
from tests.simulation.quiet_streams import tell

KEYS = range(10)
ROUND_TRIP_MS = 200


async def fill(client, name="accounts", count=100):
    """Opens all partitions, and registers the session with their groups."""
    entries = client.map(name)
    await entries.put_many(dict.fromkeys(range(count), 0))
    return entries


def slow_down(world):
    world.cluster.set_weather(Weather(delay_ms=(ROUND_TRIP_MS // 2, ROUND_TRIP_MS // 2)))


@pytest.mark.parametrize(("groups", "writes", "expected"), [(4, True, 4), (4, False, 2), (1, True, 2)])
def test_the_round_trips_of_atomically_do_not_grow_with_its_keys(groups, writes, expected):
    async def story(world):
        (client,) = await world.clients(1)
        accounts = await fill(client)

        async def add(tx):
            for key, value in (await tx.get_many(accounts, KEYS)).items():
                if writes:
                    tx.put(accounts, key, value + 1)

        slow_down(world)
        began = trio.current_time()
        await client.atomically(add)
        assert round((trio.current_time() - began) * 1000 / ROUND_TRIP_MS) == expected
        assert await accounts.get_many(KEYS) == dict.fromkeys(KEYS, int(writes))

    tell(story, groups=groups)


def test_a_wide_transaction_that_began_in_slot_order_commits_before_its_deadline():
    async def story(world):
        (client,) = await world.clients(1)
        maps = [await fill(client, name) for name in "ab"]
        slow_down(world)
        with in_slot_order(client):
            steps = [step(one.put_many, dict.fromkeys(range(100), 1)) for one in maps]
            await client.transact(*steps, across_groups=True)
        assert client.driver.core._attempt_count == 1

    tell(story)


@pytest.mark.parametrize("election_ms", [500, 2000])
def test_the_deadline_of_a_reservation_follows_the_election_timeout(election_ms):
    async def story(world):
        (client,) = await world.clients(1)
        await client.admin("timing", election_ms, 100)
        first, second, _ = names_in_slot_order(await client.shard_map())
        for name in first, second:
            await client.counter(name).set(0)
        await begin_to_set(client, {first: 1, second: 1}, commits=False)
        began = trio.current_time()
        assert await client.counter(first).get() == 0
        ticks = ((trio.current_time() - began) * 1000 - DEADLINE_MS * election_ms / 500) // TICK_MS
        assert ticks in (0, 1)

    tell(story)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize(
    ("groups", "clients", "keys", "width"), [(4, 1, 12, 4), (4, 8, 12, 4), (4, 8, 100, 6), (2, 8, 6, 2)]
)
def test_crossing_transactions_are_about_as_fast_as_in_slot_order(groups, clients, keys, width):
    callers, turns, durations = 8, 20, []

    async def story(is_ordered, world):
        programs = await world.clients(clients)
        maps = [await fill(client) for client in programs]

        async def call(number):
            client, accounts, draw = programs[number % clients], maps[number % clients], random.Random(number)
            for _ in range(turns):
                steps = [step(accounts.increment, key) for key in draw.sample(range(keys), width)]
                await client.transact(*steps, across_groups=True)

        began = trio.current_time()
        with in_slot_order(*programs) if is_ordered else nullcontext():
            async with trio.open_nursery() as nursery:
                for number in range(callers):
                    nursery.start_soon(call, number)
        durations.append(trio.current_time() - began)
        assert sum((await maps[0].get_many(range(keys))).values()) == callers * turns * width

    for is_ordered in True, False:
        tell(story, is_ordered, groups=groups)
    assert durations[0] / durations[1] >= 0.9


def in_one_group(story):
    async def begin(world):
        client, other = await world.clients(2)
        await story(client, await fill(client), other)

    tell(begin, groups=1)


def put_all(accounts, value, **options):
    return [step(accounts.put, key, value, **options) for key in KEYS]


def test_the_slots_of_one_group_commit_in_one_record():
    async def story(client, accounts, _):
        before = await accounts.put(0, 0)
        assert set(await client.transact(*put_all(accounts, 1), across_groups=True)) == {before + 1}
        assert await accounts.put(0, 0) == before + 2

    in_one_group(story)


def test_a_failed_step_undoes_the_entries_timers_and_events_of_all_slots():
    async def story(client, accounts, _):
        async with accounts.watch() as events:
            for failing in KEYS:
                steps = [*put_all(accounts, 1, ttl=1), step(accounts.compare_and_set, failing, 7, 8)]
                with pytest.raises(ConditionFailed) as failure:
                    await client.transact(*steps, across_groups=True)
                assert failure.value.index == len(KEYS)
            await trio.sleep(3)
            await client.transact(*put_all(accounts, 2), across_groups=True)
            changes = [await anext(events) for _ in KEYS]
        assert {change.key: change.value for change in changes} == dict.fromkeys(KEYS, 2)

    in_one_group(story)


def test_locks_are_taken_and_fence_in_one_record():
    async def story(client, accounts, other):
        lock = accounts.lock(0)
        grant, *revisions = await client.transact(
            step(lock.try_acquire), *put_all(accounts, 1), across_groups=True
        )
        assert set(revisions) == {grant.token}
        _, *revisions = await client.transact(step(grant.check), *put_all(accounts, 2), across_groups=True)
        assert len(set(revisions)) == 1
        assert await other.map("accounts").lock(0).try_acquire() is None
        await client.transact(step(grant.release), *put_all(accounts, 3), across_groups=True)
        assert await other.map("accounts").lock(0).try_acquire() is not None

    in_one_group(story)


def test_an_expected_value_matches_in_any_order_of_keys_in_each_slot():
    async def story(client, accounts, _):
        await accounts.put_many({key: {"a": 1, "b": 2} for key in KEYS})
        before = await accounts.put(50, 0)
        steps = [step(accounts.compare_and_set, key, {"b": 2, "a": 1}, 5) for key in KEYS]
        await client.transact(*steps, across_groups=True)
        assert {(await accounts.entry(key)).revision for key in KEYS} == {before + 1}

    in_one_group(story)


def test_a_transaction_does_not_overtake_a_waiting_write_of_its_client():
    async def story(client, _, other):
        salt = (await client.shard_map()).salt
        low, high = sorted("ab", key=lambda name: slot_of_name(salt, "", name))
        near, far = (client.map(name, pinned=True) for name in (low, high))
        stuck = [step(other.map(name).put, "reserved", 0) for name in (low, high)]
        for one in near, far, *(each.owner for each in stuck):
            await one.put("key", "old")
        await begin_steps(other, stuck, commits=False)
        async with trio.open_nursery() as nursery:
            for key in "reserved", "key":
                nursery.start_soon(near.put, key, "earlier")
                await trio.testing.wait_all_tasks_blocked()
            await client.transact((near.put, "key", "later"), (far.put, "key", "later"), across_groups=True)
        assert await near.get("key") == "later"

    in_one_group(story)
