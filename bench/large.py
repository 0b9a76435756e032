"""Runs the planner alone on the state of a cluster with very many nodes and groups.

``python -m quorate.bench.large`` builds such a state in memory. It prints how evenly the replicas are spread,
and the size of the shard map. It also prints the cost of losing a zone: the replicas that move, the records
in group 0, and the balance afterwards. It starts no nodes. A real cluster has at most one group for each of
the 16,384 slots.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from quorate.bench.harness.arguments import count, option
from quorate.bench.harness.program import Program
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import SLOTS, SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import ReplicaId
from quorate.router.shardmap import GroupInfo, NodeInfo, ShardMap
from quorate.shards.engine.balancing.planner import place_new_group, plan
from quorate.shards.engine.balancing.preview import simulate_steps
from quorate.shards.engine.balancing.steps import Limits, Observations
from quorate.shards.replica.system.state import (
    SYSTEM_VOTERS_MAX,
    ClusterState,
    Member,
    NodeState,
    PlacedReplica,
    ReplicaRole,
)

T = TypeVar("T")
VOTER, LEARNER = ReplicaRole.VOTER, ReplicaRole.LEARNER
_NO_OBSERVATIONS: Final = Observations({}, None, {})
_NO_LIMITS: Final = Limits(incoming=1 << 30, placements=1 << 30, moves=0)


def build_cluster_state(nodes: int, groups: int, zones: int) -> ClusterState:
    """Builds the state of a new cluster whose groups are placed by the planner. Nodes are assigned to zones
    round-robin."""
    ids = [NodeId(node) for node in range(1, nodes + 1)]
    infos = {
        node: NodeInfo(
            node, f"n{node}", f"10.0.0.{node}:7400", f"10.0.0.{node}:7500", node.to_bytes(16, "big")
        )
        for node in ids
    }
    members = {node: Member(node, labels=(("zone", f"z{node % zones}"),)) for node in ids}
    system_replicas = tuple(
        PlacedReplica(ReplicaId(node), node, VOTER if node <= SYSTEM_VOTERS_MAX else LEARNER) for node in ids
    )
    empty_map = ShardMap(1, bytes(16), bytes(16), infos, groups={}, owners=[0] * SLOTS, epochs=[1] * SLOTS)
    state = ClusterState(
        empty_map,
        LEVEL,
        members,
        placements={SYSTEM_GROUP: system_replicas},
        initial_replicas={},
        next_replica=nodes + 1,
        next_group=1,
        next_move=1,
        initial_groups=0,
        moves={},
        settings={},
    )
    placements = {SYSTEM_GROUP: system_replicas}
    next_replica = nodes + 1
    for group, chosen_nodes in enumerate(place_new_group(state, _NO_OBSERVATIONS, groups), start=1):
        placements[GroupId(group)] = tuple(
            PlacedReplica(ReplicaId(next_replica + index), node) for index, node in enumerate(chosen_nodes)
        )
        next_replica += len(chosen_nodes)
    group_infos = {
        group: GroupInfo(group, tuple((one.replica, one.node) for one in replicas))
        for group, replicas in placements.items()
    }
    owners = [1 + slot % groups for slot in range(SLOTS)]
    shard_map = ShardMap(
        1, bytes(16), bytes(16), infos, groups=group_infos, owners=owners, epochs=[1] * SLOTS
    )
    return state._replace(
        shard_map=shard_map, placements=placements, next_replica=next_replica, next_group=groups + 1
    )


def _format_spread(state: ClusterState) -> str:
    """Describes the minimum and maximum numbers of replicas and leaderships among the active nodes."""
    active = [node for node, member in state.members.items() if member.state == NodeState.ACTIVE]
    replicas, leaderships = Counter[NodeId](), Counter[NodeId]()
    for group, placement in state.placements.items():
        if group != SYSTEM_GROUP:
            replicas.update([one.node for one in placement])
            leaderships[placement[0].node] += 1
    replica_counts, leader_counts = (
        [replicas[node] for node in active],
        [leaderships[node] for node in active],
    )
    return (
        f"{min(replica_counts):,} to {max(replica_counts):,} replicas, "
        f"{min(leader_counts):,} to {max(leader_counts):,} leaderships"
    )


def _time_call(action: Callable[[], T]) -> tuple[T, float]:
    began = time.process_time()
    return action(), time.process_time() - began


def _lose_zone(state: ClusterState) -> None:
    """Marks all nodes of one zone as lost, plans the replacement of their replicas, and prints what that
    costs."""
    zone = next(iter(state.members.values())).labels
    lost = {node for node, member in state.members.items() if member.labels == zone}
    members = {
        node: member._replace(state=NodeState.LOST) if node in lost else member
        for node, member in state.members.items()
    }
    state = state._replace(members=members)
    changes = record_bytes = rounds = 0
    seconds = 0.0
    while True:
        steps, plan_seconds = _time_call(lambda of=state: plan(of, _NO_OBSERVATIONS, _NO_LIMITS))  # type: ignore[misc]
        seconds += plan_seconds
        if not steps:
            break
        rounds += 1
        changes += len(steps)
        record_bytes += sum(len(step.record) for step in steps)
        state = simulate_steps(state, steps)
    print(f"losing a zone       {len(lost)} nodes")
    print(f"  in group 0        {changes:,} changes with {record_bytes:,} bytes")
    print(f"  planning          {rounds} plans, {seconds:.1f} s of CPU time together")
    print(f"  each node then    {_format_spread(state)}")


def main(argv: Sequence[str] | None = None) -> None:
    """Runs the command line."""
    program = Program("large", __doc__)
    option(program, "--nodes", "nodes, at least 4", type=count, default=100)
    option(program, "--groups", "groups", type=count, default=100_000)
    option(program, "--zones", "zones, at least 2", type=count, default=4)
    options = program.parse_args(argv)
    if options.nodes < 4 or not 2 <= options.zones <= options.nodes:
        program.error("at least 4 nodes and 2 zones are needed, and no more zones than nodes")
    state, placing_seconds = _time_call(
        lambda: build_cluster_state(options.nodes, options.groups, options.zones)
    )
    print(f"cluster             {options.nodes} nodes in {options.zones} zones, {options.groups:,} groups")
    print(f"  placing them      {placing_seconds:.1f} s of CPU time")
    print(f"  each node         {_format_spread(state)}")
    leaders = {group: placement[0].node for group, placement in state.placements.items()}
    encoded, encode_seconds = _time_call(state.shard_map.with_leaders(leaders).encode)
    _, decode_seconds = _time_call(lambda: ShardMap.decode(encoded))
    print(
        f"shard map           {len(encoded):,} bytes; {1000 * encode_seconds:.0f} ms to encode, "
        f"{1000 * decode_seconds:.0f} ms to decode"
    )
    _lose_zone(state)


if __name__ == "__main__":
    main()
