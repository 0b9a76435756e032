"""A call needs only its own groups: two of five nodes die, and take the quorum of some groups with them.

Time is simulated, so the limits here do not depend on the host.
"""

from functools import partial
from itertools import count

import pytest
import trio

from quorate import TypeMismatch
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.ids import SLOTS, NodeId
from quorate.router.slots import locate, slot_of_name, slot_of_partition
from quorate.shards.engine import proven_lookups
from tests.simulation.quiet_streams import Story

DOWN = (NodeId(4), NodeId(5))
KEYS = [f"k{at}" for at in range(60)]


class Outage(Story):
    """``dead`` are the groups that have no quorum without the nodes in ``down``."""

    def __init__(self, story, down=DOWN):
        super().__init__(partial(self._prepare, story), groups=5, nodes=5)
        self._numbers, self._down = count(), down

    async def _prepare(self, story, world):
        self.owner = await self.client()
        self.map = await self.owner.shard_map()
        groups = [group for group in self.map.groups if group]
        self.dead = [group for group in groups if len(self.nodes_of(group) - set(self._down)) < 2]
        self.healthy = [group for group in groups if group not in self.dead]
        assert self.dead and self.healthy
        with trio.fail_after(150):
            await story(self)

    def _new_client(self):
        process = super()._new_client()
        process._addresses[:] = self.addresses
        return process

    async def client(self, node=1):
        self.addresses = [f"n{node}:7400"]
        [client] = await self.clients(1)
        return client

    def nodes_of(self, group):
        return {node for _, node in self.map.groups[group].replicas}

    def name_in(self, group):
        names = (f"name {number}" for number in self._numbers)
        return next(name for name in names if self.map.group(slot_of_name(self.map.salt, "", name)) == group)

    def place_of(self, handle, key):
        found = handle._ref.last
        return locate(self.map.salt, found.primitive, found.spread, encode_key(key))

    def keys_in(self, handle, groups):
        return [key for key in KEYS if self.map.group(self.place_of(handle, key)[0]) in groups]

    async def filled(self, group):
        """Returns a map whose name is in ``group``, and whose partitions are all open."""
        data = self.owner.map(self.name_in(group))
        await data.put_many(dict.fromkeys(KEYS, 0))
        await data.size()
        return data

    async def unopenable(self, group):
        """Returns a map whose name is in ``group``, and which has opened only the partition of "first". Its
        slots have seen a deletion, so the others cannot open without the group's leader."""
        wide = self.owner.map(self.name_in(self.healthy[0]), partitions=1024)
        await wide.put("first", 0)
        first = slot_of_partition(self.map.salt, wide._ref.last.primitive, 0)
        assert await wide.delete()
        while True:
            data = self.owner.map(self.name_in(group))
            await data.put("first", 0)
            if (slot_of_partition(self.map.salt, data._ref.last.primitive, 0) - first) % SLOTS < 1000:
                return data

    async def begin(self):
        await trio.sleep(2)  # Followers learn what is committed.
        for node in self._down:
            self.cluster.crash(node)
        await trio.sleep(4)

    async def end(self):
        for node in self._down:
            self.cluster.restart(node)

    def start(self, function, *arguments):
        call = Started()
        self.tasks.start_soon(call.run, function, arguments)
        return call


class Started:
    """A call that runs in a task of its own."""

    def __init__(self):
        self.is_done, self._result = trio.Event(), None

    async def run(self, function, arguments):
        self._result = await function(*arguments)
        self.is_done.set()

    async def outcome(self):
        await self.is_done.wait()
        return self._result


async def waits(call):
    with trio.move_on_after(8) as scope:
        await call
    return scope.cancelled_caught


USES = {
    "map": (lambda one, key: one.put(key, 1), lambda one, key: one.get(key)),
    "sorted_map": (lambda one, key: one.put(key, 1), lambda one, key: one.get(key)),
    "set": (lambda one, key: one.add(key), lambda one, key: one.contains(key)),
    "sorted_set": (lambda one, key: one.add(key), lambda one, key: one.contains(key)),
    "counter_map": (lambda one, key: one.add(key, 1), lambda one, key: one.get(key)),
    "multimap": (lambda one, key: one.put(key, 1), lambda one, key: one.get(key)),
}


def test_a_new_client_uses_the_keys_in_healthy_groups_of_every_type():
    async def story(world):
        handles = {
            kind: getattr(world.owner, kind)(world.name_in(world.dead[0]), partitions=8) for kind in USES
        }
        for kind, handle in handles.items():
            await USES[kind][0](handle, "first")
            await handle.size()
        await world.begin()
        for node, (kind, handle) in zip((1, 2, 3) * 2, handles.items(), strict=True):
            write, read = USES[kind]
            key = world.keys_in(handle, world.healthy)[0]
            with trio.fail_after(10):
                assert not await read(getattr(await world.client(node), kind)(handle.name), key)
                await write(getattr(await world.client(node), kind)(handle.name), key)
                assert await read(handle, key)

    Outage(story).run()


def test_transactions_watches_and_locks_of_one_key_work_through_restarted_nodes():
    async def story(world):
        data = await world.filled(world.dead[0])
        await world.begin()
        for node in world.nodes_of(world.dead[0]) - set(DOWN):
            world.cluster.crash(node)
            world.cluster.restart(node)
        await trio.sleep(5)
        key = world.keys_in(data, world.healthy)[0]
        watching, writing, locking = [await world.client(node) for node in (1, 2, 3)]
        with trio.fail_after(20):
            async with watching.map(data.name).watch(key=key) as events:
                same = writing.map(data.name)
                await writing.transact((same.compare_and_set, key, 0, 1), (same.get, key))
                assert (await anext(aiter(events))).value == 1
            async with locking.map(data.name).lock(key):
                await trio.sleep(12)  # Longer than a lease without keepalives.

    Outage(story).run()


@pytest.mark.parametrize("is_registered", [False, True])
def test_a_client_that_has_created_names_still_writes(is_registered):
    """Such a client sends CREATE without a lookup."""

    async def story(world):
        data = await world.filled(world.dead[0])
        client = await world.client()
        await client.counter(world.name_in(world.dead[0] if is_registered else world.healthy[0])).add(1)
        await world.begin()
        key = world.keys_in(data, world.healthy)[0]
        with trio.fail_after(3):
            await client.map(data.name).put(key, 1)
        await world.end()
        assert await data.delete()
        await trio.sleep(5)
        assert not await data.exists()

    Outage(story).run()


def test_other_calls_to_the_dead_group_do_not_starve_a_lookup():
    async def story(world):
        data = await world.filled(world.dead[0])
        await world.begin()
        client = await world.client()
        missing = world.start(client.map(world.name_in(world.dead[0])).get, "k")
        written = world.start(client.counter(world.name_in(world.dead[0])).add, 1)
        await trio.sleep(5)
        with trio.fail_after(3):
            assert await client.map(data.name).get(world.keys_in(data, world.healthy)[0]) == 0
        assert not missing.is_done.is_set() and not written.is_done.is_set()
        await world.end()
        assert await missing.outcome() is None
        await written.outcome()

    Outage(story).run()


def test_only_what_a_partition_proves_is_answered():
    async def story(world):
        group = world.dead[0]
        data, counter = await world.filled(group), world.owner.counter(world.name_in(group))
        await counter.add(1)
        await world.begin()
        client = await world.client()
        assert await waits(client.exists(world.name_in(group)))
        assert await waits(client.exists(counter.name))
        assert await waits(client.map(data.name).get(world.keys_in(data, world.dead)[0]))
        with trio.fail_after(5):
            assert await client.exists(data.name)
            with pytest.raises(TypeMismatch):
                await client.set(data.name).contains("k")
        assert not client.driver.core.groups[group].seen_leader

    Outage(story).run()


async def through_a_stale_replica(then, world):
    """A node is cut off from the other replicas of the name's group, and still knows a deleted map."""
    group = world.dead[0]
    [stale] = world.nodes_of(group) - set(DOWN)
    data = await world.filled(group)
    await trio.sleep(2)
    world.cluster.block([pair for node in DOWN for pair in ((stale, node), (node, stale))])
    await trio.sleep(4)
    assert await data.delete()
    if then == "created again":
        await world.owner.map(data.name, pinned=True).put(KEYS[0], "new")
    client = await world.client(stale)
    with trio.fail_after(30):
        if then == "created again":
            assert await client.map(data.name).get(KEYS[0]) == "new"
        else:
            assert not await client.exists(data.name)


@pytest.mark.parametrize("then", ["deleted", "created again"])
def test_a_stale_replica_brings_no_deleted_primitive_back(then):
    Outage(partial(through_a_stale_replica, then)).run()


@pytest.mark.interpreted
def test_a_planted_hint_without_a_proof_is_noticed(monkeypatch):
    end = proven_lookups.ProvenLookups._end_proof
    monkeypatch.setattr(
        proven_lookups.ProvenLookups, "_end_proof", lambda *given, **_: end(*given, is_proven=True)
    )
    with pytest.raises(AssertionError, match="assert not True"):
        Outage(partial(through_a_stale_replica, "deleted")).run()


def test_a_partition_opens_without_the_group_of_its_name():
    async def story(world):
        sparse = world.owner.map(world.name_in(world.dead[0]))
        await sparse.put("first", 0)
        await world.begin()
        keys = world.keys_in(sparse, world.healthy)
        with trio.fail_after(10):
            assert await sparse.get(keys[0]) is None
            for key in keys:
                await sparse.put(key, 1)
            assert await (await world.client(2)).map(sparse.name).get(keys[-1]) == 1

    Outage(story).run()


def test_a_stale_replica_opens_no_deleted_partition():
    async def story(world):
        group = world.dead[0]
        [stale] = world.nodes_of(group) - set(DOWN)
        data = await world.filled(group)
        cached = (await world.client(stale)).map(data.name)
        keys = world.keys_in(data, world.healthy)
        assert await cached.get(keys[0]) == 0
        await trio.sleep(2)
        world.cluster.block([pair for node in DOWN for pair in ((stale, node), (node, stale))])
        await trio.sleep(4)
        assert await data.delete()
        await world.begin()
        for key in keys[:4]:
            assert await waits(cached.put(key, 1))

    Outage(story).run()


def test_calls_for_unopened_partitions_wait_alone_and_name_the_group():
    async def story(world):
        group = world.dead[0]
        sparse = await world.unopenable(group)
        data = await world.filled(world.healthy[0])
        opened = world.place_of(sparse, "first")
        unopened = [
            key for key in world.keys_in(sparse, world.healthy) if world.place_of(sparse, key) != opened
        ]
        keys = world.keys_in(data, world.healthy)
        await world.begin()
        await data.put_many(dict.fromkeys(keys, 0))
        reads = [world.start(sparse.get, key) for key in unopened[1:]]
        writes = []
        for number in range(3):
            writes.append(world.start(sparse.put, unopened[0], number))
            await trio.sleep(0.2)
        core = world.owner.driver.core
        for _ in range(100):  # No healthy group backs off, or gets another route.
            await trio.sleep(0.1)
            for healthy in map(core.groups.get, world.healthy):
                assert (healthy.backoff.tries, healthy.stall_ms) == (0, core.settings.stall_ms)
        for key in keys[:12]:
            with trio.fail_after(0.1):
                await data.put(key, 1)
                await data.get(key)
            await trio.sleep(0.7)
        assert not any(call.is_done.is_set() for call in reads + writes)
        reason = f"group {group}, which has the name of a primitive, does not answer"
        assert reason in world.owner.driver.describe_wait_reason()
        await world.end()
        for call in reads + writes:
            await call.outcome()
        assert await sparse.get(unopened[0]) == 2
        await trio.sleep(5)
        assert not world.owner.driver.describe_wait_reason()

    Outage(story).run()


def test_a_write_to_an_unopened_partition_does_not_hold_up_the_next_lease():
    async def story(world):
        sparse = await world.unopenable(world.dead[0])
        data, opened = await world.filled(world.healthy[0]), world.place_of(sparse, "first")
        group = world.healthy[:1]
        key = next(key for key in world.keys_in(sparse, group) if world.place_of(sparse, key) != opened)
        await world.begin()
        await data.put(world.keys_in(data, group)[0], 1)
        written = world.start(sparse.put, key, 1)
        await trio.sleep(2)
        driver = world.owner.driver
        driver.core.lose_leases(driver.begin())
        with trio.fail_after(3):
            await data.put(world.keys_in(data, group)[0], 2)
        await world.end()
        await written.outcome()
        assert await sparse.get(key) == 1

    Outage(story).run()


@pytest.mark.parametrize("down", [DOWN, (NodeId(3), *DOWN)], ids=["data groups", "also group 0"])
def test_clients_connect_lock_and_close_while_other_groups_are_down(down):
    async def story(world):
        name = world.name_in(world.healthy[0])
        dead = next(group for group in world.dead if world.nodes_of(group) - set(down))
        data = await world.filled(dead)
        await world.begin()
        held, may_close = trio.Event(), trio.Event()

        async def hold(client, openers):
            with trio.move_on_after(1):
                await client.counter(world.name_in(dead)).add(1)
            await client.lock(name).acquire()
            held.set()
            await may_close.wait()

        world.tasks.start_soon(world._new_client().run, hold)
        await held.wait()
        other = await world.client(2)
        waiting = world.start(other.lock(name).acquire)
        await trio.sleep(12)  # Longer than a lease without keepalives.
        assert not waiting.is_done.is_set()
        may_close.set()
        with trio.fail_after(3):
            await waiting.outcome()
            assert await other.map(data.name).get(world.keys_in(data, world.healthy)[0]) == 0

    Outage(story, down).run()


def test_a_call_to_a_dead_group_waits_and_its_timeout_names_the_group():
    async def story(world):
        counter = world.owner.counter(world.name_in(world.dead[0]))
        await counter.add(1)
        await world.begin()
        await trio.sleep(40)
        assert not world.owner.driver.describe_wait_reason()  # Only its session has needed the group.
        with pytest.raises(trio.TooSlowError) as caught, trio.fail_after(8):
            await counter.get()
        world.owner.driver.add_outage_note(caught.value)
        assert f"no leader of group {world.dead[0]} answers" in caught.value.__notes__[0]

    Outage(story).run()
