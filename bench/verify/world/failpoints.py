"""Defines failpoints: named points in the simulated disk and network at which a node's process may die,
leaving work half done. The product's own code has no failpoints."""

from __future__ import annotations

from collections import Counter
from typing import Final

from quorate.primitives.wire.ids import NodeId

POINTS: Final = {
    "before_write": "a round's batch is about to be written",
    "after_write": "it is written, and neither synced nor anything that rests on it sent",
    "vote_written": "a term or vote is written, not synced",
    "entries_written": "entries of a log are written, not synced",
    "flush": "applied state is written, not synced",
    "log_cut": "a log was cut in the batch just written",
    "snapshot_staged": "part of a snapshot's state is written beside the state in use",
    "snapshot_installed": "a snapshot's state was put in place, not synced",
    "before_send": "a round is done, nothing of it sent",
    "half_sent": "the first peer's frame is sent, the others' not",
    "before_answers": "peers' frames are sent, clients' answers not",
    "before_sync": "all is sent, the sync not asked for",
    "synced": "a sync is done, and the engine not told",
}
"""For each failpoint name, the state in which the process dies."""


class Died(BaseException):
    """The process died at a failpoint."""


class Failpoints:
    """Tracks the armed failpoints of all nodes, and counts how often each failpoint has killed a process."""

    __slots__ = ("_armed", "kill_counts")

    def __init__(self) -> None:
        self._armed: dict[NodeId, tuple[str, int]] = {}
        self.kill_counts: Counter[str] = Counter()

    def arm(self, node: NodeId, point: str, hits: int) -> None:
        """Arranges for the node to die when it reaches ``point`` for the ``hits``-th time. Replaces any
        failpoint that was armed for this node before."""
        self._armed[node] = point, hits

    def disarm(self, node: NodeId) -> None:
        """Undoes :meth:`arm`."""
        self._armed.pop(node, None)

    def reach_point(self, node: NodeId, point: str) -> None:
        """Called when the node reaches ``point``. Raises Died if the node is due to die there."""
        armed = self._armed.get(node)
        if armed is None or armed[0] != point:
            return
        if armed[1] > 1:
            self._armed[node] = point, armed[1] - 1
            return
        del self._armed[node]
        self.kill_counts[point] += 1
        raise Died(point)
