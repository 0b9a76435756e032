"""A transaction needs only the groups of its own data, and a wait names its real cause."""

from functools import partial
from itertools import count

import pytest
import trio

from quorate import step
from quorate.primitives.wire.codec import encode_key
from quorate.router.slots import locate
from tests.simulation.quiet_streams import Story


class Outage:
    """Two of five nodes go down, and with them group 1."""

    def __init__(self, story, client, shard_map):
        self.story, self.client, self.map = story, client, shard_map
        self.numbers = count()
        self.hosts = {id: {node for _, node in group.replicas} for id, group in shard_map.groups.items()}
        self.down = set(sorted(self.hosts[1] - self.hosts[0])[:2] or sorted(self.hosts[1])[:2])
        self.down |= set(sorted(self.hosts[1] - self.down)[: 2 - len(self.down)])

    def survives(self, slot):
        return not self.down <= self.hosts[self.map.group(slot)]

    async def make_value(self, fits):
        while True:
            name = str(next(self.numbers))
            await self.client.value(name).set(0)
            if fits((await self.client.admin("primitive-info", name))["partitions"][0]["slot"]):
                return name

    async def begin(self, age_s):
        for node in self.down:
            self.story.cluster.crash(node)
        await trio.sleep(age_s)


def run_with_outage(tell):
    async def begin(story):
        first, *others = await story.clients(3)
        await first.value("ready").set(0)
        await tell(Outage(story, first, await first.shard_map()), *others)

    Story(begin, groups=5, nodes=5).run()


@pytest.mark.parametrize("age_s", [1.1, 15])
@pytest.mark.parametrize("has_used_the_group", [False, True])
def test_a_transaction_that_needs_a_dead_group_reserves_nothing(has_used_the_group, age_s):
    async def tell(outage, doomed, bystander):
        alive = await outage.make_value(lambda slot: slot < 8000 and outage.survives(slot))
        dead = await outage.make_value(lambda slot: slot > 8000 and not outage.survives(slot))
        values = [doomed.value(name) for name in (alive, dead)]
        write = partial(doomed.transact, *[step(value.set, 1) for value in values], across_groups=True)
        for value in values:
            await (value.set(0) if has_used_the_group else value.get())
        await outage.begin(age_s)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            for number in range(20):
                await trio.sleep(0.5)
                with trio.fail_after(5 if not number else 0.2):
                    await bystander.value(alive).set(number)
            assert "no leader of group" in doomed.driver.describe_wait_reason()
            for node in outage.down:
                outage.story.cluster.restart(node)
        assert [await value.get() for value in values] == [1, 1]

    run_with_outage(tell)


@pytest.mark.parametrize("age_s", [1.1, 15])
def test_a_snapshot_of_a_whole_map_leaves_out_the_partitions_of_a_dead_group(age_s):
    async def tell(outage, reader, writer):
        last = await outage.make_value(outage.survives)
        entries = reader.map("entries")
        await entries.put_many(dict.fromkeys(range(100), "old"))
        found = entries._ref.last
        slots = [
            locate(outage.map.salt, found.primitive, found.spread, encode_key(key))[0] for key in range(100)
        ]
        keys = [key for key, slot in enumerate(slots) if outage.survives(slot)]
        assert len(keys) < 100

        async def report(tx):
            at = await tx.get(reader.value(last))
            await writer.value(last).set(at + 1)
            await writer.map("entries").put(keys[at], "new")
            return at, await tx.get(entries, keys[at])

        await outage.begin(age_s)
        with trio.fail_after(30):
            assert await reader.atomically(report, runs=3) == (2, "old")

    run_with_outage(tell)


@pytest.mark.parametrize("after_s", [0.2, 8])
@pytest.mark.parametrize("kind", ["read", "write", "transaction"])
def test_a_call_that_waits_for_a_reservation_blames_no_group(kind, after_s):
    async def tell(outage, stalling, waiting):
        low = await outage.make_value(lambda slot: slot < 8000 and outage.survives(slot))
        high = await outage.make_value(lambda slot: slot > 8000 and not outage.survives(slot))
        steps = [step(stalling.value(name).set, 1) for name in (low, high)]
        write, value = partial(stalling.transact, *steps, across_groups=True), waiting.value(low)
        await value.set(0)
        other = waiting.value(await outage.make_value(lambda slot: slot > 8000 and outage.survives(slot)))
        calls = {
            "read": value.get,
            "write": partial(value.set, 2),
            "transaction": partial(waiting.transact, (value.set, 2), (other.set, 2), across_groups=True),
        }
        await other.set(0)
        await write()
        for node in outage.down:
            outage.story.cluster.crash(node)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)  # Its client has not noticed the outage yet.
            await trio.sleep(after_s)
            nursery.start_soon(calls[kind])
            await trio.sleep(1.2)
            for _ in range(100):
                reason = waiting.driver.describe_wait_reason()
                assert "has reserved their data" in reason and "no leader" not in reason
                await trio.sleep(0.1)
            for node in outage.down:
                outage.story.cluster.restart(node)
        await trio.sleep(5)
        assert not waiting.driver.describe_wait_reason()

    run_with_outage(tell)
