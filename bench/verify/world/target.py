"""The interface through which faults act on a cluster, and the class of a planned fault."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from quorate.bench.verify.world.clock import Clock, Heap, Seed, Trace
from quorate.bench.verify.world.disk import Disk
from quorate.bench.verify.world.failpoints import Failpoints
from quorate.bench.verify.world.network import Weather
from quorate.primitives.wire.ids import NodeId

QUICK_SYNC_MS: Final = (1, 3)

CLOCK_DRIFT_PPM_MAX: Final = 5_000
"""The largest drift of a simulated clock. It is far above the drift of real clocks, but within the safety
margin of leases."""

Details = Mapping[str, Any]
"""The parameters of a fault: plain values that a seed file can hold."""
Pairs = Sequence[tuple[NodeId, NodeId]]


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault of a plan."""

    at_ms: int
    kind: str
    last_ms: int
    """How long the fault lasts. Instantaneous faults ignore this field."""
    details: Details

    def __str__(self) -> str:
        details_text = " ".join(f"{key}={_format_value(value)}" for key, value in self.details.items())
        return f"{self.at_ms:>7} {self.kind} for {self.last_ms} ms {details_text}".rstrip()


def _format_value(value: Any) -> str:
    if isinstance(value, list | tuple):
        inner = [">".join(map(str, one)) if isinstance(one, list | tuple) else str(one) for one in value]
        return ",".join(inner)
    return str(value)


class Target:
    """Holds the disks and clocks of a cluster's nodes, and defines the operations that faults use.

    Subclasses add the processes and the network. Each simulator uses only the fault kinds for which its
    subclass implements the methods.
    """

    up: Mapping[NodeId, object]
    """Running processes."""

    def __init__(self, heap: Heap, trace: Trace, seed: Seed, count: int, *, start_ms: int) -> None:
        """The clock of node ``n`` begins at ``n * start_ms``."""
        self.heap: Final = heap
        self.trace: Final = trace
        self.seed: Final = seed
        self.nodes: Final = [NodeId(number) for number in range(1, count + 1)]
        """Every node, up or down."""
        self.disks: Final = {node: Disk() for node in self.nodes}
        self.clocks: Final = {node: Clock(heap, start_ms=node * start_ms) for node in self.nodes}
        self.sync_ms: Final = dict.fromkeys(self.nodes, QUICK_SYNC_MS)
        self.jumped_ms: Final = dict.fromkeys(self.nodes, 0)
        """By how much faults have set each node's clock forward."""
        self.frozen: Final[set[NodeId]] = set()
        self.failpoints: Final = Failpoints()
        self.boots = 0
        self.disturb_client: Callable[[Details], None] = lambda details: None
        """A callback that pauses a client, breaks its connections, or kills it. The simulator that runs the
        clients sets this callback."""
        self.burst: Callable[[int, int], None] = lambda clients, length_ms: None
        """A callback that adds clients which call continuously for a while. The simulator that runs the
        clients sets this callback."""
        self._crash_random: Final = seed.stream("losses")

    def trace_fault(self, message: str) -> None:
        """Adds a line about a fault to the trace."""
        self.trace("fault", message)

    def is_up(self, node: NodeId) -> bool:
        """Whether the node's process runs."""
        return node in self.up

    def ensure_up(self, node: NodeId) -> None:
        """Starts the node unless it runs."""
        if node not in self.up:
            self.restart(node)

    def set_damaged(self, node: NodeId, damaged: bool) -> None:
        """Damages the disk, so that its checksums fail, or repairs it."""
        self.disks[node].damaged = damaged

    def crash(self, node: NodeId) -> None:
        """Kills the process. Unsynced writes may be lost."""
        raise NotImplementedError

    def restart(self, node: NodeId) -> None:
        """Starts the node from its disk. If the disk is damaged, the node refuses to serve and stays down."""
        raise NotImplementedError

    def block(self, pairs: Pairs) -> None:
        """Blocks traffic from the first to the second node of each pair. Connections that stay blocked break
        after a while."""
        raise NotImplementedError

    def clog(self, pairs: Pairs) -> None:
        """Holds back traffic from the first to the second node of each pair, without breaking any
        connection."""
        raise NotImplementedError

    def unblock(self, pairs: Pairs) -> None:
        """Undoes one :meth:`block` or :meth:`clog`; held-back data arrives."""
        raise NotImplementedError

    def set_weather(self, weather: Weather) -> None:
        """Sets the quality of the network."""
        raise NotImplementedError

    def set_sync_delay(self, node: NodeId, delay_ms: tuple[int, int]) -> None:
        """Sets how long the node's syncs take. The setting persists across restarts."""
        raise NotImplementedError

    def set_frozen(self, node: NodeId, frozen: bool) -> None:
        """Freezes the node's process, as SIGSTOP or a sleeping host does, or resumes it. Its clock keeps
        running."""
        raise NotImplementedError

    def transfer(self, pick: int, to: NodeId) -> NodeId | None:
        """Asks a leader, chosen by ``pick``, to transfer its leadership. Returns that leader's node, or None
        if there is no leader."""
        raise NotImplementedError

    def change(self, kind: str, pick: int) -> None:
        """Begins a permanent change of nodes, groups or slots. Does nothing unless the cluster has a
        :mod:`quorate.bench.verify.world.operator`."""
