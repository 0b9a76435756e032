"""The effects of an engine's round, which the driver carries out."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from quorate.primitives.wire.ids import NodeId


class Priority:
    """Priorities of messages between nodes, most urgent first."""

    CONTROL: Final = 0
    """Heartbeats, votes, keepalives and their replies. They overtake everything that waits."""
    LOG: Final = 1
    """Appends, forwarded requests and their answers."""
    BULK: Final = 2
    """Snapshots. They come last in a round. On a full link they take turns with ``LOG``."""


class TracedCall(NamedTuple):
    """The timings of one served request, from which the node exports spans for distributed tracing. Times are
    in µs by the engine's clock. A request may be a batch of several calls, each with its own trace
    context."""

    contexts: Sequence[bytes]
    operation: str
    """The operation's name, as the log of slow calls shows it: for example ``map put``."""
    group: int
    together: int
    """How many records shared the request's log entry; 1 for a query."""
    arrived_us: int
    steps: Sequence[tuple[str, int]]
    """The phases of serving the request, such as ``commit``, in order, as (name, end time in µs)."""


class Effects:
    """The I/O that the driver must carry out after an engine round, in the order of the fields."""

    __slots__ = (
        "alarms",
        "bad_peers",
        "clients",
        "close",
        "goes_on",
        "news",
        "notes",
        "peers",
        "slow",
        "sync_round",
        "traced",
        "wake_in_ms",
    )

    def __init__(
        self,
        *,
        peers: dict[NodeId, list[tuple[int, bytes]]] | None = None,
        clients: dict[int, list[bytes]] | None = None,
        close: list[int] | None = None,
        bad_peers: list[tuple[NodeId, str]] | None = None,
        sync_round: int | None = None,
        wake_in_ms: int = 1000,
        goes_on: bool = False,
    ) -> None:
        self.peers: dict[NodeId, list[tuple[int, bytes]]] = {} if peers is None else peers
        """Encoded sections for each peer, with their :class:`Priority`. The driver packs them into frames."""
        self.clients: dict[int, list[bytes]] = {} if clients is None else clients
        """Whole frames for each client connection."""
        self.close: list[int] = [] if close is None else close
        """Client connections to close once their frames are sent."""
        self.bad_peers: list[tuple[NodeId, str]] = [] if bad_peers is None else bad_peers
        """Peers that violated the protocol, and how. Their connections must be closed."""
        self.notes: list[str] = []
        """Rare warnings for the log, a line each."""
        self.news: Sequence[str] = ()
        """Routine events for the node's log, a line each."""
        self.alarms: list[str] = []
        """Errors for the node's log that an operator must look at, a line each."""
        self.slow: Sequence[dict[str, Any]] = ()
        """The log lines about slow calls, each a dict with the operation and the duration of each phase."""
        self.traced: Sequence[TracedCall] = ()
        """The traced calls that were served, for the driver to export as spans."""
        self.sync_round = sync_round
        """The round number up to which the driver must make the store's writes durable; None if no sync is
        needed."""
        self.wake_in_ms = wake_in_ms
        """The longest time until the next round."""
        self.goes_on = goes_on
        """Whether the engine will continue with lengthy work right after these effects. If so, the driver
        should first let the disk sync begin."""
