"""Simulates the network between nodes. It can delay and block frames. It can also lose, duplicate and reorder
those messages whose protocol tolerates loss.

Each pair of nodes has one connection at a time, as with the real multiplexer. A node sends one frame for each
round, and frames arrive in order. The ``loose`` function returns True for messages between replicas. Only
these are lost, duplicated or reordered individually. Other messages are lost only when their connection
breaks. Frames on a blocked direction are held back, as with TCP retransmission. A connection that stays
blocked too long breaks, and each end notices that after its own random delay.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final, Generic, Protocol, TypeVar

from quorate.bench.verify.world.clock import Heap, Trace
from quorate.primitives.wire.ids import NodeId

S = TypeVar("S")
S_contra = TypeVar("S_contra", contravariant=True)

CONNECT_RETRY_MS: Final = (20, 250)
SILENCE_MS: Final = (300, 2500)
"""A blocked connection breaks after a delay that is picked from this range."""


class Endpoint(Protocol[S_contra]):
    """The interface through which the network talks to one process of a node."""

    @property
    def node(self) -> NodeId:
        """The node's id."""

    @property
    def boot_id(self) -> bytes:
        """The id of this process. It changes with each restart of the node."""

    def peer_up(self, node: NodeId, boot_id: bytes) -> None:
        """Called when a connection to a peer is established."""

    def peer_down(self, node: NodeId) -> None:
        """Called when the connection to a peer is lost."""

    def receive(self, node: NodeId, sections: Sequence[S_contra]) -> None:
        """Receives a frame."""


@dataclass(slots=True)
class Weather:
    """The quality of the network. Chances are per thousand."""

    delay_ms: tuple[int, int] = (1, 3)
    drop: int = 0
    """The chance that a message between replicas is lost."""
    double: int = 0
    overtake: int = 0
    """The chance that a message between replicas is delayed, so that later ones overtake it."""
    reset: int = 0
    """The chance that sending a frame breaks the connection."""


class _Direction(Generic[S]):
    """One direction of a connection."""

    __slots__ = ("free_at_ms", "held")

    def __init__(self) -> None:
        self.free_at_ms = 0
        self.held: list[Sequence[S]] = []


class _Connection(Generic[S]):
    """A connection between two node processes. The end with the lower node id comes first."""

    __slots__ = ("broken", "ends", "lines", "up")

    def __init__(self, low: Endpoint[S], high: Endpoint[S]) -> None:
        self.ends: Final = (low, high)
        self.lines: Final[dict[NodeId, _Direction[S]]] = {low.node: _Direction(), high.node: _Direction()}
        """The two directions of the connection, by sending node."""
        self.up: set[NodeId] = set()
        """Ends that consider the connection established."""
        self.broken = False

    def peer(self, node: NodeId) -> Endpoint[S]:
        return self.ends[1] if self.ends[0].node == node else self.ends[0]


class Network(Generic[S]):
    """All connections between nodes."""

    def __init__(
        self, heap: Heap, random: Random, trace: Trace, *, loose: Callable[[S], bool], weather: Weather
    ) -> None:
        self._heap = heap
        self._random = random
        self._trace = trace
        self._may_be_lost = loose
        self.weather = weather
        self._endpoints: dict[NodeId, Endpoint[S]] = {}
        self._connections: dict[tuple[NodeId, NodeId], _Connection[S]] = {}
        self._blocked: dict[tuple[NodeId, NodeId], int] = {}
        """How many blocks are active on each direction, by (sender, receiver)."""

    def attach(self, endpoint: Endpoint[S]) -> None:
        """Connects a node that has started."""
        self._endpoints[endpoint.node] = endpoint
        for other in sorted(self._endpoints):
            if other != endpoint.node:
                self._connect_soon(endpoint.node, other)

    def detach(self, node: NodeId) -> None:
        """Disconnects a node whose process has ended. Its peers notice sooner or later."""
        endpoint = self._endpoints.pop(node)
        for connection in [c for c in self._connections.values() if endpoint in c.ends]:
            connection.up.discard(node)
            self._break(connection, "its end died", far=(1, 1500))

    def send(self, sender: Endpoint[S], to: NodeId, sections: Sequence[S]) -> bool:
        """Sends a frame. Returns False if there is no connection."""
        connection = self._connections.get(_ordered_pair(sender.node, to))
        if connection is None or connection.broken or sender.node not in connection.up:
            return False
        weather, random = self.weather, self._random
        if weather.reset and random.randrange(1000) < weather.reset:
            self._break(connection, "reset")
            return True
        on_time, late = self._apply_weather(sections)
        line = connection.lines[sender.node]
        if on_time:
            at_ms = max(self._heap.now_ms + random.randint(*weather.delay_ms), line.free_at_ms)
            line.free_at_ms = at_ms
            self._heap.at(at_ms, lambda: self._arrive(connection, sender.node, on_time))
        for section in late:
            delay = random.randint(weather.delay_ms[0], 4 * weather.delay_ms[1] + 20)
            self._heap.after(delay, partial(self._arrive, connection, sender.node, (section,)))
        return True

    def block(self, pairs: Iterable[tuple[NodeId, NodeId]]) -> None:
        """Blocks traffic from the first to the second node of each pair. A pair may be blocked several
        times."""
        for pair in pairs:
            self._blocked[pair] = self._blocked.get(pair, 0) + 1
            connection = self._connections.get(_ordered_pair(*pair))
            if connection is not None and not connection.broken:
                self._heap.after(
                    self._random.randint(*SILENCE_MS), partial(self._break_if_blocked, connection, pair)
                )

    def clog(self, pairs: Iterable[tuple[NodeId, NodeId]]) -> None:
        """Like :meth:`block`, but no connection breaks, so that all frames arrive in the end."""
        for pair in pairs:
            self._blocked[pair] = self._blocked.get(pair, 0) + 1

    def unblock(self, pairs: Iterable[tuple[NodeId, NodeId]]) -> None:
        """Undoes one :meth:`block` or :meth:`clog` of each pair. Held-back frames arrive."""
        for pair in pairs:
            remaining = self._blocked.get(pair, 0) - 1
            if remaining > 0:
                self._blocked[pair] = remaining
                continue
            self._blocked.pop(pair, None)
            connection = self._connections.get(_ordered_pair(*pair))
            if connection is None or connection.broken:
                continue
            held = connection.lines[pair[0]].held
            connection.lines[pair[0]].held = []
            for sections in held:
                self._arrive(connection, pair[0], sections)

    def heal(self) -> None:
        """Unblocks everything and restores the network's quality."""
        self.weather = Weather()
        for pair, count in sorted(self._blocked.items()):
            self.unblock([pair] * count)

    def is_connected(self, node: NodeId, other: NodeId) -> bool:
        """Whether the two nodes are connected."""
        connection = self._connections.get(_ordered_pair(node, other))
        return connection is not None and not connection.broken and len(connection.up) == 2

    def _apply_weather(self, sections: Sequence[S]) -> tuple[list[S], list[S]]:
        """Splits a frame's sections into two lists: those that arrive in order, and those that arrive late. A
        dropped section is in neither list. A duplicated section is in both."""
        weather, random = self.weather, self._random
        if not (weather.drop or weather.double or weather.overtake):
            return list(sections), []
        on_time: list[S] = []
        late: list[S] = []
        for section in sections:
            if not self._may_be_lost(section):
                on_time.append(section)
            elif random.randrange(1000) < weather.drop:
                continue
            elif random.randrange(1000) < weather.double:
                on_time.append(section)
                late.append(section)
            elif random.randrange(1000) < weather.overtake:
                late.append(section)
            else:
                on_time.append(section)
        return on_time, late

    def _arrive(self, connection: _Connection[S], sender: NodeId, sections: Sequence[S]) -> None:
        receiver = connection.peer(sender)
        if connection.broken or receiver.node not in connection.up:
            return
        if (sender, receiver.node) in self._blocked:
            connection.lines[sender].held.append(sections)
            return
        receiver.receive(sender, sections)

    def _break_if_blocked(self, connection: _Connection[S], pair: tuple[NodeId, NodeId]) -> None:
        if pair in self._blocked and not connection.broken:
            self._break(connection, "silent for too long")

    def _break(self, connection: _Connection[S], reason: str, far: tuple[int, int] = (0, 60)) -> None:
        if connection.broken:
            return
        connection.broken = True
        low, high = (end.node for end in connection.ends)
        self._trace("net", f"{low}-{high} breaks: {reason}")
        last_ms = 0
        for end in connection.ends:
            if end.node in connection.up:
                delay = self._random.randint(*far)
                last_ms = max(last_ms, delay)
                self._heap.after(delay, partial(self._notify_down, connection, end))
        self._heap.after(last_ms + self._random.randint(*CONNECT_RETRY_MS), lambda: self._replace(connection))

    def _notify_down(self, connection: _Connection[S], end: Endpoint[S]) -> None:
        if end.node in connection.up and self._endpoints.get(end.node) is end:
            connection.up.discard(end.node)
            end.peer_down(connection.peer(end.node).node)

    def _replace(self, connection: _Connection[S]) -> None:
        low, high = (end.node for end in connection.ends)
        del self._connections[low, high]
        self._connect(low, high)

    def _connect_soon(self, node: NodeId, other: NodeId) -> None:
        self._heap.after(
            self._random.randint(*CONNECT_RETRY_MS), lambda: self._connect(*_ordered_pair(node, other))
        )

    def _connect(self, low: NodeId, high: NodeId) -> None:
        if (low, high) in self._connections:
            return
        ends = self._endpoints.get(low), self._endpoints.get(high)
        if ends[0] is None or ends[1] is None:
            return
        if (low, high) in self._blocked or (high, low) in self._blocked:
            self._connect_soon(low, high)
            return
        connection = _Connection(ends[0], ends[1])
        self._connections[low, high] = connection
        delays = [self._random.randint(0, 4) for _ in connection.ends]
        for end, delay in zip(connection.ends, delays, strict=True):
            self._heap.after(delay, partial(self._notify_up, connection, end))
        for line in connection.lines.values():
            line.free_at_ms = self._heap.now_ms + max(delays)

    def _notify_up(self, connection: _Connection[S], end: Endpoint[S]) -> None:
        if connection.broken or self._endpoints.get(end.node) is not end:
            return
        connection.up.add(end.node)
        peer = connection.peer(end.node)
        end.peer_up(peer.node, peer.boot_id)


def _ordered_pair(node: NodeId, other: NodeId) -> tuple[NodeId, NodeId]:
    return (node, other) if node < other else (other, node)
