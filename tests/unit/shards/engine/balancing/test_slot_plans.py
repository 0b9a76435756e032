"""A slot moves at most once while slots are evened out, whichever leaders of group 0 plan the moves."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.records import Internal, decode_record
from quorate.shards.engine.balancing.slots import EVEN, SlotPlanner
from quorate.shards.replica.system.machine import SystemMachine
from quorate.shards.replica.system.records import (
    SystemOp,
    create_group_record,
    end_move_record,
    setting_record,
    slots_to_move,
    state_query,
)
from quorate.shards.replica.system.state import ClusterState, Setting
from tests.helpers.cluster_state import Cluster

ALL = [NodeId(1), NodeId(2), NodeId(3)]


class Settling(Cluster):
    """A cluster whose groups are to get an even share of the slots."""

    def __init__(self, new_groups: int) -> None:
        super().__init__()
        for group in range(5, 5 + new_groups):
            self.apply(create_group_record(GroupId(group), ALL))
        self.apply(setting_record(Setting.SLOTS, EVEN))
        self.moved = Counter[int]()

    @property
    def state(self) -> ClusterState:
        """The state, as a node reads it after each change."""
        assert isinstance(self.machine, SystemMachine)
        self.applier.query(state_query())
        assert self.machine.state is not None
        return self.machine.state

    def take(self, record: bytes) -> None:
        """Applies a planned record. Counts the slots that begin to move."""
        decoded = decode_record(record)
        assert isinstance(decoded, Internal)
        if self.apply(record).code == Code.OK and decoded.op == SystemOp.BEGIN_MOVE:
            self.moved.update(slots_to_move(decoded.body))
            assert max(self.moved.values()) == 1, "a slot moves twice"


@pytest.mark.parametrize("seed", range(2))
def test_no_slot_moves_twice_although_leaders_change_and_plan_from_old_states(seed: int) -> None:
    draw = random.Random(seed)
    cluster = Settling(1 + 2 * seed)
    planners = [SlotPlanner() for _ in ALL]
    states = [cluster.state]
    coming: list[bytes] = []
    while Setting.SLOTS in states[-1].settings:
        if draw.random() < 0.3:
            planners.append(planners.pop(0))  # Another leader, which may have led before.
        coming += [step.record for step in planners[0].plan_next_move(draw.choice(states[-3:]))]
        while coming and draw.random() < 0.7:
            cluster.take(coming.pop(0))
        if states[-1].moves and draw.random() < 0.6:
            cluster.apply(end_move_record(draw.choice(list(states[-1].moves)), done=True))
        states.append(cluster.state)
    shares = Counter(states[-1].shard_map.owners).values()
    assert max(shares) - min(shares) <= 1
