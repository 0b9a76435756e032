"""Tracks a group's leader, as far as its replica on this node knows it."""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import U32, encode_answer
from quorate.raftgroup.ordering import Ordering
from quorate.raftgroup.types import Index, ReplicaId, Role, Term

TRANSFER_LAG_ENTRIES: Final = 256
"""The leadership is not transferred to a replica that lags by more than this many entries. Writes would have
to wait until that replica had caught up."""


class Leadership:
    """The leader of a group, and the nodes of its replicas."""

    __slots__ = ("_replica", "last_inherited", "nodes", "term")

    def __init__(self, replica: Ordering, nodes: dict[ReplicaId, NodeId]) -> None:
        self._replica: Final = replica
        self.nodes = nodes
        """Maps each replica to its node, according to the placement in group 0."""
        self.term = Term(0)
        """The term in which the replica here leads; 0 while it does not. It is updated once a round, so it
        may lag behind the replica's role."""
        self.last_inherited = Index(0)
        """The last entry that previous leaders logged."""

    @property
    def leads(self) -> bool:
        """Whether the replica here believes that it leads."""
        return self._replica.role == Role.LEADER

    @property
    def node(self) -> NodeId | None:
        """The leader's node, if it is known."""
        return self.nodes.get(self._replica.leader)

    @property
    def sequencer_node(self) -> NodeId | None:
        """The node of the group's sequencer. It is known only if the local replica leads and the group's
        protocol has a sequencer."""
        return self.nodes.get(self._replica.sequencer)

    def has_inherited(self, applied: Index) -> bool:
        """Whether the local replica leads, and has applied all entries that previous leaders logged.
        ``applied`` is its applied index."""
        return self.term == self._replica.term and applied > self.last_inherited

    def refusal(self) -> bytes:
        """Encodes the ``NOT_LEADER`` error for a request that this replica cannot serve. The error names the
        leader's node if another node is known to lead."""
        node = self.node
        return encode_answer(Code.NOT_LEADER, 0, b"" if node is None or self.leads else U32.pack(node))

    def transfer(self, node: NodeId) -> bool:
        """Begins to transfer the leadership to the voter on ``node``. Returns False if the local replica does
        not lead, or if that voter lacks too many entries."""
        replica = self._replica
        for member, replica_node in self.nodes.items():
            if replica_node == node and self.term and replica.is_up_to_date(member, TRANSFER_LAG_ENTRIES):
                replica.transfer(member)
                return replica.is_handing_over
        return False

    def greet(self, node: NodeId) -> None:
        """If the local replica leads, sends a heartbeat to the replica on ``node`` at once."""
        for replica, replica_node in self.nodes.items():
            if replica_node == node:
                self._replica.send_heartbeat_to(replica)

    def is_caught_up(self, node: NodeId) -> bool:
        """Whether the replica on ``node`` follows the local leader, and is nearly up to date. Also True if
        the group has no replica there."""
        for replica, replica_node in self.nodes.items():
            if replica_node == node:
                return self._replica.is_up_to_date(replica, TRANSFER_LAG_ENTRIES)
        return True
