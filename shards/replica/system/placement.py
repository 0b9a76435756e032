"""Derives from group 0's state which replicas belong on this node, and where the other replicas of their
groups are."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import Final, NamedTuple

from quorate.primitives.host.applier import Applier
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.registry import machines
from quorate.primitives.replicated.machine import Machine
from quorate.primitives.wire.ids import SLOTS, SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import HardState, Index, Membership, ReplicaId
from quorate.router.ring import rebalance
from quorate.router.shardmap import NodeInfo
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica
from quorate.shards.replica.system.known_cluster import KnownCluster
from quorate.shards.replica.system.machine import SystemMachine
from quorate.shards.replica.system.orderings import RAFT, ordering_of
from quorate.shards.replica.system.records import state_query
from quorate.shards.replica.system.state import ClusterState

LEVEL_UNKNOWN: Final = 0
"""A placeholder for the feature level until all initial members have connected to this node."""
_FIRST_EPOCH: Final = 1


class InitialCluster(NamedTuple):
    """The configuration on which a new cluster's initial members have agreed. Node ids are 1, 2, … in the
    order of names."""

    nodes: tuple[NodeInfo, ...]
    groups: int
    """Data groups, besides group 0."""
    replicas: int
    """Replicas of each data group. Group 0 has one on every initial member."""
    together: bool = False
    """Whether one node should lead all groups. Otherwise each node leads an equal share of the groups."""
    level: int = LEVEL_MIN
    """The highest feature level that all nodes support, or ``LEVEL_UNKNOWN``."""
    ordering: str = RAFT
    grows: bool = False
    """Whether the number of groups doubles as nodes join. If so, the initial members may differ in
    ``groups``, and the cluster starts with the value of its first leader."""


class MissingReplica(NamedTuple):
    """A replica that belongs on this node and does not exist yet."""

    stored: StoredReplica
    """The state from which the new replica starts."""
    slots: list[int]
    """The slots that the replica's group got at bootstrap."""
    leads_first: bool
    """Whether the replica should become the group's first leader."""


def machines_of(group: GroupId) -> Mapping[int, Machine]:
    """Returns the state machines that a replica of ``group`` runs, by the number of the primitive type. Only
    group 0 also has the :class:`SystemMachine`, which stores the cluster's state."""
    by_type = dict(machines())
    if group == SYSTEM_GROUP:
        by_type[SystemMachine.TYPE] = SystemMachine()
    return by_type


class Placement:
    """Determines from the cluster's state which replicas belong on this node, and on which nodes the other
    replicas are."""

    __slots__ = (
        "_cluster",
        "_machine",
        "_machines",
        "_revision",
        "_slots",
        "_system_nodes",
        "changed_groups",
        "node",
    )

    def __init__(self, node: NodeId, cluster: KnownCluster) -> None:
        self.node: Final = node
        self._cluster: Final = cluster
        self._system_nodes: dict[ReplicaId, NodeId] = {}
        """The node of each replica of group 0. It is used only until this node has the cluster's state."""
        self._machine = SystemMachine()
        """The state machine of this node's replica of group 0."""
        self._machines: Final = machines()
        """The state machines of the data groups. They keep no state, so the groups share them."""
        self.changed_groups: frozenset[GroupId] | None = None
        """The groups whose placement may have changed in the last :meth:`refresh`; None if any group may have
        changed."""
        self._revision = -1
        self._slots: dict[GroupId, list[int]] = {}
        """The slots that each group got at bootstrap. They are cached here while replicas are being
        created."""

    def prepare_bootstrap(self, initial: InitialCluster) -> StoredReplica:
        """For a node that bootstraps a cluster: returns the initial state of its replica of group 0, in which
        all initial members vote."""
        self._system_nodes = {ReplicaId(node.id): node.id for node in initial.nodes}
        return _new_replica(SYSTEM_GROUP, ReplicaId(self.node), tuple(self._system_nodes))

    def prepare_join(self, replica: ReplicaId, nodes: Mapping[ReplicaId, NodeId]) -> StoredReplica:
        """For a node that joins a cluster: records the nodes of group 0's replicas, and returns the initial
        state of its own replica of group 0."""
        self._system_nodes = dict(nodes)
        return _new_replica(SYSTEM_GROUP, replica, ())

    def refresh(self, applier: Applier) -> bool:
        """Reloads the cluster's state from ``applier``, the state of group 0, if its revision has changed.
        Returns whether the cluster's state has changed."""
        if applier.revision == self._revision:
            return False
        self._revision = applier.revision
        applier.query(state_query())
        previous_state, state = self._cluster.state, self._machine.state
        self._cluster.state = state
        if state is None or (
            previous_state is not None and previous_state.shard_map.version == state.shard_map.version
        ):
            return False
        self.changed_groups = None if previous_state is None else self._machine.changed_groups
        return True

    def machines(self, group: GroupId) -> Mapping[int, Machine]:
        """Returns the state machines, by the number of the primitive type, for a replica of ``group`` that
        this node is opening. For group 0 they include a new :class:`SystemMachine`, from which this object
        reads the cluster's state from then on."""
        if group != SYSTEM_GROUP:
            return self._machines
        by_type = machines_of(group)
        machine = by_type[SystemMachine.TYPE]
        if isinstance(machine, SystemMachine):
            self._machine = machine
        return by_type

    def first_revision_of(self, group: GroupId) -> int:
        """Returns the revision at which the group's log begins."""
        state = self._cluster.state
        return 0 if state is None or group == SYSTEM_GROUP else state.first_revision

    def protocol_of(self, group: GroupId) -> str:
        """The name of the consensus protocol that the group's replica must use."""
        return RAFT if group == SYSTEM_GROUP else ordering_of(self._cluster.state)

    def nodes_of(self, group: GroupId) -> dict[ReplicaId, NodeId]:
        """Returns the node of each of the group's replicas; empty if this node does not know them yet."""
        state = self._cluster.state
        if state is not None and group in state.placements:
            return {placed.replica: placed.node for placed in state.placements[group]}
        return dict(self._system_nodes) if group == SYSTEM_GROUP else {}

    def is_assigned_here(self, identity: ReplicaIdentity) -> bool:
        """Whether the cluster's state assigns the replica ``identity`` to this node."""
        state = self._cluster.state
        replicas = () if state is None else state.placements.get(identity.group, ())
        return any(member.replica == identity.replica and member.node == self.node for member in replicas)

    def state_predates(self, replica: ReplicaId) -> bool:
        """Whether this node's copy of the cluster's state dates from before ``replica`` was created."""
        state = self._cluster.state
        return state is None or replica >= state.next_replica

    def find_missing_replicas(self, local_groups: Container[GroupId]) -> list[MissingReplica]:
        """Returns the replicas that this node must create. Such a replica is assigned to this node by the
        latest change of the cluster's state, and its group is not in ``local_groups``. ``local_groups`` are
        the groups that already have a replica here."""
        state = self._cluster.state
        missing: list[MissingReplica] = []
        if state is None:
            return missing
        for group in state.placements if self.changed_groups is None else sorted(self.changed_groups):
            placements = state.placements.get(group, ())
            local_replicas = [placed.replica for placed in placements if placed.node == self.node]
            if local_replicas and group not in local_groups:
                voters = state.initial_replicas_of(group)
                stored = _new_replica(group, local_replicas[0], voters if local_replicas[0] in voters else ())
                slots = self._initial_slots_of(state, group)
                missing.append(MissingReplica(stored, slots, local_replicas[0] == voters[0]))
        self._slots.clear()
        return missing

    def _initial_slots_of(self, state: ClusterState, group: GroupId) -> list[int]:
        """Returns the slots that the group owned at the cluster's bootstrap. The list is empty if the group
        was created later. A new replica starts with these slots, and learns of later slot moves from the
        group's log."""
        if not 0 < group <= state.initial_groups:
            return []
        if not self._slots:
            group_ids = [GroupId(number) for number in range(1, state.initial_groups + 1)]
            self._slots = {number: [] for number in group_ids}
            for slot, owner in enumerate(rebalance([None] * SLOTS, group_ids)):
                self._slots[owner].append(slot)
        return self._slots[group]


def _new_replica(group: GroupId, replica: ReplicaId, members: tuple[ReplicaId, ...]) -> StoredReplica:
    """Returns the initial stored state of a new replica. If the replica is one of the voters that its group
    starts with, ``members`` lists these voters. Otherwise ``members`` is empty, and the replica learns the
    members from the log or from a snapshot."""
    return StoredReplica(
        ReplicaIdentity(group, replica), Membership(incoming=members), HardState(), Index(0), _FIRST_EPOCH
    )
