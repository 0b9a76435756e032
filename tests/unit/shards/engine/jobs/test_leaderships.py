"""Leaderships return to their preferred nodes after failures, and move away before a planned stop."""

from __future__ import annotations

from quorate.primitives.wire.ids import NodeId
from quorate.raftgroup.membership import encode_membership
from quorate.raftgroup.types import EntryKind, Membership
from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.replica.system.records import placement_record, setting_record
from quorate.shards.replica.system.state import ReplicaRole, Setting
from tests.helpers.stepped_engines import GROUP, Engines


def leading(engines: Engines) -> dict[int, int]:
    """The leader's node of each group."""
    return {
        group: node
        for node, engine in engines.up.items()
        for group, driver in engine.groups.items()
        if driver.leads
    }


def settled() -> Engines:
    """Every group is led by node 1, which all of them prefer."""
    engines = Engines()
    engines.run(8000)
    assert set(leading(engines).values()) == {1}
    return engines


def test_a_leadership_returns_to_the_preferred_node_after_some_seconds() -> None:
    engines = settled()
    engines.crash(1)
    engines.run(2000)
    engines.write(10)
    assert 1 not in leading(engines).values()
    engines.start(1)
    engines.run(4000)
    assert 1 not in leading(engines).values()
    engines.run(6000)
    assert set(leading(engines).values()) == {1}


def test_a_leadership_that_was_moved_by_hand_stays_for_two_seconds() -> None:
    engines = settled()
    driver = engines.up[NodeId(1)].groups[GROUP]
    assert engines.up[NodeId(1)].leaderships._transfer(driver, [NodeId(2)])
    engines.run(200)
    for _ in range(17):
        assert leading(engines)[GROUP] == 2
        engines.run(100)
    engines.run(3000)
    assert leading(engines)[GROUP] == 1


def test_sleeping_followers_do_not_all_start_elections_at_once() -> None:
    engines = Engines()
    for number in (1, 2, 3):  # so that their ticks do not fall together
        engines.crash(number)
        engines.sleep(1000 + 17 * number)
        engines.start(number)
    for trial in range(60):
        engines.sleep(1000 + trial)
        leader, term = engines.leader.node, engines.leader.groups[GROUP].replica.term
        engines.crash(leader)
        engines.sleep(250)
        assert engines.leader.groups[GROUP].replica.term == term + 1, trial
        engines.start(leader)


def test_at_most_one_leadership_a_second_is_transferred() -> None:
    engines = settled()
    engines.crash(1)
    engines.run(2000)
    engines.start(1)
    changes: dict[int, list[int]] = {}
    before = leading(engines)
    for _ in range(120):
        engines.run(100)
        after = leading(engines)
        for group, node in after.items():
            if node == 1 and before.get(group) != 1:
                changes.setdefault(before.get(group, 0), []).append(engines.clock.now_ms)
        before = {**before, **after}
    transfer = [times for times in changes.values() if len(times) > 1]
    assert sum(map(len, changes.values())) == 2
    assert all(times[1] - times[0] >= 900 for times in transfer)


def test_an_unstable_leadership_is_returned_after_growing_pauses() -> None:
    engines = settled()
    balancer = engines.up[NodeId(1)].leaderships
    pauses = []
    for times in range(1, 9):
        balancer._transfers[GROUP] = (0, times)
        pauses.append(balancer._backoff_until_ms(GROUP))
    assert pauses[:4] == [20_000, 40_000, 80_000, 160_000]
    assert pauses[-1] == pauses[4] == 320_000


def test_a_stopping_node_transfers_all_its_leaderships_quickly() -> None:
    engines = settled()
    engines.up[NodeId(1)].leaderships.leave()
    assert engines.up[NodeId(1)].leaderships.is_leaving
    engines.run(200)
    assert not engines.up[NodeId(1)].leaderships.is_leaving
    assert 1 not in leading(engines).values()
    assert len(leading(engines)) == 2


def test_a_stopping_node_does_not_wait_without_a_successor() -> None:
    engines = settled()
    engines.crash(2)
    engines.crash(3)
    engines.run(20)
    engines.up[NodeId(1)].leaderships.leave()
    assert not engines.up[NodeId(1)].leaderships.is_leaving
    engines.run(100)


def test_a_stopping_node_skips_a_successor_with_a_full_disk() -> None:
    engines = settled()
    engines.up[NodeId(2)].disk.shortage = Shortage.LOW
    engines.run(500)
    engines.up[NodeId(1)].leaderships.leave()
    engines.run(200)
    assert set(leading(engines).values()) == {3}


def test_a_preferred_node_with_a_full_disk_is_offered_no_leadership_until_it_has_space() -> None:
    engines = settled()
    engines.up[NodeId(1)].disk.shortage = Shortage.LOW
    engines.run(1500)
    for _ in range(120):
        engines.sleep(200)
        assert leading(engines)[GROUP] != 1
        assert not engines.leader.groups[GROUP].replica.is_handing_over
    engines.up[NodeId(1)].disk.shortage = Shortage.NONE
    engines.sleep(4000)
    assert leading(engines)[GROUP] == 1


def test_a_lagging_replica_gets_no_leadership() -> None:
    engines = settled()
    engines.crash(3)
    engines.run(100)
    driver = engines.up[NodeId(1)].groups[GROUP]
    assert not engines.up[NodeId(2)].groups[GROUP].transfer(NodeId(1))
    engines.write(300)
    assert not driver.transfer(NodeId(3))
    assert driver.transfer(NodeId(2))
    engines.run(200)
    assert leading(engines)[GROUP] == 2


def test_a_joint_membership_ends_by_itself_and_a_learner_catches_up_by_snapshot() -> None:
    engines = settled()
    leader = engines.up[NodeId(1)].groups[GROUP]
    one, two, three = leader.replica.membership.incoming
    engines.crash(3)
    joint = Membership((one, two), (one, two, three), learners_next=(three,))
    assert leader.replica.propose(encode_membership(joint), EntryKind.MEMBERSHIP)
    engines.run(500)
    engines.write(30)
    final = Membership((one, two), learners=(three,))
    assert [engine.groups[GROUP].replica.membership for engine in engines.up.values()] == [final, final]
    engines.crash(2)
    engines.start(2)
    assert engines.up[NodeId(2)].groups[GROUP].replica.membership == final
    # The placement must agree, or the leader would promote the learner again.
    placed = engines.up[NodeId(1)].cluster.placements[GROUP]
    wanted = tuple(one._replace(role=ReplicaRole.LEARNER) if one.replica == three else one for one in placed)
    engines.run(3000)
    for record in (setting_record(Setting.PAUSED, True), placement_record(GROUP, placed, wanted)):
        engines.up[NodeId(1)].propose(record, lambda code, result: None)
    engines.run(500)
    assert engines.up[NodeId(1)].cluster.placements[GROUP] == wanted
    engines.start(3)
    engines.run(2000)
    assert engines.up[NodeId(3)].snapshots.receiver.installed
    assert engines.up[NodeId(3)].groups[GROUP].replica.membership == final
    assert engines.have_met()
    assert not leader.transfer(NodeId(3))
