"""Three engines on simulated disks, driven step by step: the test decides which nodes run, and what is
delivered."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from quorate.bench.verify.world.disk import Disk, SimStore
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.records import Register, encode_register
from quorate.raftgroup.types import Config
from quorate.router.shardmap import NodeInfo
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.placement import InitialCluster

GROUP = GroupId(1)
NODES = (1, 2, 3)
SETTINGS = EngineSettings(
    flush_interval_ms=20,
    log_cut_interval_ms=20,
    log_tail_entries=3,
    snapshot_part_bytes=20_000,
    snapshot_window_bytes=60_000,
    snapshot_bytes_a_second=1 << 30,
    snapshot_silence_ms=2000,
    raft=Config(tail_bytes_max=1, quiesces=True),
)


class Clock:
    """A clock that the test sets."""

    now_ms = 0

    def monotonic_ms(self) -> int:
        return self.now_ms

    def monotonic_us(self) -> int:
        return self.now_ms * 1000

    def unix_ms(self) -> int:
        return self.now_ms


class Engines:
    """One data group on three nodes, each of which may be stopped."""

    def __init__(self, nodes: Sequence[int] = NODES, groups: int = 1, replicas: int = 3) -> None:
        self.clock = Clock()
        self.disks = {NodeId(node): Disk() for node in nodes}
        self.up: dict[NodeId, Engine] = {}
        self.lost_sections: set[tuple[NodeId, NodeId]] = set()
        """Connections that lose everything, by direction."""
        self.notes: list[str] = []
        self.news: list[str] = []
        self.to_clients: dict[tuple[NodeId, int], list[bytes]] = {}
        """Frames to clients, by node and connection."""
        self.wakes_ms: dict[NodeId, int] = {}
        """When each node wanted to wake up after its last round."""
        self._connected: set[tuple[bytes, int]] = set()
        """The clients' connections, by boot and number."""
        self._takes_time = False
        """Whether sections arrive after a millisecond instead of at once."""
        self._under_way: list[tuple[NodeId, NodeId, bytes]] = []
        self._boots = 0
        self._registered = 0
        infos = [NodeInfo(NodeId(n), f"n{n}", f"c{n}:1", f"p{n}:1", bytes([n]) * 16) for n in nodes]
        self._founding = InitialCluster(tuple(infos), groups, replicas)
        for node in nodes:
            self.start(node)
        self.run(3000)

    def start(self, number: int) -> None:
        """Starts a node from its disk."""
        node = NodeId(number)
        self._boots += 1
        engine = Engine(
            node=node,
            boot_id=bytes([self._boots]) * 16,
            store=self.store_of(node),
            clock=self.clock,
            random=Random(self._boots),
            settings=self.settings_of(node),
        )
        engine.start()
        self.enter(engine)
        for other, there in self.up.items():
            engine.peer_up(other, there.boot_id)
            there.peer_up(node, engine.boot_id)
        self.up[node] = engine

    def store_of(self, node: NodeId) -> SimStore:
        """The store of a node that starts."""
        return SimStore(self.disks[node])

    def settings_of(self, node: NodeId) -> EngineSettings:
        """The settings of a node that starts."""
        return SETTINGS

    def enter(self, engine: Engine) -> None:
        """Lets a node that has started be part of the cluster."""
        engine.form(self._founding)

    def crash(self, number: int, *, kept: bool = False) -> None:
        """Ends a process. Unsynced writes are lost, unless ``kept``."""
        node = NodeId(number)
        del self.up[node]
        disk = self.disks[node]
        if kept:
            disk.sync(disk.written)
        disk.pending.clear()
        disk.crash(Random(0))
        for there in self.up.values():
            there.peer_down(node)

    def reconnect(self, one: int, other: int) -> None:
        """Reconnects two nodes."""
        a, b = NodeId(one), NodeId(other)
        for here, there in ((a, b), (b, a)):
            self.up[here].peer_down(there)
            self.up[here].peer_up(there, self.up[there].boot_id)

    def client_frame(self, node: NodeId, connection: int, kind: int, payload: bytes) -> None:
        """Sends a client's frame to a node, on a connection that is opened at its first use."""
        engine = self.up[node]
        if (engine.boot_id, connection) not in self._connected:
            self._connected.add((engine.boot_id, connection))
            engine.client_opened(connection, Caller("test"))
        engine.client_frame(connection, kind, payload)

    def turn(self, number: int) -> None:
        """Runs one round of a node, with a sync at once."""
        node = NodeId(number)
        effects = self.up[node].round()
        self.wakes_ms[node] = self.clock.now_ms + effects.wake_in_ms
        self.notes += effects.notes
        self.news += effects.news
        for connection, frames in effects.clients.items():
            self.to_clients.setdefault((node, connection), []).extend(frames)
        for other, sections in effects.peers.items():
            if other in self.up and (node, other) not in self.lost_sections:
                payload = b"".join(data for _, data in sorted(sections, key=lambda one: one[0]))
                if self._takes_time:
                    self._under_way.append((node, other, payload))
                else:
                    self.up[other].peer_sections(node, payload)
        if effects.sync_round is not None:
            self.disks[node].sync(self.disks[node].written)
            self.up[node].sync_done(effects.sync_round)

    def run(self, ms: int) -> None:
        """Advances time. What nodes send arrives at once; with :meth:`sleep` it takes time."""
        for _ in range(ms // 5):
            self.clock.now_ms += 5
            for _ in range(4):
                for node in list(self.up):
                    self.turn(node)

    def sleep(self, ms: int) -> None:
        """Advances time, but runs a node only when something arrives for it, which takes a millisecond, or
        when it wanted to wake up."""
        self._takes_time = True
        for _ in range(ms):
            self.clock.now_ms += 1
            arriving, self._under_way = self._under_way, []
            for node, other, payload in arriving:
                if node in self.up and other in self.up:
                    self.up[other].peer_sections(node, payload)
            for node, engine in list(self.up.items()):
                if engine._inbox or self.wakes_ms[node] <= self.clock.now_ms:
                    self.turn(node)
        self._takes_time = False

    def write(self, count: int) -> None:
        """Registers this many sessions, each in an entry of its own."""
        for _ in range(count):
            self._registered += 1
            record = encode_register(Register(self._registered.to_bytes(16, "big"), 1, 60_000))
            leader = self.leader
            leader.routing.route(Origin(leader.node, NodePart.NONE, 0), GROUP, record)
            self.run(5)

    @property
    def leader(self) -> Engine:
        """The engine that leads the group."""
        return next(
            engine for engine in self.up.values() if GROUP in engine.groups and engine.groups[GROUP].leads
        )

    def sums(self) -> dict[NodeId, tuple[int, int]]:
        """The written applied index of each running replica, and the hash of its rows."""
        return {
            node: (
                self.disks[node].live.applied[GROUP][0],
                self.disks[node].live.state(GROUP, engine.groups[GROUP].epoch).sum,
            )
            for node, engine in self.up.items()
        }

    def have_met(self) -> bool:
        """Whether all three replicas have the same index and hash."""
        return len(self.up) == 3 and len(set(self.sums().values())) == 1
