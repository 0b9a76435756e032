"""The rules by which group 0 changes the cluster's state: nodes, replicas, groups and moves of slots."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.wire.codec import unpack
from quorate.primitives.wire.ids import SLOTS, SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import ReplicaId
from quorate.shards.replica.system.machine import SystemMachine
from quorate.shards.replica.system.placement import machines_of
from quorate.shards.replica.system.records import (
    admit_record,
    begin_move_record,
    bootstrap_record,
    create_group_record,
    delete_group_record,
    end_move_record,
    forget_node_record,
    level_record,
    member_record,
    placement_record,
    setting_record,
)
from quorate.shards.replica.system.state import Member, NodeState, PlacedReplica, ReplicaRole
from tests.helpers.cluster_state import NEW, NODES, Cluster
from tests.helpers.local_group import MemoryRows


def test_a_raised_level_changes_nothing_else() -> None:
    cluster = Cluster(LEVEL_MIN)
    assert cluster.state.level == LEVEL_MIN and cluster.state.initial_groups == 4
    assert cluster.apply(level_record(LEVEL)).code == Code.OK
    expected = Cluster(LEVEL).state
    assert cluster.state._replace(shard_map=expected.shard_map) == expected


def test_a_store_is_admitted_once_however_often_it_asks() -> None:
    cluster = Cluster()
    first, again = cluster.apply(admit_record(*NEW)), cluster.apply(admit_record(*NEW))
    assert first.result == again.result
    node, replica = unpack(first.result)
    assert (node, replica) == (4, 16)
    assert cluster.state.placements[SYSTEM_GROUP][-1] == PlacedReplica(replica, node, ReplicaRole.LEARNER)
    assert cluster.state.shard_map.nodes[NodeId(4)].name == "n4"


def test_a_name_is_free_again_only_when_its_node_is_lost() -> None:
    cluster = Cluster()
    same_name = admit_record("n2", *NEW[1:])
    assert "n2 belongs to another node" in cluster.refusal(same_name)
    cluster.apply(member_record(Member(NodeId(2)), Member(NodeId(2), NodeState.LOST)))
    assert unpack(cluster.apply(same_name).result)[0] == 4
    assert sorted(node.name for node in cluster.state.shard_map.nodes.values()) == ["n1", "n2", "n2.2", "n3"]


def test_a_record_that_names_no_replaced_node_keeps_the_recorded_one() -> None:
    cluster, member = Cluster(), Member(NodeId(2))
    cluster.apply(member_record(member, member._replace(takes_over=NodeId(3))))
    cluster.apply(member_record(member, member._replace(labels=(("zone", "b"),))))
    assert cluster.state.members[member.node].takes_over == 3


def test_a_node_is_forgotten_only_without_replicas_and_its_id_never_returns() -> None:
    cluster = Cluster()
    assert "has a replica of group" in cluster.refusal(forget_node_record(NodeId(3)))
    cluster.apply(admit_record(*NEW))
    placed = cluster.state.placements[SYSTEM_GROUP]
    cluster.apply(placement_record(SYSTEM_GROUP, placed, placed[:-1]))
    assert cluster.apply(forget_node_record(NodeId(4))).code == Code.OK
    assert NodeId(4) not in cluster.state.members
    assert unpack(cluster.apply(admit_record(*NEW)).result) == [5, 17]


def test_a_change_of_replicas_names_the_present_ones() -> None:
    cluster = Cluster()
    group = GroupId(1)
    cluster.apply(admit_record(*NEW))
    present = cluster.state.placements[group]
    leaving = present[0]._replace(role=ReplicaRole.LEAVING)
    wanted = (*present[1:], PlacedReplica(ReplicaId(0), NodeId(4)), leaving)
    assert cluster.apply(placement_record(group, present, wanted)).code == Code.OK
    placed = cluster.state.placements[group]
    assert placed == (*present[1:], PlacedReplica(ReplicaId(17), NodeId(4)), leaving)
    assert cluster.state.initial_replicas_of(group) == tuple(one.replica for one in present)
    assert "have changed meanwhile" in cluster.refusal(placement_record(group, present, wanted))


@pytest.mark.parametrize(
    ("wanted", "reason"),
    [
        ([PlacedReplica(ReplicaId(0), NodeId(9))], "no node 9"),
        ([PlacedReplica(ReplicaId(0), NodeId(1))] * 2, "two replicas"),
        ([PlacedReplica(ReplicaId(0), NodeId(1), ReplicaRole.LEARNER)], "no voter"),
    ],
)
def test_a_group_keeps_a_voter_and_one_replica_a_node(wanted: list[PlacedReplica], reason: str) -> None:
    cluster = Cluster()
    assert reason in cluster.refusal(
        placement_record(GroupId(1), cluster.state.placements[GroupId(1)], wanted)
    )


def test_a_group_is_created_once_and_deleted_only_without_slots() -> None:
    cluster = Cluster()
    create = create_group_record(GroupId(5), [NodeId(2), NodeId(3)])
    assert cluster.apply(create).code == Code.OK
    assert "next group is 6" in cluster.refusal(create)
    assert [placed.node for placed in cluster.state.placements[GroupId(5)]] == [2, 3]
    assert "still owns slots" in cluster.refusal(delete_group_record(GroupId(1)))
    assert cluster.apply(delete_group_record(GroupId(5))).code == Code.OK
    assert cluster.apply(create_group_record(GroupId(6), [NodeId(1)])).code == Code.OK


def test_slots_change_their_owner_with_a_new_epoch_when_their_move_is_done() -> None:
    cluster = Cluster()
    slots = cluster.state.shard_map.slots_of(1)[:3]
    begin = begin_move_record(1, GroupId(1), GroupId(2), slots)
    assert cluster.apply(begin).code == Code.OK
    assert cluster.state.moves[1].slots == tuple(slots)
    assert "next move is 2" in cluster.refusal(begin)
    again = begin_move_record(2, GroupId(1), GroupId(3), slots[2:])
    assert f"slot {slots[2]} is already on its way" in cluster.refusal(again)
    assert cluster.state.shard_map.group(slots[0]) == 1
    for _ in range(2):
        cluster.apply(end_move_record(1, done=True))
    shard_map = cluster.state.shard_map
    assert [(shard_map.group(slot), shard_map.epoch(slot)) for slot in slots] == [(2, 2)] * 3
    assert sum(epoch == 1 for epoch in shard_map.epochs) == SLOTS - 3
    assert "belongs to group 2" in cluster.refusal(begin_move_record(2, GroupId(1), GroupId(3), slots[:1]))


def test_a_move_that_is_given_up_leaves_the_slots_where_they_are() -> None:
    cluster = Cluster()
    slots = cluster.state.shard_map.slots_of(1)[:3]
    cluster.apply(begin_move_record(1, GroupId(1), GroupId(2), slots))
    before = cluster.state.shard_map
    cluster.apply(end_move_record(1, done=False))
    assert not cluster.state.moves
    assert (cluster.state.shard_map.owners, cluster.state.shard_map.epochs) == (before.owners, before.epochs)


def test_settings_are_part_of_the_state() -> None:
    cluster = Cluster()
    cluster.apply(setting_record("paused", True))
    assert cluster.state.settings == {"paused": True}
    cluster.apply(setting_record("paused", None))
    assert cluster.state.settings == {}


@pytest.mark.parametrize(("replicas", "together"), [(3, False), (3, True), (2, False)])
def test_the_bootstrap_stores_its_options_as_settings(replicas: int, together: bool) -> None:
    rows = MemoryRows()
    cluster = Cluster()
    machines = machines_of(SYSTEM_GROUP)
    cluster.machine, cluster.applier = machines[SystemMachine.TYPE], Applier(SYSTEM_GROUP, rows, machines)
    cluster.applier.initialize([])
    cluster.apply(bootstrap_record(b"c" * 16, b"salt", 4, replicas, NODES, together=together))
    assert cluster.state.settings == (
        {"leaders": "together"} if together else {"replicas": 2} if replicas == 2 else {}
    )
