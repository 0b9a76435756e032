"""No stream stays at a node that is cut off from its group: a table of all kinds of streams and cuts.

Time is simulated. Each story opens every kind of stream at one node, and programs keep reaching all nodes.
"""

from collections import Counter
from contextlib import aclosing, asynccontextmanager
from functools import partial
from itertools import count

import pytest
import trio
from cbor2 import loads

from quorate.bench.verify.streams.sockets import Shape
from quorate.bench.verify.world.network import Weather
from quorate.shards.frontends.etcd.wire.messages import decode, encode
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT
from tests.simulation import quiet_streams
from tests.simulation.api_reader import ETCD, PORTS, Ended, Reader, simulated_clock  # noqa: F401  # A fixture.
from tests.simulation.quiet_streams import Story

SILENCE_S = 10
GROUP = 1
LONG = pytest.mark.long("seeds")


async def change_all(writer, number):
    """Makes the change that each stream reports as ``number``."""
    client = writer.client
    await client.map("map").put_many({"key": number, number: number})
    await client.value("value").set(number)
    await client.queue("queue").offer(number)
    await client.kv("kv").put("key", number)
    await client.log("log").append(number)
    await writer.election.resign()
    await writer.election.stand(number)
    await client.group("members").join(str(number), number)
    await client.group("topic").send_all(number)
    async for _ in writer.etcd("Put", key=b"line/key", value=b"%d" % number):
        pass


# --- The native API -----------------------------------------------------------------------------------------


def watch(type, *key):
    async def read(reader):
        async with getattr(reader.client, type)(type).watch(*key) as events:
            async for event in events:
                yield event.value

    return read


async def cached_map(reader):
    async with reader.client.map("map").cached() as entries:
        number = entries["key"]
        while True:
            await trio.sleep(0.2)
            while number + 1 in entries:
                yield (number := number + 1)


async def cached_members(reader):
    async with reader.client.group("members").cached() as members:
        number = len(members) - 1
        while True:
            await trio.sleep(0.2)
            while str(number + 1) in members:
                yield (number := number + 1)


async def wait_for(reader):
    for number in count(1):
        yield (await reader.client.map("map").wait_for([number]))[number]


async def tail(reader):
    async for entry in reader.client.log("log").tail():
        yield entry.value


async def consume(reader):
    async for entry in reader.client.log("log").consume("consumer"):
        yield entry.value


async def observe(reader):
    async with aclosing(reader.election.observe()) as leaderships:
        async for leadership in leaderships:
            yield leadership.leader and leadership.leader.data


async def membership(reader):
    async with reader.client.group("members").watch() as events:
        async for event in events:
            if event.kind == "joined":
                yield int(event.key)


async def messages(reader):
    async with await reader.client.group("topic").join("subscriber") as member:
        async for message in member.messages():
            yield message.value
            await member.acknowledge(message)


# --- The gRPC and etcd APIs, whose programs resume a stream at the next node -------------------------------


async def resuming(reader, call):
    """Yields the responses of ``call(reader)``. Calls it again, without a pause, if a node ends it."""
    reader = Reader(reader.story, reader.client, reader.node)
    while True:
        try:
            async for response in call(reader):
                yield response
        except Ended as ended:
            if ended.args[0] != Status.UNAVAILABLE:
                raise
            reader.story.ends[ended.args[1]] += 1
            reader.node = reader.node % len(reader.story.cluster.nodes) + 1
            if "resume" not in ended.args[1]:  # A refused call.
                await trio.sleep(1)


async def grpc_watch(reader):
    fields = {"target": {"name": "value"}}
    async for response in resuming(reader, lambda at: at.grpc("Value.Watch", **fields)):
        fields["position"] = response.position
        if response.HasField("result"):
            yield loads(response.result.value)


async def grpc_tail(reader):
    fields = {"target": {"name": "log"}, "from": 0}
    async for response in resuming(reader, lambda at: at.grpc("Log.Tail", **fields)):
        fields["from"] += 1
        yield loads(response.result.value)


async def grpc_observe(reader):
    last = None
    async for response in resuming(
        reader, lambda at: at.grpc("Election.Observe", target={"name": "election"})
    ):
        if (data := response.result.leader.data) and data != last:
            yield loads(last := data)


async def etcd_watch(reader):
    request = {"key": b"line/key"}
    async for response in resuming(reader, lambda at: at.etcd("Watch", create_request=request)):
        request.setdefault("start_revision", response.header.revision + 1)
        for event in response.events:
            request["start_revision"] = event.kv.mod_revision + 1
            yield int(event.kv.value)


async def etcd_observe(reader):
    path, request = "/v3electionpb.Election/Observe", encode("LeaderRequest", {"name": b"line"})
    last = None
    async for response in resuming(
        reader, lambda at: at.call(ETCD, path, request, partial(decode, "LeaderResponse"))
    ):
        if response.kv.value != last:
            yield int(last := response.kv.value)


STREAMS = {
    "watch of a map": watch("map", "key"),
    "watch of a value": watch("value"),
    "watch of a queue": watch("queue"),
    "watch of a key space": watch("kv", "key"),
    **{
        read.__name__: read
        for read in (
            *(cached_map, cached_members, wait_for, tail, consume, observe, membership, messages),
            *(grpc_watch, grpc_tail, grpc_observe, etcd_watch, etcd_observe),
        )
    },
}
CALLING = ("wait_for", "tail", "consume", "observe", "messages")
"""These streams also make calls, whose answers move all streams of their client. So each has its own."""


# --- Stories ------------------------------------------------------------------------------------------------


class Scene:
    """A cluster in which one node serves every kind of stream."""

    def __init__(self, story, writer, reader, leader):
        self.story, self.writer, self.reader, self.leader = story, writer, reader, leader
        self.victim = reader.node
        self.others = [node for node in story.cluster.nodes if node != self.victim]
        self.seen = {name: [] for name in STREAMS}
        self.number = 0

    def cut(self, pairs):
        pairs = [(f"n{source}", f"n{target}") for source, target in pairs]
        self.story.internet.cut(pairs)
        return partial(self.story.internet.open, pairs)

    async def change(self):
        self.number += 1
        await change_all(self.writer, self.number)

    async def expect_all(self, seconds=SILENCE_S):
        """Each stream must soon have delivered each change once."""
        wanted = [*range(1, self.number + 1)]

        def wrong():
            return {name: seen for name, seen in self.seen.items() if seen != wanted}

        with trio.move_on_after(seconds):
            while wrong():  # noqa: ASYNC110
                await trio.sleep(0.1)
        assert not wrong()

    async def note(self, name, reader):
        async for number in STREAMS[name](reader):
            if number:
                self.seen[name].append(number)


async def keep_to(story, client, others):
    """Cuts a client's links to the ``others``, and returns them. The client would prefer the leader."""
    await client.counter("learns the nodes").get()
    name = story.processes[client].host.name
    links = [(name, f"n{node}") for node in others]
    story.internet.cut(links)
    story.internet.disconnect(name)
    return links


@asynccontextmanager
async def watching(story, at_leader):
    first, client = await story.clients(2)
    await trio.sleep(10)  # Leaderships go to their places.
    leader = next(one["leader"] for one in (await first.status())["groups"] if one["group"] == GROUP)
    victim = leader if at_leader else leader % len(story.cluster.nodes) + 1
    other = next(node for node in story.cluster.nodes if node not in (leader, victim))
    scene = Scene(story, Reader(story, first, other), Reader(story, client, victim), leader)
    await change_all(scene.writer, 0)
    readers, detours = dict.fromkeys(STREAMS, scene.reader), await keep_to(story, client, scene.others)
    for name in CALLING:
        (own,) = await story.clients(1)
        readers[name] = Reader(story, own, victim)
        detours += await keep_to(story, own, scene.others)
    await trio.sleep(5)
    async with trio.open_nursery() as nursery:
        for name in STREAMS:
            nursery.start_soon(scene.note, name, readers[name])
        await trio.sleep(3)
        await scene.change()
        await scene.expect_all()
        story.internet.open(detours)
        await trio.sleep(3)  # The group quiesces.
        yield scene
        nursery.cancel_scope.cancel()


def play(tell, *, at_leader=False, ordering=RAFT, nodes=3):
    async def begin(story):
        with trio.fail_after(200):
            async with watching(story, at_leader) as scene:
                await tell(scene)

    story = Story(begin, groups=1, nodes=nodes)
    story.ends = Counter()
    story.internet.weather, story.internet.shape = Weather(delay_ms=(1, 1)), Shape(1 << 18, 1 << 16)
    story.cluster.config.update(engine=EngineSettings(), ordering=ordering, **PORTS)
    story.run()


async def isolated(scene):
    await deaf(scene)
    await unheard(scene)


async def deaf(scene):
    scene.cut((node, scene.victim) for node in scene.others)


async def unheard(scene):
    scene.cut((scene.victim, node) for node in scene.others)


async def cut_from_the_leader(scene):
    scene.cut([(scene.victim, scene.leader), (scene.leader, scene.victim)])


async def cut_from_the_next_leader(scene):
    """The idle replica still hears the node that it takes for the leader."""
    successor = scene.writer.node
    scene.cut([(scene.victim, successor), (successor, scene.victim)])
    await trio.sleep(1)
    await scene.writer.client.admin("group-transfer", GROUP, successor)


@pytest.mark.parametrize("ordering", [RAFT, pytest.param(NOPAXOS, marks=LONG)])
@pytest.mark.parametrize(
    ("cut", "at"),
    [
        *((cut, at) for cut in (isolated, deaf, unheard) for at in ("follower", "leader")),
        (cut_from_the_leader, "follower"),
        (cut_from_the_next_leader, "follower"),
    ],
)
def test_every_stream_leaves_a_node_that_is_cut_off(cut, at, ordering):
    async def tell(scene):
        await cut(scene)
        began_s = trio.current_time()
        await trio.sleep(2)  # A write of the etcd API fails if its leader is lost.
        await scene.change()
        await scene.expect_all(began_s + SILENCE_S - trio.current_time())
        await scene.change()
        await scene.expect_all(1)
        assert scene.reader.client.session.state == "connected"

    play(tell, at_leader=at == "leader", ordering=ordering)


@pytest.mark.parametrize("how", [pytest.param("transfer", marks=LONG), "crash"])
def test_an_ordinary_election_moves_no_stream(how):
    async def tell(scene):
        watches = scene.reader.client.driver.core.watches
        before = {stream.id for stream in watches.streams[GROUP] if stream.link.node_id == scene.victim}
        if how == "crash":
            scene.story.cluster.crash(scene.leader)
        else:
            await scene.writer.client.admin("group-transfer", GROUP, scene.writer.node)
        for _ in range(10 * SILENCE_S):
            await trio.sleep(0.1)
            assert not watches.is_stranded(scene.reader.client.driver.clock())
        assert before and before <= {stream.id for stream in watches.streams[GROUP]}
        await scene.change()
        await scene.expect_all(1)
        assert not scene.story.ends

    play(tell)


def test_streams_wait_for_a_majority_without_a_busy_loop_and_resume_without_a_gap(monkeypatch):
    monkeypatch.setattr(quiet_streams, "TIMEOUT_S", 60.0)  # Leases outlast the outage.

    async def tell(scene):
        nodes = scene.story.cluster.nodes
        heal = scene.cut((one, other) for one in nodes for other in nodes if one != other)
        await trio.sleep(5)
        streams = scene.reader.client.driver.core.watches.streams[GROUP]
        tries = max(stream.tries for stream in streams)
        scene.story.ends.clear()
        await trio.sleep(3)
        assert max(stream.tries for stream in streams) - tries <= 4
        assert scene.story.ends.total() <= 5 * 4
        heal()
        await trio.sleep(3)
        await scene.change()
        await scene.expect_all()

    play(tell)


def test_a_client_whose_copy_is_stale_does_not_say_connected():
    """It holds no lease, and reaches only the node that is cut off."""

    async def tell(scene):
        story = scene.story
        (client,) = await story.clients(1)
        detours = await keep_to(story, client, scene.others)
        async with client.map("map").cached() as entries:
            await isolated(scene)
            await scene.writer.client.map("map").put("key", "new")
            await trio.sleep(4)
            for _ in range(50):
                assert (client.session.state, entries["key"]) == ("suspended", 1)
                await trio.sleep(0.1)
            story.internet.open(detours)
            await trio.sleep(SILENCE_S)
            assert (client.session.state, entries["key"]) == ("connected", "new")

    play(tell)
