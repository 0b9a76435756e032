"""A cluster as faults act on it, and the entries of a plan."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from quorate.bench.verify.world.network import Weather
from quorate.primitives.wire.ids import NodeId

QUICK_SYNC_MS: Final = (1, 3)

CLOCK_DRIFT_PPM_MAX: Final = 5_000
"""The largest drift of a clock: far above that of real clocks, and within the safety margin of leases."""

Details = Mapping[str, Any]
"""The parameters of a fault: plain values that a seed file can hold."""
Pairs = Sequence[tuple[NodeId, NodeId]]


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault of a plan."""

    at_ms: int
    kind: str
    last_ms: int
    """Its duration. Some kinds take effect at once and ignore it."""
    details: Details

    def __str__(self) -> str:
        what = " ".join(f"{key}={_plain(value)}" for key, value in self.details.items())
        return f"{self.at_ms:>7} {self.kind} for {self.last_ms} ms {what}".rstrip()


def _plain(value: Any) -> str:
    if isinstance(value, list | tuple):
        inner = [">".join(map(str, one)) if isinstance(one, list | tuple) else str(one) for one in value]
        return ",".join(inner)
    return str(value)


class Target(Protocol):
    """A cluster that faults can act on."""

    @property
    def nodes(self) -> Sequence[NodeId]:
        """Every node, up or down."""

    def say(self, what: str) -> None:
        """Adds a line about a fault to the trace."""

    def is_up(self, node: NodeId) -> bool:
        """Whether the node's process runs."""

    def is_frozen(self, node: NodeId) -> bool:
        """Whether the node's process is frozen."""

    def crash(self, node: NodeId) -> None:
        """Kills the process. Unsynced writes may be lost."""

    def restart(self, node: NodeId) -> None:
        """Starts the node from its disk. If the disk is damaged, the node refuses to serve and stays down."""

    def block(self, pairs: Pairs) -> None:
        """Blocks these directions. Connections that stay blocked break after a while."""

    def clog(self, pairs: Pairs) -> None:
        """Holds everything back in these directions. No connection breaks."""

    def unblock(self, pairs: Pairs) -> None:
        """Undoes one :meth:`block` or :meth:`clog`; held-back data arrives."""

    def set_weather(self, weather: Weather) -> None:
        """Sets the quality of the network."""

    def set_sync_delay(self, node: NodeId, delay_ms: tuple[int, int]) -> None:
        """Sets how long syncs of the node take, also after restarts."""

    def set_sync_stalled(self, node: NodeId, stalled: bool) -> None:
        """Stalls the node's syncs, or lets them complete."""

    def set_refusing(self, node: NodeId, refusing: bool) -> None:
        """Makes the store refuse writes, or accept them again."""

    def set_damaged(self, node: NodeId, damaged: bool) -> None:
        """Damages the disk, so that its checksums fail, or repairs it."""

    def fail_next_sync(self, node: NodeId) -> None:
        """Makes the next sync fail. The node must stop then."""

    def set_clock_rate(self, node: NodeId, rate_ppm: int) -> None:
        """Sets the rate of the node's clock."""

    def jump_clock(self, node: NodeId, jump_ms: int) -> None:
        """Sets the node's clock forward."""

    def set_frozen(self, node: NodeId, frozen: bool) -> None:
        """Freezes the node's process, as SIGSTOP or a sleeping host does, or resumes it. Its clock runs
        on."""

    def arm(self, node: NodeId, point: str, hits: int) -> None:
        """Kills the process when it passes the failpoint for the ``hits``-th time from now on."""

    def disarm(self, node: NodeId) -> None:
        """Undoes :meth:`arm`."""

    def transfer(self, pick: int, to: NodeId) -> NodeId | None:
        """Asks a leader, chosen by ``pick``, to transfer its leadership. Returns its node; None: there is no
        leader."""

    def change(self, kind: str, pick: int) -> None:
        """Begins a lasting change of nodes, groups or slots; see
        :mod:`quorate.bench.verify.world.operator`."""

    def disturb_client(self, details: Details) -> None:
        """Pauses a client, breaks its connections, or kills it."""

    def burst(self, clients: int, length_ms: int) -> None:
        """Adds clients that call without pause for a while, and then leave."""
