"""Tells the planner which nodes have no disk space for a group's replica, and records how many bytes each
node lacks.

Measuring all groups all the time would cost too much. So the planner places a replica on any node with some
room, and the node refuses the snapshot if that is too large (``shards/engine/copying/``). The planner then
knows the size, and chooses another node. If no node has room, the planner abandons the move if its only
purpose was to balance the nodes. If the group needs the new replica, that replica stays assigned to the full
node, and waits for room.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.balancing.nodes import NodeUsage
from quorate.shards.engine.balancing.steps import Observations

_INCOMING_MAX: Final = 7
"""The maximum number of incoming replicas that count against a node's free disk space. The cap is needed for
the preview of a plan, which places all replicas at once and would otherwise find every disk too full."""


class DiskShortfall(NamedTuple):
    """A node that would get replicas if its disk had room."""

    node: NodeId
    size: int
    """The additional free bytes that the node needs for the largest replica that it would get."""
    is_needed: bool
    """Whether a group needs any of the replicas that the node would get. If false, those replicas would only
    improve the balance between nodes or zones."""


def find_nodes_low_on_disk(observations: Observations) -> list[NodeId]:
    """Returns the nodes whose disks may be too full for a replica of some group. Usually there are none."""
    largest = max(observations.sizes.values(), default=0)
    return [
        node
        for node, report in observations.rooms.items()
        if report.room.missing_bytes_for_replica(largest, _INCOMING_MAX)
    ]


class Disks:
    """Checks the nodes' free disk space during one planning pass, and records which nodes lack space."""

    def __init__(self, observations: Observations, usages: Mapping[NodeId, NodeUsage]) -> None:
        self._rooms: Final = observations.rooms
        self._sizes: Final = observations.sizes
        self._low_on_disk: Final = [
            usages[node] for node in find_nodes_low_on_disk(observations) if node in usages
        ]
        self._shortfalls: Final[dict[NodeId, DiskShortfall]] = {}

    def _compute_missing_bytes(self, node: NodeId, group: GroupId, incoming: int = 0) -> int:
        return self._rooms[node].room.missing_bytes_for_replica(
            self._sizes.get(group, 0), min(incoming, _INCOMING_MAX)
        )

    def find_nodes_without_room(self, group: GroupId) -> list[NodeId]:
        """Returns the nodes that have no disk space for a replica of the group, on top of the replicas that
        they are already receiving."""
        return [
            usage.id
            for usage in self._low_on_disk
            if self._compute_missing_bytes(usage.id, group, usage.incoming)
        ]

    def has_refused(self, node: NodeId, group: GroupId) -> bool:
        """Whether the group's snapshot is waiting for room on the node."""
        return node in self._rooms and group in self._rooms[node].refused

    def note(self, node: NodeId, group: GroupId, *, is_needed: bool) -> None:
        """Records that ``node`` would have received a replica of the group if it had enough disk space.
        Records nothing if the replica would fit once the node has finished receiving its other replicas."""
        if size := self._compute_missing_bytes(node, group):
            previous = self._shortfalls.get(node, DiskShortfall(node, 0, False))
            self._shortfalls[node] = DiskShortfall(
                node, max(previous.size, size), previous.is_needed or is_needed
            )

    def list_shortfalls(self) -> list[DiskShortfall]:
        """Returns the recorded shortfalls of disk space, sorted by node."""
        return sorted(self._shortfalls.values())
