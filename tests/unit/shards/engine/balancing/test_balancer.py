"""The balancer on engines: a cluster grows, shrinks and replaces nodes by itself, whatever dies meanwhile."""

from __future__ import annotations

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.shards.replica.system.records import member_record, setting_record
from quorate.shards.replica.system.state import NodeState, ReplicaRole, Setting
from tests.unit.shards.engine.administered import Administered


def test_a_cluster_of_one_grows_to_three_and_shrinks_to_two() -> None:
    engines = Administered(1, groups=2, replicas=1, balanced=True)
    engines.join(2)
    engines.join(3)
    engines.run_until(lambda: engines.are_on(1, 2, 3))
    assert engines.ask(3, "member-remove", 1, False) == {"node": 1, "name": "n1", "state": "leaving"}
    engines.run_until(lambda: set(engines.state.members) == {2, 3})
    assert engines.are_on(2, 3)


def test_a_new_node_gets_replicas_at_once_although_nothing_had_changed_for_long() -> None:
    engines = Administered(1, groups=2, replicas=1, balanced=True)
    engines.run(40_000)
    engines.join(2)
    engines.run_until(lambda: any(2 in engines.holders(group) for group in (1, 2)), ms=10_000)


def test_removing_a_node_survives_the_leader_of_group_0() -> None:
    engines = Administered(4, groups=4, balanced=True)
    leader = next(node for node, engine in engines.up.items() if engine.groups[SYSTEM_GROUP].leads)
    leaving = next(node for node in engines.up if node != leader)
    engines.ask(leaving, "member-remove", leaving, False)
    engines.crash(leader, kept=True)
    engines.run(2000)
    engines.start(leader)
    engines.run_until(lambda: leaving not in engines.state.members)
    assert engines.are_on(*{1, 2, 3, 4} - {leaving})


def test_new_labels_do_not_undo_a_replacement_that_their_node_has_not_seen() -> None:
    engines = Administered(3)
    engines.ask(1, "upgrade")
    engines.run(1000)
    leader = engines.leader_of(SYSTEM_GROUP).node
    old, new = (node for node in engines.up if node != leader)
    engines.lost_sections.add((leader, new))
    member = engines.state.members[new]
    engines.log(member_record(member, member._replace(takes_over=old)))
    engines.up[new].register(engines.state.shard_map.nodes[new], (("zone", "b"),))
    engines.run_until(lambda: ("zone", "b") in engines.state.members[new].labels, ms=3000)
    assert engines.state.members[new].takes_over == old


def test_a_removal_can_be_cancelled() -> None:
    engines = Administered(3)
    engines.log(setting_record("paused", None))
    engines.log(setting_record("replicas", 3))
    engines.ask(1, "member-remove", 3, False)
    assert engines.ask(2, "member-remove", 3, True)["state"] == "active"
    engines.run(3000)
    engines.run_until(lambda: engines.are_on(1, 2, 3))
    assert "n3 is not being removed" in engines.ask(2, "member-remove", 3, True)


def test_a_removal_cannot_be_cancelled_once_the_node_has_left_group_0() -> None:
    engines = Administered(4, groups=4, balanced=True)
    engines.ask(1, "member-remove", 4, False)
    engines.run_until(
        lambda: (
            not any(
                one.node == 4 and one.role != ReplicaRole.LEAVING
                for one in engines.state.placements[SYSTEM_GROUP]
            )
        )
    )
    assert 4 in engines.state.members
    assert "n4 has left already" in engines.ask(1, "member-remove", 4, True)
    engines.run_until(lambda: 4 not in engines.state.members)
    assert engines.are_on(1, 2, 3)


def test_a_removal_goes_on_if_its_cancellation_crossed_the_departure_from_group_0() -> None:
    engines = Administered(4, groups=4, balanced=True)
    engines.ask(1, "member-remove", 4, False)
    engines.run_until(
        lambda: (
            not any(
                one.node == 4 and one.role != ReplicaRole.LEAVING
                for one in engines.state.placements[SYSTEM_GROUP]
            )
        )
    )
    member = engines.state.members[NodeId(4)]
    engines.log(member_record(member, member._replace(state=NodeState.ACTIVE)))
    assert engines.state.members[NodeId(4)].state == NodeState.ACTIVE
    engines.run_until(lambda: 4 not in engines.state.members)
    assert engines.are_on(1, 2, 3)


def test_groups_keep_their_replicas_if_the_node_that_was_to_get_them_is_lost() -> None:
    engines = Administered(3, groups=4, balanced=True)
    engines.join(4)
    engines.run_until(lambda: any(4 in engines.members(GroupId(group)) for group in range(1, 5)))
    engines.crash(4, kept=False)
    engines.run(500)
    assert engines.ask(1, "member-replace", 4, 0)["state"] == "lost"
    engines.run_until(lambda: 4 not in engines.state.members)
    assert engines.are_on(1, 2, 3)


def test_leaderships_stay_where_an_administrator_moved_them_while_the_balancer_is_paused() -> None:
    engines = Administered(3, groups=2, balanced=True)
    group = GroupId(1)
    preferred = engines.state.placements[group][0].node
    other = next(placed.node for placed in engines.state.placements[group] if placed.node != preferred)

    def leads(node: NodeId) -> bool:
        return engines.up[node].groups[group].leads

    engines.run_until(lambda: leads(preferred))
    engines.ask(1, "pause", True)
    assert engines.ask(1, "group-transfer", group, other)
    engines.run_until(lambda: leads(other))
    engines.run(60_000)
    assert leads(other)
    engines.ask(1, "pause", False)
    engines.run_until(lambda: leads(preferred))


def test_a_node_that_groups_need_is_given_up_only_if_the_loss_is_accepted() -> None:
    """Otherwise an operator might delete the only copy that can still help."""
    engines = Administered(5, groups=5, balanced=True)
    placed = engines.state.placements
    engines.crash(4)
    engines.run(1000)
    assert engines.ask(1, "member-replace", 4, 0)["without_quorum"] == []
    engines.crash(5)
    engines.run(1000)
    needed = [
        group
        for group, replicas in sorted(placed.items())
        if group != SYSTEM_GROUP and {4, 5} <= {one.node for one in replicas}
    ]
    assert needed
    assert "--accept-loss" in engines.ask(1, "member-replace", 5, 0)
    assert engines.state.members[5].state == NodeState.ACTIVE
    assert set(needed) <= set(engines.ask(1, "member-replace", 5, 0, True)["without_quorum"])
    engines.run(200)
    assert engines.state.settings[Setting.LOSS_ACCEPTED] == [5]


def test_a_spare_replaces_a_node_that_stays_away() -> None:
    engines = Administered(3, groups=2, balanced=True)
    engines.join(4, NodeState.SPARE)
    assert engines.ask(2, "cluster")["spare_after_s"] == 300
    assert engines.ask(2, "spare-after", 5.0) == {"spare_after_s": 5}
    engines.run(3000)
    assert engines.are_on(1, 2, 3)
    engines.crash(2)
    engines.run_until(lambda: set(engines.state.members) == {1, 3, 4})
    assert engines.are_on(1, 3, 4)


def test_a_refusal_names_the_reason_and_changes_nothing() -> None:
    engines = Administered(3, balanced=True)
    before = engines.state
    for reason, *request in (
        ("there is no node 9", "member-remove", 9, False),
        ("n1 cannot replace itself", "member-replace", 1, 1),
        ("n1 is running", "member-replace", 1, 0),
        ("n1 and n2 are both running members", "member-replace", 1, 2),
        ("at least one group must remain", "group-remove", -1, 1),
        ("group 0 keeps the cluster's state", "group-remove", 0, 1),
        ("there is no group 9", "group-split", 9),
        ("there is no group 9", "group-remove", -1, 9),
        ("are no slots", "slot-move", 1, 5, 16384),
        ("other arguments", "slot-move", 1, 5),
        ("a spare waits at least 1 s", "spare-after", 0.5),
    ):
        assert reason in engines.ask(2, *request)
    assert engines.state == before


def test_a_split_while_paused_with_slots_half_moved_names_the_command_that_goes_on() -> None:
    engines = Administered(1, groups=2, replicas=1, balanced=True)
    engines.log(setting_record("slots", "even"))
    engines.log(setting_record("paused", True))
    assert "run `quorate resume`" in engines.ask(1, "group-split", 1)


def test_a_node_stays_if_the_others_would_have_no_quorum() -> None:
    engines = Administered(3, balanced=True)
    engines.crash(3)
    engines.run(2000)
    assert "n3 cannot be reached: without n2" in engines.ask(1, "member-remove", 2, False)
    assert engines.state.members[NodeId(2)].state == NodeState.ACTIVE


def test_an_emptied_group_disappears_once_its_slots_have_moved() -> None:
    engines = Administered(3, groups=2, balanced=True)
    assert engines.ask(1, "group-add", 1) == {"groups": [3]}
    engines.run_until(lambda: engines.state.settings == {})
    assert len(engines.state.shard_map.slots_of(3)) == 5461
    engines.ask(2, "group-remove", 1, 3)
    engines.run_until(lambda: GroupId(3) not in engines.state.placements and not engines.state.settings)
    assert len(engines.state.shard_map.slots_of(1)) > 10_000
    before = engines.state
    assert engines.ask(2, "group-remove", 1, 3) == {"groups": [3], "target": 1}  # repeated
    assert engines.state == before


def test_a_removal_names_the_others_that_are_under_way() -> None:
    engines = Administered(3, groups=8, balanced=True)
    assert engines.ask(1, "member-remove", 3, False) == {"node": 3, "name": "n3", "state": "leaving"}
    assert engines.ask(1, "member-remove", 2, False)["also_leaving"] == [3]
