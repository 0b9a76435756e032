"""Predicts the cluster's state after some steps, in order to preview a plan without running it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.codec import unpack
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.records import Internal, decode_record
from quorate.raftgroup.types import ReplicaId
from quorate.router.shardmap import GroupInfo, ShardMap
from quorate.shards.engine.balancing.planner import plan_members
from quorate.shards.engine.balancing.slots import SlotPlanner
from quorate.shards.engine.balancing.slow_nodes import plan_drain
from quorate.shards.engine.balancing.steps import Limits, Observations, Step
from quorate.shards.replica.system.records import SystemOp, slots_to_move
from quorate.shards.replica.system.state import (
    ClusterState,
    Member,
    PlacedReplica,
    ReplicaRole,
    Setting,
    labels_from_flat_list,
)

ROUNDS_MAX: Final = 10


def preview_plan(state: ClusterState, observations: Observations, steps_max: int) -> list[Step]:
    """Returns all steps until the cluster is balanced, at most about ``steps_max``. It runs the planner
    repeatedly, each time on the state that the earlier steps would produce."""
    limits = Limits(incoming=1 << 30, placements=steps_max, moves=steps_max)
    observations = observations._replace(voters=None)
    steps = plan_drain(state, observations)
    if steps:
        state = simulate_steps(state, steps)
    # Reuse one planner: it caches the slots' target owners, whose computation blocks the node for a long
    # time.
    slots = SlotPlanner()
    for _ in range(ROUNDS_MAX):
        next_steps = [*plan_members(state, observations, limits), *slots.plan(state, limits)]
        if not next_steps or len(steps) >= steps_max:
            break
        steps += [step for step in next_steps if not _is_bookkeeping(step)]
        state = simulate_steps(state, next_steps)
    return steps


def _is_bookkeeping(step: Step) -> bool:
    """Returns whether this step is only bookkeeping, which the preview of a plan omits. Such a step clears a
    cluster setting after the work that the setting requested, such as balancing the slots, has finished."""
    record = decode_record(step.record)
    return isinstance(record, Internal) and record.op == SystemOp.SETTING and record.args[0] != Setting.ABSENT


def simulate_steps(state: ClusterState, steps: Iterable[Step]) -> ClusterState:
    """Returns the cluster's state as it would be once the balancer's ``steps``, and all slot moves in
    progress, have completed. The real cluster is not changed."""
    members, placements = dict(state.members), dict(state.placements)
    nodes, settings = dict(state.shard_map.nodes), dict(state.settings)
    owners = list(state.shard_map.owners)
    next_replica, next_move = state.next_replica, state.next_move
    for move in state.moves.values():
        for slot in move.slots:
            owners[slot] = move.target
    for step in steps:
        record = decode_record(step.record)
        if not isinstance(record, Internal):
            raise InvariantViolation("a step that is no record of group 0")
        args: list[Any] = record.args
        if record.op == SystemOp.PLACE:
            placement: list[PlacedReplica] = []
            for row in unpack(record.body)[1]:
                replica = PlacedReplica(*row)
                if not replica.replica:
                    replica = replica._replace(replica=ReplicaId(next_replica))
                    next_replica += 1
                if replica.role != ReplicaRole.LEAVING:
                    placement.append(replica)
            placements[GroupId(args[0])] = tuple(placement)
        elif record.op == SystemOp.MEMBER:
            node = NodeId(args[0])
            members[node] = Member(node, args[2], NodeId(args[3]), labels_from_flat_list(unpack(record.body)))
        elif record.op == SystemOp.FORGET:
            del members[NodeId(args[0])], nodes[NodeId(args[0])]
        elif record.op == SystemOp.SETTING:
            settings[args[0]] = args[1]
            if args[1] is None:
                del settings[args[0]]
        elif record.op == SystemOp.DELETE_GROUP:
            del placements[GroupId(args[0])]
        elif record.op == SystemOp.BEGIN_MOVE:
            next_move += 1
            for slot in slots_to_move(record.body):
                owners[slot] = args[2]
    old_map = state.shard_map
    groups = {
        group: GroupInfo(group, tuple((replica.replica, replica.node) for replica in placement))
        for group, placement in placements.items()
    }
    shard_map = ShardMap(
        version=old_map.version + 1,
        cluster_id=old_map.cluster_id,
        salt=old_map.salt,
        nodes=nodes,
        groups=groups,
        owners=owners,
        epochs=old_map.epochs,
    )
    return state._replace(
        shard_map=shard_map,
        members=members,
        placements=placements,
        next_replica=next_replica,
        next_move=next_move,
        moves={},
        settings=settings,
    )
