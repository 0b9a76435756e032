"""The balancer's plans settle in a cluster that is even, spread over zones and free of lost nodes. No step
costs a group its quorum."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from quorate.primitives.wire.ids import SLOTS, SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import ReplicaId
from quorate.shards.engine.balancing.planner import place_new_group, plan
from quorate.shards.engine.balancing.preview import preview_plan, simulate_steps
from quorate.shards.engine.balancing.steps import Limits, Observations, voters_sum
from quorate.shards.replica.system.state import NodeState, PlacedReplica, ReplicaRole
from tests.helpers.chance import TIMES
from tests.helpers.planned_clusters import CALM, MANY, apart, become, counts, founded, joined, settled


@pytest.mark.parametrize(("nodes", "groups", "replicas"), [(1, 4, 1), (3, 16, 3), (5, 20, 3), (5, 10, 5)])
@pytest.mark.parametrize("together", [False, True])
def test_a_new_cluster_gets_no_steps(nodes: int, groups: int, replicas: int, together: bool) -> None:
    state = founded(nodes, groups, replicas, together=together)
    if replicas == 5:
        state = state._replace(settings={**state.settings, "replicas": 5})
    assert plan(state, CALM, MANY) == []


def test_a_cluster_of_one_grows_to_three_replicas() -> None:
    state, _ = settled(joined(founded(1, 8, 1), 2))
    assert all(len(placed) == 3 for placed in state.placements.values())
    assert all(one.role == ReplicaRole.VOTER for placed in state.placements.values() for one in placed)
    assert apart(counts(state, leaders=True)) <= 1


def test_few_replicas_move_when_nodes_join() -> None:
    state, steps = settled(joined(founded(3, 16), 2))
    assert set(counts(state).values()) <= {9, 10}
    assert apart(counts(state, leaders=True)) <= 1
    moved = [step for step in steps if any(not one.replica for one in step.placed)]
    assert len(moved) == 18


def test_a_leaving_node_is_emptied_and_forgotten() -> None:
    state, steps = settled(become(founded(5, 16), 4, state=NodeState.LEAVING))
    assert 4 not in state.members
    assert apart(counts(state)) <= 1 and apart(counts(state, leaders=True)) <= 1
    assert steps[-1].reason == "n4 has no replicas any more"


def test_three_nodes_shrink_to_one() -> None:
    state, _ = settled(become(founded(3, 4), 3, state=NodeState.LEAVING))
    state, _ = settled(become(state, 2, state=NodeState.LEAVING))
    assert list(state.members) == [1]
    assert all([one.node for one in placed] == [1] for placed in state.placements.values())


def test_a_lost_node_is_replaced_by_the_one_that_takes_over() -> None:
    state = become(joined(founded(4, 16), 1), 2, state=NodeState.LOST)
    before = {group for group, placed in state.placements.items() if any(one.node == 2 for one in placed)}
    state = become(state, 5, takes_over=NodeId(2))
    state, _ = settled(state, Observations({NodeId(2): 10.0}, None, {}))
    assert 2 not in state.members
    assert {
        group for group, placed in state.placements.items() if any(one.node == 5 for one in placed)
    } >= before


@pytest.mark.parametrize("replicas", [3, 5])
@pytest.mark.parametrize("nodes", [3, 4, 5, 6])
def test_a_lost_node_leaves_though_its_successor_got_replicas_before_it_was_named(nodes, replicas) -> None:
    state = founded(nodes, 4, min(nodes, replicas))._replace(settings={"replicas": replicas})
    state, _ = settled(joined(settled(state)[0], 1))
    state = become(become(state, 3, state=NodeState.LOST), nodes + 1, takes_over=NodeId(3))
    state, _ = settled(state, Observations({NodeId(3): 10.0}, None, {}))
    assert set(state.members) == set(range(1, nodes + 2)) - {3}
    assert set(map(len, (state.placements[GroupId(at)] for at in range(1, 5)))) == {min(nodes, replicas)}


def test_a_lost_node_keeps_its_place_until_another_joins() -> None:
    away = Observations({NodeId(3): 10.0}, None, {})
    state = become(founded(3, 8), 3, state=NodeState.LOST)
    assert plan(state, away, MANY) == []
    state, _ = settled(joined(state, 1), away)
    assert set(state.members) == {1, 2, 4} and set(counts(state).values()) == {8}


def test_a_lost_node_with_a_last_copy_learns_in_group_0_until_it_has_handed_that_over() -> None:
    state = become(joined(founded(3, 3, replicas=1), 1), 3, state=NodeState.LOST)
    state = state._replace(settings={"replicas": 1})
    state, _ = settled(state, Observations({NodeId(3): 10.0}, None, {}))
    assert [one.role for one in state.placements[SYSTEM_GROUP] if one.node == 3] == [ReplicaRole.LEARNER]
    state, _ = settled(state)
    assert set(state.members) == {1, 2, 4}


def test_a_spare_takes_over_once_a_node_is_away_for_long() -> None:
    state = joined(founded(3, 8), 1, state=NodeState.SPARE)
    assert plan(state, CALM, MANY) == []
    assert plan(state, Observations({NodeId(2): 299.0}, None, {}), MANY) == []
    state, _ = settled(state, Observations({NodeId(2): 300.0}, None, {}))
    assert set(state.members) == {1, 3, 4} and set(counts(state).values()) == {8}


def test_no_spare_takes_over_from_a_node_that_a_group_needs_for_its_majority() -> None:
    state = joined(founded(3, 3, replicas=1), 1, state=NodeState.SPARE)
    steps = plan(state, Observations({NodeId(2): 300.0}, None, {}), MANY)
    assert not [step for step in steps if "spare" in step.reason]


def test_a_step_never_costs_a_quorum() -> None:
    """Node 3 is down, so removing node 2 must wait, although nodes 1 and 3 would be enough later."""
    state = become(founded(3, 8), 2, state=NodeState.LEAVING)
    assert plan(state, Observations({NodeId(3): 1.0}, None, {}), MANY) == []


def test_a_group_that_has_not_reported_its_last_change_is_left_alone() -> None:
    state = joined(founded(3, 16), 2)
    reported = {group: voters_sum(placed) for group, placed in state.placements.items()}
    assert {step.group for step in plan(state, Observations({}, reported, {}), MANY)} > {SYSTEM_GROUP}
    del reported[GroupId(1)], reported[SYSTEM_GROUP]
    reported[GroupId(2)] = 0
    steps = plan(state, Observations({}, reported, {}), MANY)
    assert steps and not {0, 1, 2} & {step.group for step in steps}


def test_another_node_gets_a_new_replica_whose_node_is_gone() -> None:
    state, group = joined(founded(3, 1), 2), GroupId(1)
    one, two, three = state.placements[group]
    new = PlacedReplica(ReplicaId(state.next_replica), NodeId(4))
    placed = (one, two, new, three._replace(role=ReplicaRole.LEAVING))
    state = state._replace(
        placements={**state.placements, group: placed}, next_replica=state.next_replica + 1
    )
    reported = {group: 0}
    assert plan(state, Observations({NodeId(4): 29.0}, reported, {}), MANY) == []
    (step,) = plan(state, Observations({NodeId(4): 30.0}, reported, {}), MANY)
    roles = {placed.node: placed.role for placed in step.placed}
    assert [node for node, role in roles.items() if role == ReplicaRole.VOTER] == [1, 2, 5]


@pytest.mark.parametrize("leaves", [NodeState.LEAVING, NodeState.LOST])
@pytest.mark.parametrize(
    ("others", "source", "voters"),
    [(0, NodeState.ACTIVE, [1, 2, 3]), (0, NodeState.LEAVING, [1, 2]), (1, NodeState.LEAVING, [1, 2, 5])],
)
def test_no_group_waits_for_a_new_replica_on_a_node_that_is_being_removed(
    leaves: int, others: int, source: int, voters: list[int]
) -> None:
    """Node 4 is connected, but may be unable to take the data."""
    state, group = joined(founded(3, 1), 1 + others), GroupId(1)
    one, two, three = state.placements[group]
    new = PlacedReplica(ReplicaId(state.next_replica), NodeId(4))
    placed = (one, two, new, three._replace(role=ReplicaRole.LEAVING))
    state = become(become(state, 3, state=source), 4, state=leaves)._replace(
        placements={**state.placements, group: placed}, next_replica=state.next_replica + 1
    )
    (step,) = plan(state, Observations({}, {group: 0}, {}), MANY)
    assert sorted(one.node for one in step.placed if one.role == ReplicaRole.VOTER) == voters


def test_few_replicas_are_on_their_way_to_a_node() -> None:
    state = joined(founded(3, 160), 1)
    reported = {group: voters_sum(placed) for group, placed in state.placements.items()}
    steps = plan(state, Observations({}, reported, {}), Limits(incoming=4))
    assert sum(any(not one.replica for one in step.placed) for step in steps) == 4


def test_each_group_is_spread_over_zones() -> None:
    state, _ = settled(founded(9, 90, zones=3))
    for group, placed in state.placements.items():
        zones = Counter(dict(state.members[one.node].labels)["zone"] for one in placed)
        assert apart(zones) <= 1 and len(zones) == 3, group
    assert apart(counts(state)) <= 1 and apart(counts(state, leaders=True)) <= 1


def test_group_0_votes_in_every_zone() -> None:
    state = joined(founded(3, 3), 3, labels=(("zone", "b"),))
    state, _ = settled(joined(state, 3, labels=(("zone", "c"),)))
    voters = [one for one in state.placements[SYSTEM_GROUP] if one.role == ReplicaRole.VOTER]
    zones = Counter(dict(state.members[one.node].labels).get("zone") for one in voters)
    assert sorted(zones.values()) == [1, 2, 2] and len(state.placements[SYSTEM_GROUP]) == 9


def test_busy_groups_get_different_leaders() -> None:
    state = founded(3, 12)
    busy = {group: 10_000 for group, placed in state.placements.items() if group and placed[0].node == 1}
    state, _ = settled(state, Observations({}, None, busy))
    load = Counter(state.placements[group][0].node for group in busy)
    assert apart(load) <= 1 and apart(counts(state, leaders=True)) == 0


def test_one_node_goes_on_leading_all_groups_if_the_cluster_was_founded_so() -> None:
    state, _ = settled(joined(founded(3, 16, together=True), 2))
    assert counts(state, leaders=True)[NodeId(1)] == 16
    state, _ = settled(become(state, 1, state=NodeState.LEAVING))
    assert sorted(counts(state, leaders=True).values()) == [0, 0, 0, 16]


def test_new_groups_go_to_the_emptiest_nodes() -> None:
    state = joined(founded(3, 16), 3)
    assert {node for nodes in place_new_group(state, CALM, 2) for node in nodes} == {4, 5, 6}
    firsts = Counter(nodes[0] for nodes in place_new_group(state, CALM, 6))
    assert max(firsts.values()) == 2


def test_slots_are_evened_out_on_request_and_then_rest() -> None:
    state = founded(3, 16)
    state = state._replace(placements={**state.placements, GroupId(17): state.placements[GroupId(2)]})
    assert plan(state, CALM, MANY) == []
    state, steps = settled(state._replace(settings={"slots": "even"}), limits=Limits())
    assert apart(Counter(state.shard_map.owners)) <= 1  # type: ignore[arg-type]
    assert state.settings == {} and len(steps) == 17


def test_new_groups_get_their_slots_in_few_moves_and_partitions_stay_apart() -> None:
    state = founded(3, 16)
    more = {GroupId(group): state.placements[GroupId(1)] for group in range(17, 65)}
    state = state._replace(placements={**state.placements, **more}, settings={"slots": "even"})
    state, steps = settled(state)
    assert sum(step.group is None for step in steps) == 48 + 1
    owners = state.shard_map.owners
    assert all(len(set(owners[first : first + 64])) == 64 for first in range(0, SLOTS, 64))


def test_a_group_is_emptied_into_another_and_removed() -> None:
    state, _ = settled(founded(3, 4)._replace(settings={"empty-group-4": 2}), limits=Limits())
    assert Counter(state.shard_map.owners) == {1: 4096, 2: 8192, 3: 4096}
    assert 4 not in state.placements and state.settings == {}


@pytest.mark.parametrize("seed", range(6 * TIMES))
def test_every_cluster_settles(seed: int) -> None:
    """Nodes join, leave, get lost and are down, in clusters of up to 100 nodes with thousands of groups."""
    draw = random.Random(seed)
    nodes = draw.choice([1, 2, 3, 4, 5, 7, 12, 40, 100])
    groups = draw.choice([1, 5, 16, 200]) if nodes < 40 else draw.choice([1000, 3000])
    state = founded(
        nodes, groups, min(nodes, 3), zones=draw.choice([0, 0, 2, 3, 5]), together=draw.random() < 0.2
    )
    for _ in range(3):
        state = joined(state, draw.randrange(0, 4), labels=(("zone", f"z{draw.randrange(4)}"),))
        for node in draw.sample(sorted(state.members), min(len(state.members) - 1, draw.randrange(3))):
            state = become(
                state, node, state=draw.choice([NodeState.LEAVING, NodeState.LOST, NodeState.SPARE])
            )
        active = [node for node, member in state.members.items() if member.state == NodeState.ACTIVE]
        away = {node: draw.uniform(0, 600) for node in state.members if node not in active}
        load = {group: draw.randrange(5000) for group in state.placements if draw.random() < 0.1}
        limits = Limits(incoming=draw.choice([4, 50]) if groups < 1000 else 500, placements=2000)
        state, _ = settled(state, Observations(away, None, load), limits)
    if not any(member.state for member in state.members.values()) and not state.settings:
        assert apart(counts(state, leaders=True)) <= 1
        if not any(member.labels for member in state.members.values()):
            assert apart(counts(state)) <= 1


def test_a_dry_run_lists_every_step() -> None:
    state = joined(founded(3, 16), 1)
    steps = preview_plan(state, CALM, 1000)
    assert plan(simulate_steps(state, steps), CALM, MANY) == []


def test_no_group_loses_a_replica_while_no_node_stays() -> None:
    """A stored state may have the removals of all nodes."""
    state = founded(3, 4)
    for node in (1, 2, 3):
        state = become(state, node, state=NodeState.LEAVING)
    assert settled(state)[0].placements == state.placements
