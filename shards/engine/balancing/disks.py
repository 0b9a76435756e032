"""Tells the planner which nodes have no disk space for a group's replica, and records how many bytes each
node lacks.

Measuring all groups all the time would cost too much. So the planner places a replica on any node with some
room, and the node refuses the snapshot if that is too large (``shards/engine/copying/``). The planner then
knows the size, and chooses another node. If there is none, it drops a move that only evens out the nodes. A
replica that the group needs stays where it is, and waits for room.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.engine.balancing.nodes import NodeUse
from quorate.shards.engine.balancing.steps import Observations

_INCOMING_MAX: Final = 7
"""The maximum number of incoming replicas that count against a node's free disk space. The cap exists because
the preview of a plan places all replicas at once."""


class Lack(NamedTuple):
    """A node that would get replicas if its disk had room."""

    node: NodeId
    size: int
    """The additional free bytes that the node needs for the largest replica that it would get."""
    is_needed: bool
    """Whether a group depends on one of the replicas that the node would get. If false, those replicas would
    only balance the nodes or zones."""


def tight_nodes(seen: Observations) -> list[NodeId]:
    """Returns the nodes whose disks may be too full for a replica of some group. Usually there are none."""
    largest = max(seen.sizes.values(), default=0)
    return [node for node, one in seen.rooms.items() if one.room.lacks_for_replica(largest, _INCOMING_MAX)]


class Disks:
    """Checks the nodes' free disk space during one planning pass, and records which nodes lack space."""

    def __init__(self, seen: Observations, uses: Mapping[NodeId, NodeUse]) -> None:
        self._rooms: Final = seen.rooms
        self._sizes: Final = seen.sizes
        self._tight: Final = [uses[node] for node in tight_nodes(seen) if node in uses]
        self._lacks: Final[dict[NodeId, Lack]] = {}

    def _lacking(self, node: NodeId, group: GroupId, incoming: int = 0) -> int:
        return self._rooms[node].room.lacks_for_replica(
            self._sizes.get(group, 0), min(incoming, _INCOMING_MAX)
        )

    def cramped(self, group: GroupId) -> list[NodeId]:
        """Returns the nodes that have no disk space for a replica of the group, on top of the replicas that
        they are already receiving."""
        return [use.id for use in self._tight if self._lacking(use.id, group, use.incoming)]

    def has_refused(self, node: NodeId, group: GroupId) -> bool:
        """Whether the group's snapshot is waiting for room on the node."""
        return node in self._rooms and group in self._rooms[node].refused

    def note(self, node: NodeId, group: GroupId, *, is_needed: bool) -> None:
        """Records that ``node`` would have received a replica of the group if it had enough disk space.
        Records nothing if the replica would fit once the node has finished receiving its other replicas."""
        if size := self._lacking(node, group):
            known = self._lacks.get(node, Lack(node, 0, False))
            self._lacks[node] = Lack(node, max(known.size, size), known.is_needed or is_needed)

    def lacks(self) -> list[Lack]:
        """Returns the recorded shortfalls of disk space, sorted by node."""
        return sorted(self._lacks.values())
