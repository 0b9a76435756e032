"""A leader's view of one member of its group, with the flow control for it."""

from __future__ import annotations

from typing import Final

from quorate.raftgroup.types import Index, ReplicaId


class ProgressState:
    """How a leader sends entries to a member."""

    PROBE: Final = 0
    """It is not known where the member's log matches ours: one message at a time."""
    REPLICATE: Final = 1
    """Entries are sent before earlier ones are acknowledged, as far as the window allows."""
    SNAPSHOT: Final = 2
    """The member needs entries that were cut from the log: none are sent until it has a snapshot."""


class Progress:
    """A member, as its leader sees it.

    ``match`` is the last index known to be in the member's log, durable and equal to ours; ``next`` is the
    first index to send. The window has (last index, bytes) of each unacknowledged message.
    """

    __slots__ = (
        "active",
        "check_window",
        "context",
        "heartbeat_match",
        "id",
        "match",
        "next",
        "offered_at",
        "pending",
        "probe_bytes",
        "quiesced_at",
        "state",
        "waiting",
        "wants_commit",
        "window",
        "window_bytes",
    )

    def __init__(self, replica: ReplicaId, next_index: Index, active: bool) -> None:
        self.id: Final = replica
        self.state: int = ProgressState.PROBE
        self.match = Index(0)
        self.next = next_index
        self.active = active
        """Whether the member was heard since the leader's last quorum check."""
        self.context = 0
        """The newest ReadIndex round that the member has confirmed."""
        self.waiting = False
        """Whether a probe is on its way."""
        self.probe_bytes = 0
        """The size of its entries."""
        self.check_window = False
        """Whether no entry was acknowledged between two heartbeats, though some are on their way, or none is
        left to find the place where the logs match. The member's next reply then leads to a question."""
        self.wants_commit = False
        """Whether the leader sends the member the commit index as soon as it acknowledges another entry."""
        self.pending = Index(0)
        """The last entry covered by the snapshot that is being sent; 0 if none is."""
        self.heartbeat_match = Index(0)
        """``match`` at the last heartbeat."""
        self.quiesced_at = Index(0)
        """The last entry of the log with which the member has said that it is quiesced; 0: it has not."""
        self.offered_at = Index(0)
        """The last entry of the log with which the member was last asked to quiesce."""
        self.window: list[tuple[int, int]] = []
        self.window_bytes = 0

    def probe(self, next_index: Index) -> None:
        """Forgets unacknowledged messages, and searches from ``next_index`` for the place where the logs
        match."""
        self.state = ProgressState.PROBE
        self.next = next_index
        self.pending = Index(0)
        self.waiting = self.check_window = False
        self.window.clear()
        self.window_bytes = 0

    def replicate(self) -> None:
        """Switches to sending entries ahead, since the logs are known to match up to ``match``."""
        self.state = ProgressState.REPLICATE
        self.next = Index(self.match + 1)
        self.pending = Index(0)
        self.waiting = self.check_window = False

    def need_snapshot(self) -> None:
        """Waits for a snapshot, since the member's log matches ours nowhere that is still in the log."""
        self.state = ProgressState.SNAPSHOT
        self.waiting = self.check_window = False
        self.window.clear()
        self.window_bytes = 0

    def sent(self, last: int, size: int) -> None:
        """Counts a message with entries up to ``last``, of ``size`` bytes."""
        self.window.append((last, size))
        self.window_bytes += size

    def arrived(self, index: int) -> None:
        """Forgets messages whose entries are acknowledged, up to ``index``."""
        window = self.window
        for at, (last, size) in enumerate(window):
            if last > index:
                del window[:at]
                return
            self.window_bytes -= size
        window.clear()
