"""Replicas move between nodes: groups get the members that group 0 wants, and nodes create and destroy
replicas."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.disk import SimBatch
from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.primitives.wire.records import Register, encode_register
from quorate.raftgroup.types import Index, Membership, Message, MessageKind, ReplicaId, Role, Term
from quorate.shards.engine.jobs.member_steps import matches_placement, next_membership
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.interfaces.store import ReplicaIdentity
from quorate.shards.replica.messages.wire import encode_raft
from quorate.shards.replica.system.records import member_record, setting_record
from quorate.shards.replica.system.state import Member, NodeState, PlacedReplica, Setting
from tests.helpers.growing_engines import LEARNER, LEAVING, VOTER, Growing
from tests.helpers.stepped_engines import GROUP


def moved() -> Growing:
    """The group's replica on node 3 has moved to node 4, which has joined."""
    engines = Growing()
    engines.write(5)
    engines.join(4)
    engines.place(GROUP, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    engines.run_until_placed(GROUP, [1, 2, 4])
    return engines


def test_a_replica_moves_to_a_new_node_and_the_old_one_is_destroyed() -> None:
    engines = moved()
    membership = engines.leader.groups[GROUP].replica.membership
    placed = engines.state.placements[GROUP]
    assert sorted(membership.incoming) == sorted(one.replica for one in placed)
    assert not (membership.outgoing or membership.learners)
    image = engines.disks[NodeId(3)].live
    assert GROUP not in image.replicas and not any(group == GROUP for group, _ in image.rows)
    engines.write(5)
    engines.run(1000)
    assert len({engines.disks[NodeId(node)].live.applied[GROUP][0] for node in (1, 2, 4)}) == 1
    assert SYSTEM_GROUP in engines.up[NodeId(3)].groups


def test_a_cluster_of_one_node_grows_to_three_and_its_first_node_leaves() -> None:
    engines = Growing(1, replicas=1)
    engines.write(5)
    engines.join(2)
    engines.join(3)
    for group in (SYSTEM_GROUP, GROUP):
        engines.place(group, {1: VOTER, 2: VOTER, 3: VOTER})
        engines.run_until_placed(group, [1, 2, 3])
    engines.write(5)
    for group in (GROUP, SYSTEM_GROUP):
        engines.place(group, {1: LEAVING, 2: VOTER, 3: VOTER})
        engines.run_until_listed(group, [2, 3])
    engines.crash(1)
    engines.write(5)
    engines.run(500)
    assert len(engines.leader.groups[GROUP].applier.sessions) == 15


def test_the_only_replica_of_a_group_moves() -> None:
    engines = Growing(2, replicas=1)
    engines.write(5)
    [node] = engines.members(GROUP)
    engines.place(GROUP, {node: LEAVING, 3 - node: VOTER})
    engines.run_until_placed(GROUP, [3 - node])
    engines.write(5)
    assert len(engines.leader.groups[GROUP].applier.sessions) == 10


def test_a_leader_hands_over_before_its_replica_leaves() -> None:
    engines = Growing()
    engines.join(4)
    leader = engines.leader
    term = leader.groups[GROUP].replica.term
    others = [node for node in (1, 2, 3) if node != leader.node]
    engines.place(GROUP, {leader.node: LEAVING, 4: VOTER, others[0]: VOTER, others[1]: VOTER})
    while engines.holders(GROUP) != {4, *others}:
        engines.run(5)
    assert engines.leader.node != leader.node
    assert engines.leader.groups[GROUP].replica.term == term + 1


def test_leaderships_leave_a_node_that_leaves_and_come_back_if_that_is_cancelled() -> None:
    engines = Growing()
    engines.run(10_000)
    assert engines.leading(1) == {SYSTEM_GROUP, GROUP}
    active, leaving = Member(NodeId(1)), Member(NodeId(1), NodeState.LEAVING)
    engines.log(member_record(active, leaving))
    engines.run(1500)
    assert not engines.leading(1)
    engines.run(30_000)
    assert not engines.leading(1)
    engines.log(member_record(leaving, active))
    engines.log(setting_record(Setting.PAUSED, False))
    engines.run(40_000)
    assert engines.leading(1) == {SYSTEM_GROUP, GROUP}


def test_the_first_voter_of_a_placement_leads() -> None:
    engines = Growing()
    engines.place(GROUP, {3: LEARNER, 2: VOTER, 1: VOTER})
    engines.log(setting_record(Setting.PAUSED, False))
    engines.run(15_000)
    assert engines.leader.node == 2


def test_no_write_waits_long_while_all_replicas_move() -> None:
    engines = Growing()
    engines.join(4)
    engines.join(5)
    engines.run(8000)
    engines.place(GROUP, {5: VOTER, 4: VOTER, 1: LEAVING, 2: LEAVING, 3: LEAVING})
    answers: list[tuple[int, int]] = []
    for engine in engines.up.values():
        answered = engine._answer_handlers
        answered[NodePart.OPENINGS] = lambda origin, answer: answers.append((origin.request, answer[0]))
    waiting: dict[int, int] = {}
    unsent: list[int] = []
    longest_ms = written = 0
    for number in range(1500):
        waiting[number] = engines.clock.now_ms
        unsent.append(number)
        leaders = [one for one in engines.up.values() if GROUP in one.groups and one.groups[GROUP].leads]
        for request in unsent if leaders else ():
            record = encode_register(Register(request.to_bytes(16, "little"), 1, 60_000))
            leaders[0].routing.route(Origin(leaders[0].node, NodePart.OPENINGS, request), GROUP, record)
        unsent = [] if leaders else unsent
        engines.sleep(1)
        for request, code in answers:
            if code == Code.OK:
                longest_ms = max(longest_ms, engines.clock.now_ms - waiting.pop(request))
                written += 1
            else:
                unsent.append(request)
        answers.clear()
    assert engines.members(GROUP) == [5, 4] and engines.holders(GROUP) == {4, 5}
    assert written > 1450 and longest_ms < 100


def test_a_node_whose_disk_is_lost_is_replaced_under_a_new_id() -> None:
    engines = Growing()
    engines.write(5)
    engines.crash(3)
    lost = {placed.replica for placed in engines.state.placements[GROUP] if placed.node == 3}
    engines.join(4)
    engines.place(GROUP, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    engines.run_until_placed(GROUP, [1, 2, 4])
    engines.crash(1)
    engines.write(5)
    assert not lost & {*engines.leader.groups[GROUP].replica.membership.incoming}


def test_no_change_begins_that_would_cost_the_quorum() -> None:
    engines = Growing()
    engines.crash(2)
    engines.place(GROUP, {1: VOTER, 2: VOTER, 3: LEAVING})
    engines.run(3000)
    assert engines.members(GROUP) == [1, 2, 3]
    assert len(engines.leader.groups[GROUP].replica.membership.incoming) == 3
    assert engines.leader._jobs.members.list_unfinished() == [GROUP]
    engines.start(2)
    engines.run_until_placed(GROUP, [1, 2])
    assert engines.leader._jobs.members.list_unfinished() == []


def test_a_replica_replaces_another_only_when_it_has_all_that_was_committed_before() -> None:
    engines = Growing()
    engines.join(4)
    engines.place(GROUP, {1: VOTER, 2: VOTER, 3: VOTER, 4: LEARNER})
    engines.run_until_placed(GROUP, [1, 2, 3, 4])
    engines.run(200)
    engines.lost_sections.update((NodeId(node), NodeId(4)) for node in (1, 2, 3))
    engines.write(1)
    before = engines.leader.groups[GROUP].replica.membership
    engines.place(GROUP, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    engines.run(1000)
    assert engines.leader.groups[GROUP].replica.membership == before
    engines.lost_sections.clear()
    engines.run_until_placed(GROUP, [1, 2, 4])


def test_a_new_voter_that_is_lost_before_it_caught_up_is_replaced() -> None:
    engines = Growing()
    engines.join(4)
    engines.join(5)
    engines.crash(4)
    engines.place(GROUP, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    engines.run(1000)
    assert engines.members(GROUP) == [1, 2, 4, 3]
    engines.place(GROUP, {1: VOTER, 2: VOTER, 5: VOTER, 3: LEAVING, 4: LEAVING})
    engines.run_until_placed(GROUP, [1, 2, 5])


def test_a_voter_of_group_0_becomes_a_learner_and_a_voter_again() -> None:
    engines = Growing()
    for role in (LEARNER, VOTER):
        engines.place(SYSTEM_GROUP, {1: VOTER, 2: VOTER, 3: role})
        engines.run(500)
        wanted = engines.state.placements[SYSTEM_GROUP]
        for engine in engines.up.values():
            assert matches_placement(engine.groups[SYSTEM_GROUP].replica.membership, wanted)


# --- What must not come back
# ---------------------------------------------------------------------------------


def test_late_messages_do_not_bring_a_destroyed_replica_back() -> None:
    engines = moved()
    there = engines.up[NodeId(3)]
    destroyed = engines.disks[NodeId(3)].live.tombstones[GROUP]
    for kind in (MessageKind.APPEND, MessageKind.HEARTBEAT, MessageKind.VOTE, MessageKind.PRE_VOTE):
        late = Message(kind, ReplicaId(4), destroyed, Term(99), index=Index(1), log_term=Term(1))
        there.peer_sections(NodeId(1), encode_raft(GROUP, late))
    engines.run(500)
    assert GROUP not in there.groups and GROUP not in engines.disks[NodeId(3)].live.replicas


def test_an_old_state_of_group_0_does_not_bring_a_destroyed_replica_back() -> None:
    """The state is written later than the destruction, so it is older after a crash."""
    engines = Growing()
    engines.join(4)
    engines.run(1000)
    engines.place(GROUP, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    while GROUP in engines.up[NodeId(3)].groups:
        engines.run(5)
    engines.crash(3, kept=True)
    engines.start(3)
    there = engines.up[NodeId(3)]
    assert there.cluster is not None and 3 in [one.node for one in there.cluster.placements[GROUP]]
    assert GROUP not in there.groups
    engines.run(500)
    assert GROUP not in there.groups


def test_a_node_gets_a_new_replica_of_a_group_that_it_had_before() -> None:
    """The replica goes back and forth between nodes 3 and 4. The receiving node crashes at each step between
    the destruction of its old replica and the installation of a snapshot, with and without its unsynced
    writes."""
    engines = moved()
    present, other = 4, 3
    for steps in range(2, 62, 10):
        engines.write(5)
        former = engines.disks[NodeId(other)].live.tombstones[GROUP]
        engines.place(GROUP, {1: VOTER, 2: VOTER, other: VOTER, present: LEAVING})
        for _ in range(steps):
            engines.clock.now_ms += 5
            for node in list(engines.up):
                engines.turn(node)
        engines.crash(other, kept=steps % 20 == 2)
        engines.start(other)
        engines.run_until_placed(GROUP, [1, 2, other])
        assert engines.up[NodeId(other)].groups[GROUP].replica.id > former
        present, other = other, present
    engines.crash(1)
    engines.write(1)
    engines.run(300)
    assert len(engines.leader.groups[GROUP].applier.sessions) == 5 + 6 * 5 + 1


def test_a_replica_that_is_removed_while_it_receives_a_snapshot_leaves_nothing_behind() -> None:
    engines = Growing()
    engines.write(30)
    engines.join(4)
    there = engines.up[NodeId(4)]
    for rounds in range(4, 40, 5):
        engines.place(GROUP, {1: VOTER, 2: VOTER, 3: VOTER, 4: LEARNER})
        for _ in range(rounds):
            engines.clock.now_ms += 5
            for node in list(engines.up):
                engines.turn(node)
        engines.place(GROUP, {1: VOTER, 2: VOTER, 3: VOTER, 4: LEAVING})
        engines.run_until_placed(GROUP, [1, 2, 3])
        engines.run(100)
        assert all(engine.snapshots.is_idle for engine in engines.up.values())
        assert not any(group == GROUP for group, _ in engines.disks[there.node].live.rows)


def test_a_new_replica_waits_until_a_stalled_store_has_destroyed_the_old_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    engines = moved()
    disk, there = engines.disks[NodeId(4)], engines.up[NodeId(4)]
    former, destroy = there.groups[GROUP].replica.id, SimBatch.destroy

    def refused(batch: SimBatch, replica: ReplicaIdentity) -> None:
        destroy(batch, replica)
        disk.refusing = True

    monkeypatch.setattr(SimBatch, "destroy", refused)
    engines.place(GROUP, {1: VOTER, 2: VOTER, 3: VOTER, 4: LEAVING})
    engines.run_until_placed(GROUP, [1, 2, 3])
    assert disk.refusing and GROUP in disk.live.replicas
    monkeypatch.undo()
    engines.place(GROUP, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    engines.run(500)
    assert GROUP not in there.groups
    disk.refusing = False
    engines.run_until_placed(GROUP, [1, 2, 4])
    assert disk.live.tombstones[GROUP] == former < there.groups[GROUP].replica.id


def test_a_replica_created_late_from_an_old_state_is_harmless() -> None:
    """Node 3 is down from before the group exists until its replica there was replaced."""
    engines = Growing()
    engines.join(4)
    engines.run(1000)
    engines.crash(3)
    group = engines.create_group([1, 2, 3])
    engines.run(1000)
    engines.place(group, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    engines.run_until_placed(group, [1, 2, 4])
    term = engines.leader_of(group).groups[group].replica.term
    engines.lost_sections = {(NodeId(node), NodeId(3)) for node in (1, 2, 4)}
    engines.start(3)
    engines.run(2000)
    engines.lost_sections.clear()
    for node in (1, 2, 4):
        engines.reconnect(node, 3)
    engines.run_until_placed(group, [1, 2, 4])
    assert engines.leader_of(group).groups[group].replica.term == term


def test_a_learner_votes_when_asked_since_it_may_have_been_promoted() -> None:
    engines = Growing()
    engines.join(4)
    engines.run(500)
    learner = engines.up[NodeId(4)].groups[SYSTEM_GROUP].replica
    assert not learner.is_voter and learner.role == Role.FOLLOWER
    for node in (1, 2, 3):
        engines.crash(node)
    engines.run(2000)
    assert learner.role == Role.FOLLOWER, "a learner does not stand for election"
    last = learner.status()
    learner.step(
        Message(
            MessageKind.VOTE,
            ReplicaId(1),
            learner.id,
            Term(last.term + 1),
            index=last.last,
            log_term=last.term,
        )
    )
    assert learner.vote == 1


# --- Steps
# ---------------------------------------------------------------------------------------------------


def placed(*replicas: tuple[int, int]) -> list[PlacedReplica]:
    return [PlacedReplica(ReplicaId(replica), NodeId(replica), role) for replica, role in replicas]


def members(*replicas: int) -> tuple[ReplicaId, ...]:
    return tuple(ReplicaId(replica) for replica in replicas)


def test_steps_from_three_replicas_to_three_others() -> None:
    wanted = placed((4, VOTER), (5, VOTER), (1, VOTER), (2, LEAVING), (3, LEAVING))
    first = Membership(members(1, 2, 3))
    added = next_membership(first, wanted, members(1, 2, 3))
    assert added == Membership(members(1, 2, 3), learners=members(4, 5))
    assert next_membership(added, wanted, members(1, 2, 3, 4)) is None, "replica 5 has not caught up"
    joint = next_membership(added, wanted, members(1, 4, 5))
    assert joint == Membership(members(4, 5, 1), members(1, 2, 3))
    assert next_membership(joint, wanted, members(1, 4, 5)) is None
    last = Membership(members(4, 5, 1))
    assert matches_placement(last, wanted) and not matches_placement(joint, wanted)
    assert next_membership(last, wanted, members(1, 4, 5)) is None


def test_a_placement_that_changes_meanwhile_drops_learners_that_are_not_needed() -> None:
    begun = Membership(members(1, 2, 3), learners=members(4))
    wanted = placed((1, VOTER), (2, VOTER), (3, VOTER), (4, LEAVING))
    assert next_membership(begun, wanted, members(1, 2, 3)) == Membership(members(1, 2, 3))
