"""An event or answer that follows from a commit never waits for a tick or a heartbeat.

Time is simulated. A packet and a sync take 1 ms each, ticks are 50 ms apart, and heartbeats 100 ms.
"""

from contextlib import aclosing
from itertools import count, cycle

import pytest
import trio
from cbor2 import dumps, loads

import quorate
from quorate.bench.verify.streams.sockets import Shape
from quorate.bench.verify.world.network import Weather
from quorate.router.session.watching.held_answers import MOVE_TO_LEADER_MS
from quorate.shards.engine.watches.group_watches import CONNECTIONS_PER_MS
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT
from tests.simulation.api_reader import PORTS, Reader, simulated_clock  # noqa: F401  # A fixture.
from tests.simulation.quiet_streams import Story

PROMPT_MS = MOVE_TO_LEADER_MS - 4
"""A client whose stream lags for longer hides that, by moving the stream to the leader."""
PAUSES_S = (0.013, 0.137, 0.021, 2.371, 0.059)
"""Before each change. They meet ticks in different phases, and the longest lets the group quiesce."""
ORDERINGS = pytest.mark.parametrize("ordering", [RAFT, NOPAXOS])


# --- Changes ------------------------------------------------------------------------------------------------


async def put(writer, number):
    await writer.client.map("map").put("key", number)


async def append(writer, number):
    await writer.client.log("log").append(number)


async def lead(writer, number):
    await writer.election.resign()
    await writer.election.stand(number)


async def put_by_etcd(writer, number):
    async for _ in writer.etcd("Put", key=b"key", value=b"%d" % number):
        pass


async def send(writer, number):
    await writer.client.group("group").send_all(number)


# --- Readers that wait for changes --------------------------------------------------------------------------


async def watch(reader):
    async with reader.client.map("map").watch() as events:
        async for event in events:
            yield event.value


async def cache(reader):
    async with reader.client.map("map").cached() as entries:
        while True:
            yield entries["key"]
            await trio.sleep(0.001)


async def tail(reader):
    async for entry in reader.client.log("log").tail():
        yield entry.value


async def consume(reader):
    async for entry in reader.client.log("log").consume(reader.host.name):
        yield entry.value


async def observe(reader):
    async with aclosing(reader.election.observe()) as leaderships:
        async for leadership in leaderships:
            yield leadership.leader and leadership.leader.data


async def receive(reader):
    async with await reader.client.group("group").join(reader.host.name) as member:
        async for message in member.messages():
            yield message.value
            await member.acknowledge(message)


async def watch_by_grpc(reader):
    async for response in reader.grpc("Map.Watch", target={"name": "map"}):
        if response.HasField("result"):
            yield loads(response.result.value)


async def tail_by_grpc(reader):
    async for response in reader.grpc("Log.Tail", target={"name": "log"}):
        yield loads(response.result.value)


async def watch_by_etcd(reader):
    async for response in reader.etcd("Watch", create_request={"key": b"key"}):
        for event in response.events:
            yield int(event.kv.value)


# --- Readers that begin right after a change, with the positions before and after it ------------------------


async def resume(reader, before, after):
    async with reader.client.map("map").watch("key", position=before) as events:
        return (await anext(events)).value


async def read_at_position(reader, before, after):
    return await reader.client.map("map").get("key", read=quorate.Causal(after))


async def read_in_sequence(reader, before, after):
    await reader.client.map("map").put("other", 0)
    return await reader.client.map("map").get("key", read=quorate.SEQUENTIAL)


async def read_fresh(reader, before, after):
    return await reader.client.map("map").get("key", read=quorate.Stale(0.001))


async def read_by_grpc(reader, before, after):
    fields = {"target": {"name": "map"}, "key": dumps("key"), "read": {"causal": str(after)}}
    (response,) = [one async for one in reader.grpc("Map.Get", **fields)]
    return loads(response.result)


def run_calmly(ordering, tell, readers=4):
    """Runs ``tell(story, writer, readers)`` on three nodes."""

    async def begin(story):
        first, *clients = await story.clients(readers + 1)
        await trio.sleep(10)  # Leaderships go to their places.
        leader = next(one["leader"] for one in (await first.status())["groups"] if one["group"] == 1)
        # A reader at the leader would help the others: the heartbeats for its reads carry the commit index.
        followers = cycle(node for node in story.cluster.nodes if node != leader)
        writer, others = (
            Reader(story, first, leader),
            [Reader(story, one, next(followers)) for one in clients],
        )
        for reader in others:
            await reader.client.counter("learns the nodes").get()
        with trio.fail_after(200):
            await tell(story, writer, others)

    story = Story(begin, groups=1, nodes=3)
    story.internet.weather, story.internet.shape = Weather(delay_ms=(1, 1)), Shape(1 << 18, 1 << 16)
    story.cluster.sync_ms.update(dict.fromkeys(story.cluster.nodes, (1, 1)))
    story.cluster.config.update(engine=EngineSettings(), ordering=ordering, **PORTS)
    story.run()


async def keep_to_own_nodes(story, readers):
    """Leaves each reader only its own node. Otherwise a Python client would watch at the leader's."""
    for reader in readers:
        story.internet.cut(
            [(reader.host.name, f"n{node}") for node in story.cluster.nodes if node != reader.node]
        )
        story.internet.disconnect(reader.host.name)
    await trio.sleep(10)


@ORDERINGS
@pytest.mark.parametrize(
    ("change", "read"),
    [
        (put, watch),
        (put, cache),
        (append, tail),
        (append, consume),
        (lead, observe),
        (send, receive),
        (put, watch_by_grpc),
        (append, tail_by_grpc),
        (put_by_etcd, watch_by_etcd),
    ],
)
def test_a_change_reaches_those_who_wait_at_once(ordering, change, read):
    async def tell(story, writer, readers):
        seen_ms = {}

        async def note(reader):
            async for number in read(reader):
                seen_ms.setdefault((reader, number), story.heap.now_ms)

        await change(writer, 0)
        await keep_to_own_nodes(story, readers)
        async with trio.open_nursery() as nursery:
            for reader in readers:
                nursery.start_soon(note, reader)
            await trio.sleep(3)
            took_ms = []
            for number, pause_s in enumerate(PAUSES_S, start=1):
                await trio.sleep(pause_s)
                began_ms = story.heap.now_ms
                await change(writer, number)
                took_ms.append(story.heap.now_ms - began_ms)
                ended_ms = story.heap.now_ms
                await trio.sleep(0.3)
                assert max(seen_ms[reader, number] for reader in readers) - ended_ms <= PROMPT_MS
            assert max(took_ms) <= 2 * PROMPT_MS
            nursery.cancel_scope.cancel()

    run_calmly(ordering, tell)


@ORDERINGS
@pytest.mark.parametrize("read", [resume, read_at_position, read_in_sequence, read_fresh, read_by_grpc])
def test_those_who_ask_right_after_a_change_get_it_at_once(ordering, read):
    async def tell(story, writer, readers):
        await put(writer, 0)
        await keep_to_own_nodes(story, readers)
        numbers = count(1)
        for reader in readers:
            await reader.client.map("map").put("other", 0)  # The first call takes more round trips.
            after = await writer.client.map("map").position()
            for pause_s in PAUSES_S:
                await trio.sleep(pause_s)
                await put(writer, number := next(numbers))
                before, after = after, await writer.client.map("map").position()
                began_ms = story.heap.now_ms
                assert await read(reader, before, after) == number
                assert story.heap.now_ms - began_ms <= PROMPT_MS

    run_calmly(ordering, tell)


@ORDERINGS
def test_an_answer_waits_for_no_tick_because_its_client_watches_something_else(ordering):
    """So many clients share each node that it limits the rate of their watermarks."""

    async def tell(story, writer, readers):
        async def write(reader):
            async with reader.client.map("map").watch("quiet"):
                await put(reader, 0)
                for pause_s in PAUSES_S:
                    await trio.sleep_until(trio.current_time() // 4 * 4 + 4 + pause_s)
                    await put(reader, 1)
                    await trio.sleep(0.1 + 0.002 * (reader in readers[:2]))  # These two come last.
                    began_ms = story.heap.now_ms
                    await put(reader, 2)
                    assert story.heap.now_ms - began_ms <= PROMPT_MS

        await put(writer, 0)
        await keep_to_own_nodes(story, readers)
        async with trio.open_nursery() as nursery:
            for reader in readers:
                nursery.start_soon(write, reader)

    run_calmly(ordering, tell, readers=6 * CONNECTIONS_PER_MS)


@pytest.mark.parametrize("is_first", [True, False])
def test_an_idle_watch_survives_a_compaction_before_or_during_a_reconnect(is_first):
    """The compaction drops only changes of other keys, which the watch's position must have passed."""

    async def tell(story, writer, readers):
        space, (reader,) = writer.client.kv("space"), readers
        await space.put("quiet", 0)
        async with reader.client.kv("space").watch("quiet") as events:
            for pause_s in PAUSES_S:
                await trio.sleep(2 + pause_s)
                revision = [await space.put("busy", number) for number in range(3)][-1]
                if is_first:
                    await space.compact(revision)
                await trio.sleep(PROMPT_MS / 1000 + (not is_first))
                pairs = [(reader.host.name, f"n{node}") for node in story.cluster.nodes]
                story.internet.cut(pairs)
                story.internet.disconnect(reader.host.name)
                await space.compact(revision)
                await trio.sleep(6)
                await space.put("quiet", revision)
                story.internet.open(pairs)
                assert (await anext(events)).value == revision

    run_calmly(RAFT, tell, readers=1)
