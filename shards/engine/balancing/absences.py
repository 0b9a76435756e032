"""Decides when a node that stays down counts as absent, so that other nodes get its replicas.

Unlike a lost node, an absent one stays a member. It may return with its directory, and is then refilled.
Group 0 records the decision, so a new leader goes on copying; if the leader changes before the decision, the
waiting time starts again.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.levels import LEVEL_OF_COPIES
from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.balancing.nodes import NodeUse, absent_nodes, barred, survival_of, uses_of
from quorate.shards.engine.balancing.steps import Observations, Step
from quorate.shards.replica.system.records import setting_record
from quorate.shards.replica.system.state import ClusterState, ReplicaRole, Setting

COPY_AFTER_S: Final = 900.0


def copy_after_s(state: ClusterState) -> float:
    """How long a node must be down before other nodes get its replicas; 0: they never do."""
    if state.level < LEVEL_OF_COPIES:
        return 0.0
    return float(state.settings.get(Setting.COPY_AFTER, COPY_AFTER_S))


def plan_absences(state: ClusterState, seen: Observations) -> list[Step]:
    """Returns a balancer step that marks nodes as absent or removes such a mark, or an empty list if neither
    is due. A node is absent if it has been down for so long that other nodes get its replicas."""
    absent, after_s = absent_nodes(state), copy_after_s(state)
    for node in sorted(absent):
        if node not in state.members:
            return [_step(absent - {node}, f"the absent node {node} has left the cluster")]
        name = state.shard_map.nodes[node].name
        if node not in seen.away_s:
            return [_step(absent - {node}, f"{name} is back, so it gets replicas again")]
        if not after_s:
            return [_step(absent - {node}, f"{name} no longer counts as absent: copy-after is off")]
    if not after_s or not seen.away_s:
        return []
    uses = uses_of(state, seen)
    down = [use for use in uses.values() if use.takes_replicas and not use.is_up]
    if len({use.host for use in down}) > 1:
        return []  # A zone or the network may have failed, and the rest may have no room for so much data.
    if any(use.takes_replicas and use.is_up and use.id in seen.without_room for use in uses.values()):
        return []  # A full disk would stop writes, which a missing copy does not.
    due = [use for use in down if seen.away_s[use.id] >= after_s]
    if not any(_can_be_copied(state, uses, use.id) for use in due):
        return []
    names = ", ".join([use.name for use in due])
    reason = f"other nodes get the replicas of {names}: down for {after_s:g} s"
    return [_step(absent | {use.id for use in due}, reason)]


def _can_be_copied(state: ClusterState, uses: dict[NodeId, NodeUse], node: NodeId) -> bool:
    """Whether at least one voting replica on ``node``, which is down, could be rebuilt elsewhere: its group
    still has a majority, and a suitable other node is up. ``uses`` describes all nodes."""
    targets = {use.id for use in uses.values() if use.takes_replicas and use.is_up}
    for placed in state.placements.values():
        voters = [replica for replica in placed if replica.role == ReplicaRole.VOTER]
        has_voter = any(replica.node == node for replica in voters)
        if has_voter and targets - set(barred(voters, uses, node)) and survival_of(voters, uses).nodes >= 0:
            return True
    return False


def _step(absent: set[NodeId], reason: str) -> Step:
    return Step(setting_record(Setting.ABSENT, sorted(absent) or None), reason)
