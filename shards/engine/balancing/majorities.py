"""Finds the groups that lack a majority. A node that such a group needs must not be marked as lost."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.shards.engine.balancing.steps import Observations, voters_sum
from quorate.shards.replica.system.state import GROUPS_NAMED_MAX, ClusterState, NodeState, ReplicaRole


def find_groups_without_majority(
    cluster: ClusterState, nodes: Set[NodeId], connected: Set[NodeId], reported_voters: Mapping[GroupId, int]
) -> list[int]:
    """Returns the groups that have a voter on one of ``nodes``, and whose voters on the ``connected`` nodes
    do not form a majority.

    ``reported_voters`` maps each group to a checksum that its leader has reported: the sum of the voters'
    replica ids. If the checksum differs from the placement's, the membership is changing, and both the old
    and the new voters need a majority.
    """
    groups: list[int] = []
    for group, placement in cluster.placements.items():
        quorums = [{replica.node for replica in placement if replica.role == ReplicaRole.VOTER}]
        is_changing = reported_voters.get(group) not in (None, voters_sum(placement))
        if group != SYSTEM_GROUP and (is_changing or len(quorums[0]) < len(placement)):
            # The newest replica may have no data yet, and the replica that it replaces may still vote.
            newest = max(placement, key=lambda replica: replica.replica)
            quorums.append({replica.node for replica in placement if replica != newest})
        if any(
            not nodes.isdisjoint(voters) and 2 * len(voters & connected) <= len(voters) for voters in quorums
        ):
            groups.append(int(group))
    return groups


def find_groups_needing(
    state: ClusterState, observations: Observations, nodes: set[NodeId], *, counts_lost: bool = True
) -> list[int]:
    """Returns the groups that have a voter on one of ``nodes``, and no connected majority. Such a group
    cannot copy its data to a new node, so ``nodes`` must not be replaced. A node that is marked as lost may
    be connected again. ``counts_lost`` says whether such a node counts toward a majority."""
    connected = {
        node
        for node, member in state.members.items()
        if node not in observations.away_s and (counts_lost or member.state != NodeState.LOST)
    }
    return find_groups_without_majority(state, nodes, connected, observations.voters or {})


def format_no_majority(groups: Sequence[int]) -> str:
    """Returns the part of an error message that says that ``groups`` have no majority. It names at most
    ``GROUPS_NAMED_MAX`` of them."""
    group_list = ", ".join(map(str, groups[:GROUPS_NAMED_MAX]))
    return (
        f"group {group_list} has no majority" if len(groups) == 1 else f"groups {group_list} have no majority"
    )
