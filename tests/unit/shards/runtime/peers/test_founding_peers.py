"""Founding over real connections: what the engine learns, and which process stops with which message."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.wire.ids import SLOTS, NodeId
from quorate.router.shardmap import NodeInfo, ShardMap
from quorate.shards.node.platform import SystemClock
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.messages.wire import SectionKind, encode_section
from quorate.shards.replica.system.placement import InitialCluster
from quorate.shards.replica.system.state import ClusterState
from quorate.shards.runtime.peers.bootstrap import Bootstrapper, StartOptions
from quorate.shards.runtime.peers.mux import Mux, MuxTiming
from quorate.shards.runtime.peers.peers import Peers
from quorate.shards.runtime.process.config import (
    Address,
    NodeFailed,
    NodeRemoved,
    StartError,
    format_host_port,
)
from tests.helpers.fake_engine import FakeEngine
from tests.helpers.ports import free_ports
from tests.helpers.waiting import GUARD_S

QUICK = MuxTiming(
    connect_s=GUARD_S,
    handshake_s=2 * GUARD_S,
    pause_s_min=0.005,
    pause_s_max=0.05,
    probe_s=0.05,
    beat_s=0.05,
    silent_beats_max=20,
)
A_MAP = ShardMap(3, b"c" * 16, b"salt", {}, {}, [0] * SLOTS, [1] * SLOTS)


class Record:
    """The founding record of a store, which outlives the process."""

    def __init__(self, store_id: bytes) -> None:
        self.store_id = store_id
        self.founding: dict[str, bytes] | None = None
        self.admission: bytes | None = None
        self.error: OSError | None = None

    def record_admission(self, admission: bytes) -> None:
        self.admission = admission

    def unbind(self) -> None:
        raise AssertionError("no node joins here")

    def mark_removed(self, reason: str) -> None:
        raise AssertionError("no node is removed here")

    def raise_level(self, level: int) -> None:
        raise AssertionError("no state is applied here")

    def record_founding(self, stores: Mapping[str, bytes]) -> None:
        if self.error is not None:
            raise self.error
        if self.founding is not None and self.founding != dict(stores):
            raise InvariantViolation("recorded twice")
        self.founding = dict(stores)


class Node:
    """A node whose process can end and start again. Its record stays."""

    def __init__(self, name: str, cluster: dict[str, Address], *, groups: int = 4) -> None:
        self.name, self.cluster, self.groups = name, cluster, groups
        self.record = Record(name.encode().ljust(16))
        self.boots = 0
        self.engine = FakeEngine()
        self.mux: Mux
        self.peers: Peers

    async def run(self) -> None:
        formed = self.engine.formed
        self.engine = engine = FakeEngine()
        if formed:
            engine.foundings = [InitialCluster((), 0, 0)]
        self.boots += 1
        listed = tuple((name, format_host_port(self.cluster[name])) for name in sorted(self.cluster))
        started = StartOptions(
            self.name,
            f"client-of-{self.name}:1",
            dict(listed)[self.name],
            listed,
            self.groups,
            3,
            False,
            "/data",
        )
        peers = Peers(
            Bootstrapper(started, self.record, formed=formed),
            engine,
            name=self.name,
            store_id=self.record.store_id,
            boot_id=f"{self.name}{self.boots}".encode().ljust(16),
            node_ids={name: NodeId(at) for at, name in enumerate(sorted(self.cluster), 1)},
            clock=SystemClock(),
            wake=engine.wake,
        )
        self.peers, self.mux = peers, Mux(self.name, self.cluster, peers, random.Random(1), QUICK)
        listeners = await trio.open_tcp_listeners(self.cluster[self.name][1], host="127.0.0.1")
        peers.begin(self.mux)
        await self.mux.run(listeners)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[FakeEngine]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.run)
            await trio.testing.wait_all_tasks_blocked(0.001)
            yield self.engine
            nursery.cancel_scope.cancel()

    async def stops(self, error: type[Exception]) -> str:
        """Runs until the node stops by itself. Returns its message, or the first one if several peers made it
        stop at the same time."""
        try:
            with trio.fail_after(60):
                await self.run()
        except BaseExceptionGroup as group:
            others = group.split(error)[1]
            if others is not None:
                raise
            found: BaseException = group
            while isinstance(found, BaseExceptionGroup):
                found = found.exceptions[0]
            return str(found)
        raise AssertionError("it does not stop")

    def wipe(self) -> None:
        self.record = Record(b"wiped " + self.name.encode().ljust(10))
        self.engine = FakeEngine()


def a_cluster(names: str = "abc") -> list[Node]:
    cluster = {name: ("127.0.0.1", port) for name, port in zip(names, free_ports(len(names)), strict=True)}
    return [Node(name, cluster) for name in names]


async def form(*nodes: Node) -> None:
    """Runs the nodes until each has formed and sees the others."""
    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(node.run)
        await trio.testing.wait_all_tasks_blocked(0.001)
        for node in nodes:
            await node.engine.until(lambda node=node: len(node.engine.events) == len(nodes) - 1)  # type: ignore[misc]  # the default binds the loop's node
        nursery.cancel_scope.cancel()


async def test_three_nodes_form_and_each_engine_learns_of_its_peers() -> None:
    nodes = a_cluster()
    await form(*nodes)
    for node, others in zip(nodes, ((2, 3), (1, 3), (1, 2)), strict=True):
        founding = node.engine.foundings[0]
        assert [info.name for info in founding.nodes] == ["a", "b", "c"]
        assert [info.client_address for info in founding.nodes] == [f"client-of-{name}:1" for name in "abc"]
        assert (founding.groups, founding.replicas) == (4, 3)
        assert sorted(event[:2] for event in node.engine.events[:2]) == [("up", other) for other in others]


async def test_a_cluster_of_one_forms_alone() -> None:
    (node,) = a_cluster("a")
    async with node.running() as engine:
        assert [info.name for info in engine.foundings[0].nodes] == ["a"]


async def test_sections_reach_the_engine_under_the_peers_id() -> None:
    a, b = a_cluster("ab")
    async with a.running() as in_a, b.running() as in_b:
        await in_a.until(lambda: bool(in_a.events))
        await in_b.until(lambda: bool(in_b.events))
        data = encode_section(SectionKind.HASH, b"x")
        a.mux.send("b", [(Priority.LOG, data)])
        await in_b.until(lambda: len(in_b.events) == 2)
        assert in_b.events == [("up", 1, b"a1".ljust(16)), ("sections", 1, data)]


async def test_a_restarted_node_is_reported_with_its_new_boot_id() -> None:
    a, b = a_cluster("ab")
    async with a.running() as in_a:
        async with b.running():
            await in_a.until(lambda: bool(in_a.events))
        await in_a.until(lambda: len(in_a.events) == 2)
        async with b.running():
            await in_a.until(lambda: len(in_a.events) == 3)
        assert in_a.events[:3] == [("up", 2, b"b1".ljust(16)), ("down", 2), ("up", 2, b"b2".ljust(16))]


async def test_founding_continues_after_a_restart() -> None:
    a, b, c = a_cluster()
    async with a.running(), b.running():
        await trio.sleep(0.05)
    assert not a.engine.formed
    await form(a, b, c)


async def test_a_node_that_missed_the_end_of_the_founding_learns_of_it_later() -> None:
    a, b, c = a_cluster()
    await form(a, b, c)
    c.engine = FakeEngine()  # Its replica of group 0 was not durable yet when it crashed.
    async with a.running() as in_a, b.running(), c.running() as in_c:
        await in_c.until(lambda: len(in_c.events) == 2)
        assert in_c.formed
        await in_a.until(lambda: len(in_a.events) == 2)


async def test_a_node_with_an_emptied_directory_stops_and_the_others_go_on() -> None:
    a, b, c = a_cluster()
    await form(a, b, c)
    for victim in (c, a):
        others = [node for node in (a, b, c) if node is not victim]
        record, engine = victim.record, victim.engine
        victim.wipe()
        async with others[0].running(), others[1].running():
            text = await victim.stops(StartError)
            assert "emptied or replaced" in text
            assert "docs/run/change.md#replace-a-node" in text
            await trio.sleep(0.1)
        victim.record, victim.engine = record, engine


async def test_a_node_started_with_other_groups_stops_and_says_what_differs() -> None:
    a, b = a_cluster("ab")
    b.groups = 8
    async with a.running() as in_a:
        await trio.sleep(0.05)
        text = await b.stops(StartError)
        assert text == "the founding nodes must agree: a has --groups 4, b has --groups 8"
        b.groups = 4
        async with b.running():
            await in_a.until(lambda: bool(in_a.events))


@pytest.mark.parametrize("odd", ["a", "c"])
async def test_a_node_with_another_list_stops_even_if_no_peer_dials_it(odd: str) -> None:
    a, b, c = a_cluster()
    right = {name: address for name, address in a.cluster.items() if name != odd}
    for node in (a, b, c):
        if node.name != odd:
            node.cluster = right
    first, second = (node for node in (a, b, c) if node.name != odd)
    wrong = next(node for node in (a, b, c) if node.name == odd)
    async with first.running() as in_first, second.running():
        await in_first.until(lambda: bool(in_first.events))
        text = await wrong.stops(StartError)
        assert f"{odd} is not one of the nodes that founded the cluster" in text


async def test_a_founding_record_that_cannot_be_written_stops_the_node() -> None:
    a, b = a_cluster("ab")
    b.record.error = OSError(28, "No space left on device")
    async with a.running():
        assert "No space left on device" in await b.stops(NodeFailed)


async def test_late_client_addresses_reach_the_engine_before_the_first_map() -> None:
    a, b = a_cluster("ab")
    await form(a, b)
    async with a.running() as in_a:
        assert [info.client_address for info in in_a.foundings[-1].nodes] == ["client-of-a:1", ""]
        async with b.running():
            await in_a.until(lambda: in_a.foundings[-1].nodes[1].client_address == "client-of-b:1")
        in_a.shard_map = A_MAP
        known = len(in_a.foundings)
        async with b.running():
            await in_a.until(lambda: len(in_a.events) == 3)
        assert len(in_a.foundings) == known


@pytest.mark.parametrize("knows", [True, False])
async def test_a_removed_founding_node_stops_although_no_connection_was_made_since_the_founding(
    knows: bool,
) -> None:
    """``knows``: whether it has heard that the cluster has formed."""
    a, b, c = a_cluster()
    await form(a, b, c)
    infos = {
        NodeId(at): NodeInfo(NodeId(at), name, "", format_host_port(a.cluster[name]), name.encode().ljust(16))
        for at, name in enumerate("ab", 1)
    }
    a_map = ShardMap(4, b"c" * 16, b"salt", infos, {}, [0] * SLOTS, [1] * SLOTS)
    removed = ClusterState(a_map, LEVEL, {}, {}, {}, 10, 1, 1, 0, {}, {}, next_node=4)
    async with a.running() as in_a, b.running() as in_b:
        if knows:
            async with trio.open_nursery() as nursery:
                stopped: list[str] = []

                async def run() -> None:
                    stopped.append(await c.stops(NodeRemoved))

                nursery.start_soon(run)
                await in_a.until(lambda: ("up", 3) in [event[:2] for event in in_a.events])
                in_a.cluster = removed
                a.peers.on_cluster_change(removed)
        else:
            c.engine = FakeEngine()
            in_a.cluster = in_b.cluster = removed
            stopped = [await c.stops(NodeRemoved)]
        assert stopped == ["c was removed from the cluster"]


async def test_an_initial_member_stops_if_another_one_has_chosen_a_level_that_is_too_low() -> None:
    (node,) = a_cluster("a")
    async with node.running():
        low = ClusterState(A_MAP, LEVEL_MIN - 1, {}, {}, {}, 10, 1, 1, 0, {}, {})
        with pytest.raises(StartError, match=r"run `quorate cluster upgrade` with release 1\.3"):
            node.peers.on_cluster_change(low)
