"""Finds the groups that lack a majority. A node that such a group needs must not be marked as lost."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.shards.engine.balancing.steps import Observations, voters_sum
from quorate.shards.replica.system.state import GROUPS_NAMED_MAX, ClusterState, NodeState, ReplicaRole


def without_majority(
    cluster: ClusterState, nodes: Set[NodeId], connected: Set[NodeId], reported: Mapping[GroupId, int]
) -> list[int]:
    """Returns the groups that have a voter on one of ``nodes``, and no majority on the ``connected`` nodes.

    ``reported`` has, for each group, the sum of its voters' replica ids as its leader reported it. If that
    differs from the placement, the membership is changing, and both the old and the new voters need a
    majority.
    """
    groups: list[int] = []
    for group, placed in cluster.placements.items():
        quorums = [{replica.node for replica in placed if replica.role == ReplicaRole.VOTER}]
        is_changing = reported.get(group) not in (None, voters_sum(placed))
        if group != SYSTEM_GROUP and (is_changing or len(quorums[0]) < len(placed)):
            # The newest replica may have nothing yet, and the one that it replaces may still vote.
            newest = max(placed, key=lambda replica: replica.replica)
            quorums.append({replica.node for replica in placed if replica != newest})
        if any(
            not nodes.isdisjoint(voters) and 2 * len(voters & connected) <= len(voters) for voters in quorums
        ):
            groups.append(int(group))
    return groups


def groups_needing(
    state: ClusterState, seen: Observations, nodes: set[NodeId], *, counts_lost: bool = True
) -> list[int]:
    """Returns the groups that have a voter on one of ``nodes``, and no connected majority. Such a group
    cannot copy its data to a new node, so ``nodes`` must not be replaced. ``counts_lost`` says whether a node
    that the cluster has given up as lost, but that is connected again, counts toward a majority."""
    connected = {
        node
        for node, member in state.members.items()
        if node not in seen.away_s and (counts_lost or member.state != NodeState.LOST)
    }
    return without_majority(state, nodes, connected, seen.voters or {})


def no_majority_text(groups: Sequence[int]) -> str:
    """Returns the part of an error message that says that ``groups`` have no majority. It names at most
    ``GROUPS_NAMED_MAX`` of them."""
    named = ", ".join(map(str, groups[:GROUPS_NAMED_MAX]))
    return f"group {named} has no majority" if len(groups) == 1 else f"groups {named} have no majority"
