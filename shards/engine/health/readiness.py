"""Interprets a node's health checks: whether it serves clients, and whether its groups can count on it.

``shards/frontends/monitoring/health.py`` runs the checks on a running node. ``/readyz``, the metrics and the
verdict on the cluster all use that one list.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import NamedTuple

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.router.wire.answers import NodeObservation
from quorate.shards.replica.system.hosts import host_of_node, members_by_host
from quorate.shards.replica.system.state import ClusterState, NodeState, ReplicaRole


class Check(NamedTuple):
    """The result of one of a node's readiness checks."""

    name: str
    problem: str
    """Empty if the check passes."""
    is_serving: bool = False
    """Whether the node can still serve clients although this check fails."""


def is_ready(checks: Sequence[Check]) -> bool:
    """Whether a node with these check results is ready to serve clients."""
    return not any(check.problem and not check.is_serving for check in checks)


def is_unfit(answer: NodeObservation) -> bool:
    """Whether a node's report says that its disk is full or hangs, or that it is stopping. Such a node
    accepts no new data, so it neither leads nor counts toward a majority."""
    return any(name in ("disk", "sync", "stopping") for name, _ in answer.get("problems", ()))


def lacks_quorum(state: ClusterState, group: GroupId, node: NodeId, peers: Container[NodeId]) -> bool:
    """Whether the group has no reachable majority. The reachable nodes are ``node`` itself and its connected
    ``peers``."""
    voters = [
        replica.node for replica in state.placements.get(group, ()) if replica.role != ReplicaRole.LEARNER
    ]
    return bool(voters) and 2 * len([voter for voter in voters if voter == node or voter in peers]) <= len(
        voters
    )


def find_groups_awaiting_replica(state: ClusterState, node: NodeId) -> list[GroupId]:
    """Returns the groups that still have a replica on a lost node which the host of ``node`` is replacing.
    These groups could lose their quorum if another node stopped. The list is empty if the host replaces no
    node."""
    nodes = state.shard_map.nodes
    if node not in state.members or state.members[node].state != NodeState.ACTIVE:
        return []
    lost = {other for other, member in state.members.items() if member.state == NodeState.LOST}
    host, taken_over = host_of_node(nodes[node].name), state.members[node].takes_over
    # A lost node gets its id as a name suffix when a new node takes its name.
    replaced = {
        other
        for other in lost
        if other == taken_over or host_of_node(nodes[other].name) in (host, f"{host}.{other}")
    }
    if not replaced:
        return []
    local_nodes = {member.node for member in members_by_host(state)[host]} - lost
    groups: list[GroupId] = []
    for group, replicas in state.placements.items():
        voters = {replica.node for replica in replicas if replica.role != ReplicaRole.LEARNER}
        is_changing = any(replica.role == ReplicaRole.LEAVING for replica in replicas)
        # Leave a group out if its replacement could never finish: the group has no majority to copy from, or
        # it would need a second replica on this host. The replaced host counts as one vote, even if its
        # replica was moving between two of its nodes.
        has_majority = len(voters - lost - local_nodes) > len(voters & (lost - replaced)) + 1
        if voters & replaced and has_majority and (is_changing or not voters & local_nodes):
            groups.append(group)
    return sorted(groups)
