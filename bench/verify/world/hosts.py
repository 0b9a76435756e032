"""Nodes whose processes run on the event heap, and the network between them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Final, Generic, Protocol, TypeVar

from quorate.bench.verify.world.clock import Clock, Heap, Seed, Trace
from quorate.bench.verify.world.disk import Disk, SimSyncer
from quorate.bench.verify.world.network import Endpoint, Network, Weather
from quorate.bench.verify.world.target import QUICK_SYNC_MS, Pairs, Target
from quorate.primitives.wire.ids import NodeId

S = TypeVar("S")
"""The type of the messages (frame sections) that the network carries."""
S_contra = TypeVar("S_contra", contravariant=True)


class Process(Endpoint[S_contra], Protocol[S_contra]):
    """One process of a node, from its start until it ends."""

    @property
    def syncer(self) -> SimSyncer:
        """The simulated sync thread."""

    def stop(self) -> None:
        """Ends the process."""

    def set_frozen(self, frozen: bool) -> None:
        """Freezes the process or resumes it."""


P = TypeVar("P", bound=Process[Any])


class Hosts(Target, Generic[S, P]):
    """The simulated hosts of a cluster and the network between them. Subclasses start the processes."""

    def __init__(
        self, heap: Heap, trace: Trace, seed: Seed, count: int, *, start_ms: int, loose: Callable[[S], bool]
    ) -> None:
        super().__init__(heap, trace, seed, count, start_ms=start_ms)
        self.up: dict[NodeId, P] = {}
        self.network: Final[Network[S]] = Network(
            heap, seed.stream("network"), trace, loose=loose, weather=Weather()
        )
        self.events: Final[Counter[str]] = Counter()
        """Counts notable events by name, for the summary that is printed after many runs."""
        self.on_started: Callable[[NodeId], None] = lambda node: None
        self.on_stopped: Callable[[NodeId], None] = lambda node: None

    def add(self, node: NodeId, *, start_ms: int) -> None:
        """Adds a host with an empty disk."""
        self.nodes.append(node)
        self.disks[node] = Disk()
        self.clocks[node] = Clock(self.heap, start_ms=start_ms)
        self.sync_ms[node] = QUICK_SYNC_MS
        self.jumped_ms[node] = 0

    def crash(self, node: NodeId) -> None:
        self.up.pop(node).stop()
        self.network.detach(node)
        kept, count = self.disks[node].crash(self._crash_random)
        self.trace(f"n{node}", f"crashes, {kept} of {count} unsynced batches survive")

    def block(self, pairs: Pairs) -> None:
        self.network.block(pairs)

    def clog(self, pairs: Pairs) -> None:
        self.network.clog(pairs)

    def unblock(self, pairs: Pairs) -> None:
        self.network.unblock(pairs)

    def set_weather(self, weather: Weather) -> None:
        self.network.weather = weather

    def set_sync_delay(self, node: NodeId, delay_ms: tuple[int, int]) -> None:
        self.sync_ms[node] = delay_ms
        if node in self.up:
            self.up[node].syncer.delay_ms = delay_ms

    def set_frozen(self, node: NodeId, frozen: bool) -> None:
        """Freezes or resumes a node's process. A node that is restarted while frozen runs again."""
        (self.frozen.add if frozen else self.frozen.discard)(node)
        if node in self.up:
            self.up[node].set_frozen(frozen)
