"""Builds cluster states, and applies the balancer's plans to them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import SLOTS, SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import ReplicaId
from quorate.router.ring import rebalance
from quorate.router.shardmap import NodeInfo, ShardMap
from quorate.shards.engine.balancing.planner import plan
from quorate.shards.engine.balancing.preview import simulate_steps
from quorate.shards.engine.balancing.steps import Limits, Observations, Step
from quorate.shards.replica.system.machine import choose_initial_nodes
from quorate.shards.replica.system.state import ClusterState, Member, NodeState, PlacedReplica, ReplicaRole

CALM = Observations({}, None, {})
MANY = Limits(incoming=1 << 30, placements=1 << 30, moves=1 << 30)


def founded(
    nodes: int, groups: int, replicas: int = 3, *, zones: int = 0, together: bool = False
) -> ClusterState:
    """A cluster as it is founded. ``zones``: nodes take turns in so many."""
    ids = [NodeId(node) for node in range(1, nodes + 1)]
    infos = {node: NodeInfo(node, f"n{node}", "", "", bytes([node]) * 16) for node in ids}
    placements = {SYSTEM_GROUP: tuple(PlacedReplica(ReplicaId(node), node) for node in ids)}
    next_replica = nodes + 1
    for group in range(1, groups + 1):
        chosen = choose_initial_nodes(group, ids, replicas, together=together)
        placements[GroupId(group)] = tuple(
            PlacedReplica(ReplicaId(next_replica + at), node) for at, node in enumerate(chosen)
        )
        next_replica += len(chosen)
    members = {node: Member(node, labels=(("zone", f"z{node % zones}"),) if zones else ()) for node in ids}
    owners = rebalance([None] * SLOTS, [GroupId(group) for group in range(1, groups + 1)])
    shard_map = ShardMap(1, b"c" * 16, b"salt", infos, {}, owners, [1] * SLOTS)
    settings = {"leaders": "together"} if together else {}
    return ClusterState(
        shard_map, LEVEL, members, placements, {}, next_replica, groups + 1, 1, groups, {}, settings
    )


def joined(state: ClusterState, count: int, /, **fields: object) -> ClusterState:
    """The state after more nodes have joined."""
    for _ in range(count):
        node = NodeId(max(state.members) + 1)
        info = NodeInfo(node, f"n{node}", "", "", bytes([node]) * 16)
        old = state.shard_map
        shard_map = ShardMap(
            old.version + 1, old.cluster_id, old.salt, {**old.nodes, node: info}, {}, old.owners, old.epochs
        )
        learner = PlacedReplica(ReplicaId(state.next_replica), node, ReplicaRole.LEARNER)
        system = (*state.placements[SYSTEM_GROUP], learner)
        state = state._replace(
            shard_map=shard_map,
            members={**state.members, node: Member(node, **fields)},  # type: ignore[arg-type]
            placements={**state.placements, SYSTEM_GROUP: system},
            next_replica=state.next_replica + 1,
        )
    return state


def become(state: ClusterState, node: int, /, **fields: object) -> ClusterState:
    """The state after a node's own state has changed."""
    members = dict(state.members)
    members[NodeId(node)] = members[NodeId(node)]._replace(**fields)  # type: ignore[arg-type]
    return state._replace(members=members)


def settled(
    state: ClusterState, seen: Observations = CALM, limits: Limits = MANY
) -> tuple[ClusterState, list[Step]]:
    """The state without any further step, and the steps that led there."""
    steps: list[Step] = []
    for _ in range(2000):
        following = plan(state, seen, limits)
        if not following:
            return state, steps
        groups = [step.group for step in following if step.group is not None]
        assert len(set(groups)) == len(groups), "two changes of a group at once"
        steps += following
        state = simulate_steps(state, following)
    raise AssertionError(f"never settles: {[step.reason for step in plan(state, seen, limits)][:5]}")


def counts(state: ClusterState, *, leaders: bool = False) -> Counter[NodeId]:
    """How many replicas, or leaderships, each active node has."""
    found = Counter({node: 0 for node, member in state.members.items() if member.state == NodeState.ACTIVE})
    for group, placed in state.placements.items():
        if group != SYSTEM_GROUP:
            found.update(one.node for one in (placed[:1] if leaders else placed))
    return found


def apart(found: Mapping[NodeId, int]) -> int:
    return max(found.values()) - min(found.values())
