"""Three engines whose rounds take as long as their work: each message costs both of its nodes time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from quorate.bench.verify.world.disk import Disk, SimStore
from quorate.primitives.wire.ids import NodeId
from quorate.router.shardmap import NodeInfo
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.messages.wire import RAFT_BYTES, SectionKind, split_sections
from quorate.shards.replica.system.placement import InitialCluster

NODES = (NodeId(1), NodeId(2), NodeId(3))
NETWORK_MS = 0.3
SYNC_MS = 1.0


class Clock:
    """The time of all nodes."""

    now_ms = 0.0

    def monotonic_ms(self) -> int:
        return int(self.now_ms)

    def monotonic_us(self) -> int:
        return int(self.now_ms * 1000)

    def unix_ms(self) -> int:
        return int(self.now_ms)


class Event(NamedTuple):
    """Something that arrives at a node."""

    at_ms: float
    number: int
    messages: int
    method: Callable[..., None]
    arguments: tuple[Any, ...]


class SlowNodes:
    """Nodes that handle one round at a time. Events wait until the round is over."""

    def __init__(self, groups: int, message_ms: float) -> None:
        """``message_ms``: what a message costs each of its nodes."""
        self.clock = Clock()
        self.up: dict[NodeId, Engine] = {}
        self.sent: Counter[int] = Counter()
        """How many messages of each kind were sent."""
        self._groups = groups
        self._message_ms = message_ms
        self._disks = {node: Disk() for node in NODES}
        self._inboxes: dict[NodeId, list[Event]] = {}
        self._free_ms = dict.fromkeys(NODES, 0.0)
        self._wakes_ms = dict.fromkeys(NODES, 0.0)
        self._boots = self._events = 0
        infos = [NodeInfo(node, f"n{node}", f"c{node}:1", f"p{node}:1", bytes([node]) * 16) for node in NODES]
        self._founding = InitialCluster(tuple(infos), groups, len(NODES))

    def start(self, *nodes: NodeId) -> None:
        """Starts nodes from their disks."""
        for node in nodes:
            self._boots += 1
            engine = Engine(
                node=node,
                boot_id=bytes([self._boots]) * 16,
                store=SimStore(self._disks[node]),
                clock=self.clock,
                random=Random(self._boots),
                settings=EngineSettings(),
            )
            engine.start()
            engine.form(self._founding)
            self._inboxes[node] = []
            self._free_ms[node] = self._wakes_ms[node] = self.clock.now_ms
            for other, there in self.up.items():
                engine.peer_up(other, there.boot_id)
                self._arrives(0, other, there.peer_up, node, engine.boot_id)
            self.up[node] = engine

    def crash(self, *nodes: NodeId) -> None:
        """Ends processes. What they had written is on their disks."""
        for node in nodes:
            del self.up[node]
            disk = self._disks[node]
            disk.sync(disk.written)
            disk.crash(Random(0))
            for other, there in self.up.items():
                self._arrives(0, other, there.peer_down, node)

    def pause(self, node: NodeId, ms: int) -> None:
        """Lets a node do nothing for some time. What arrives meanwhile waits."""
        self._free_ms[node] = self.clock.now_ms + ms

    def run(self, until: Callable[[], bool], seconds: int = 60) -> None:
        """Runs until something is true."""
        end_ms = self.clock.now_ms + 1000 * seconds
        while not until():
            assert self.clock.now_ms < end_ms, f"not within {seconds} s"
            self._turn()

    @property
    def are_at_rest(self) -> bool:
        """Whether every group has a leader, and rests."""
        return all(
            not engine.local_groups.awake and engine.ready and len(engine.groups) == self._groups + 1
            for engine in self.up.values()
        )

    def _arrives(
        self, after_ms: float, node: NodeId, method: Callable[..., None], *arguments: Any, messages: int = 0
    ) -> None:
        self._events += 1
        self._inboxes[node].append(
            Event(self.clock.now_ms + after_ms, self._events, messages, method, arguments)
        )
        self._inboxes[node].sort(key=_order)

    def _due_ms(self, node: NodeId) -> float:
        inbox = self._inboxes[node]
        wakes_ms = min(self._wakes_ms[node], inbox[0].at_ms) if inbox else self._wakes_ms[node]
        return max(wakes_ms, self._free_ms[node])

    def _turn(self) -> None:
        """Runs the next round of any node."""
        node = min(self.up, key=self._due_ms)
        self.clock.now_ms = max(self.clock.now_ms, self._due_ms(node))
        inbox, messages = self._inboxes[node], 0
        while inbox and inbox[0].at_ms <= self.clock.now_ms:
            event = inbox.pop(0)
            event.method(*event.arguments)
            messages += event.messages
        effects = self.up[node].round()
        payloads = {other: b"".join(data for _, data in parts) for other, parts in effects.peers.items()}
        kinds = {other: _kinds(payload) for other, payload in payloads.items()}
        for found in kinds.values():
            self.sent.update(found)
            messages += len(found)
        took_ms = messages * self._message_ms
        self._free_ms[node] = self.clock.now_ms + took_ms
        self._wakes_ms[node] = self._free_ms[node] + effects.wake_in_ms
        for other, payload in payloads.items():
            if other in self.up:
                there = self.up[other]
                count = len(kinds[other])
                self._arrives(took_ms + NETWORK_MS, other, there.peer_sections, node, payload, messages=count)
        if effects.sync_round is not None:
            self._disks[node].sync(self._disks[node].written)
            self._arrives(took_ms + SYNC_MS, node, self.up[node].sync_done, effects.sync_round)


def _order(event: Event) -> tuple[float, int]:
    return event.at_ms, event.number


def _kinds(payload: bytes) -> list[int]:
    """The kind of each consensus message."""
    found: list[int] = []
    for kind, data in split_sections(payload):
        if kind == SectionKind.RAFT:
            found.append(data[4])
        elif kind == SectionKind.HEARTBEATS:
            found += data[4::RAFT_BYTES]
    return found
