"""The parts of simulated nodes that outlive their processes: disks, clocks and the network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Final, Generic, Protocol, TypeVar

from quorate.bench.verify.world.clock import Clock, Heap, Seed, Trace
from quorate.bench.verify.world.disk import Disk, SimSyncer
from quorate.bench.verify.world.network import Endpoint, Network, Weather
from quorate.bench.verify.world.target import QUICK_SYNC_MS, Details, Pairs
from quorate.primitives.wire.ids import NodeId

S = TypeVar("S")
"""The sections that the network carries."""
S_contra = TypeVar("S_contra", contravariant=True)


class Process(Endpoint[S_contra], Protocol[S_contra]):
    """One boot of a node."""

    @property
    def syncer(self) -> SimSyncer:
        """The simulated sync thread."""

    def stop(self) -> None:
        """Ends the process."""

    def set_frozen(self, frozen: bool) -> None:
        """Freezes the process or resumes it."""


P = TypeVar("P", bound=Process[Any])


class Hosts(Generic[S, P]):
    """Most of :class:`~quorate.bench.verify.world.target.Target`. Subclasses start the processes."""

    def __init__(
        self, heap: Heap, trace: Trace, seed: Seed, count: int, *, start_ms: int, loose: Callable[[S], bool]
    ) -> None:
        """The clock of node ``n`` begins at ``n * start_ms``."""
        self.heap: Final = heap
        self.trace: Final = trace
        self.seed: Final = seed
        self.nodes: Final = [NodeId(number) for number in range(1, count + 1)]
        self.disks: Final = {node: Disk() for node in self.nodes}
        self.clocks: Final = {node: Clock(heap, start_ms=node * start_ms) for node in self.nodes}
        self.sync_ms: Final = dict.fromkeys(self.nodes, QUICK_SYNC_MS)
        self.up: Final[dict[NodeId, P]] = {}
        """Running processes."""
        self.network: Final[Network[S]] = Network(
            heap, seed.stream("network"), trace, loose=loose, weather=Weather()
        )
        self.boots = 0
        self.jumped_ms: Final = dict.fromkeys(self.nodes, 0)
        """By how much faults have set each node's clock forward."""
        self.events: Final[Counter[str]] = Counter()
        """How often notable things have happened, for the summary of many runs."""
        self._frozen: set[NodeId] = set()
        self._losses = seed.stream("losses")

    def add(self, node: NodeId, *, start_ms: int) -> None:
        """Adds a host with an empty disk."""
        self.nodes.append(node)
        self.disks[node] = Disk()
        self.clocks[node] = Clock(self.heap, start_ms=start_ms)
        self.sync_ms[node] = QUICK_SYNC_MS
        self.jumped_ms[node] = 0

    def say(self, what: str) -> None:
        self.trace("fault", what)

    def is_up(self, node: NodeId) -> bool:
        return node in self.up

    def is_frozen(self, node: NodeId) -> bool:
        return node in self._frozen

    def crash(self, node: NodeId) -> None:
        self.up.pop(node).stop()
        self.network.detach(node)
        kept, count = self.disks[node].crash(self._losses)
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

    def set_sync_stalled(self, node: NodeId, stalled: bool) -> None:
        self.disks[node].set_stalled(stalled)

    def set_refusing(self, node: NodeId, refusing: bool) -> None:
        self.disks[node].refusing = refusing

    def set_damaged(self, node: NodeId, damaged: bool) -> None:
        self.disks[node].damaged = damaged

    def fail_next_sync(self, node: NodeId) -> None:
        self.disks[node].sync_fails = True

    def set_clock_rate(self, node: NodeId, rate_ppm: int) -> None:
        self.clocks[node].set_rate(rate_ppm)

    def jump_clock(self, node: NodeId, jump_ms: int) -> None:
        self.clocks[node].jump(jump_ms)
        self.jumped_ms[node] += jump_ms

    def set_frozen(self, node: NodeId, frozen: bool) -> None:
        """A node that was restarted while frozen runs again."""
        (self._frozen.add if frozen else self._frozen.discard)(node)
        if node in self.up:
            self.up[node].set_frozen(frozen)

    def arm(self, node: NodeId, point: str, hits: int) -> None:
        """Does nothing: subclasses may have failpoints."""

    def disarm(self, node: NodeId) -> None:
        """Does nothing, like :meth:`arm`."""

    def change(self, kind: str, pick: int) -> None:
        """Does nothing: nodes, groups and slots stay."""

    def disturb_client(self, details: Details) -> None:
        """Does nothing: there are no clients."""

    def burst(self, clients: int, length_ms: int) -> None:
        """Does nothing: there are no clients."""
