"""Nodes that share a computer never get two voters of a group, and come and go together."""

import random
from collections import Counter

import pytest

from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.shards.engine.balancing.planner import place_new_group, plan
from quorate.shards.engine.balancing.preview import simulate_steps
from quorate.shards.engine.balancing.steps import Limits, Observations
from quorate.shards.engine.health.readiness import find_groups_awaiting_replica
from quorate.shards.replica.system.hosts import host_of_node, process_name
from quorate.shards.replica.system.state import NodeState, PlacedReplica, ReplicaRole
from tests.helpers.chance import TIMES
from tests.helpers.planned_clusters import CALM, MANY, apart, become, counts, founded, joined
from tests.unit.shards.engine.balancing.planned_hosts import (
    broken,
    names,
    nodes_of,
    renamed,
    settled,
    voters,
    with_processes,
)


def of_computers(count, processes, groups, **options):
    state = founded(count, groups, min(3, count), **options)
    for number in range(1, count + 1):
        state = with_processes(state, f"n{number}", processes)
    return state


def scattered(chance):
    """A cluster whose voters are anywhere."""
    state = founded(count := chance.randint(1, 6), 6, min(3, count))
    for number in range(1, count + 1):
        state = with_processes(state, f"n{number}", chance.randint(1, 3))
    zones, nodes = "abc"[: chance.randint(1, 3)], list(state.members)
    members = {
        node: one._replace(labels=(("zone", chance.choice(zones)),)) for node, one in state.members.items()
    }
    ids, placements = iter(range(1000, 2000)), {}
    for group in state.placements:
        voting = chance.sample(nodes, chance.randint(1, min(5, len(nodes))))
        placements[group] = tuple(
            PlacedReplica(next(ids), node, ReplicaRole.VOTER if node in voting else ReplicaRole.LEARNER)
            for node in (nodes if group == SYSTEM_GROUP else voting)
        )
    return state._replace(members=members, placements=placements, next_replica=2000)


def test_the_balancer_repairs_every_broken_rule_however_it_arose():
    seen = set()
    for seed in range(150 * TIMES):
        state = scattered(random.Random(seed))
        seen |= broken(state)
        for _ in range(100):
            state = simulate_steps(state, steps := plan(state, CALM, MANY))
            if not steps:
                break
        assert (steps, broken(state)) == ([], set()), seed
    assert seen == {"hosts", "copies", "zones"}


def leaders_by_computer(state):
    found = Counter()
    for node, count in counts(state, leaders=True).items():
        found[host_of_node(names(state)[node])] += count
    return found


@pytest.mark.parametrize(("count", "processes", "groups"), [(1, 4, 16), (3, 4, 16), (3, 6, 36), (5, 2, 20)])
def test_computers_share_leaders_evenly_and_so_do_their_processes(count, processes, groups):
    state = settled(of_computers(count, processes, groups))
    assert {len(placed) for group, placed in state.placements.items() if group} == {min(3, count)}
    assert apart(counts(state)) <= 1
    assert apart(leaders_by_computer(state)) <= 1
    assert apart(counts(state, leaders=True)) <= 1
    assert sorted(voters(state, state.placements[SYSTEM_GROUP])) == [f"n{n + 1}" for n in range(count)]
    for nodes in place_new_group(state, CALM, 8):
        assert len({host_of_node(names(state)[node]) for node in nodes}) == len(nodes) == min(3, count)


def test_a_spare_takes_over_from_a_whole_computer_and_not_from_one_process():
    state = joined(settled(of_computers(3, 3, 12)), 2, state=NodeState.SPARE)
    lost = nodes_of(state, "n2")
    assert plan(state, Observations(dict.fromkeys(lost[:2], 300.0), None, {}), MANY) == []
    state = settled(state, Observations(dict.fromkeys(lost, 300.0), None, {}))
    assert not nodes_of(state, "n2")
    assert [member.state for member in state.members.values()].count(NodeState.SPARE) == 1
    assert {len(voters(state, placed)) for placed in state.placements.values()} == {3}


@pytest.mark.parametrize(
    ("source", "target"), [("n3", "n3+2"), ("n3+2", "n3"), ("n3.3", "n3")], ids=["up", "down", "lost twice"]
)
def test_the_successor_of_a_host_that_was_lost_during_a_move_waits_for_its_replica(source, target):
    state = renamed(renamed(joined(founded(3, 1), 1), 3, source), 4, target)
    *others, old = state.placements[1]
    moving = (*others, PlacedReplica(state.next_replica, 4), old._replace(role=ReplicaRole.LEAVING))
    state = state._replace(placements={**state.placements, 1: moving}, next_replica=state.next_replica + 1)
    state = become(become(state, 3, state=NodeState.LOST), 4, state=NodeState.LOST)
    away = Observations({3: 1.0, 4: 1.0}, None, {})
    assert [step.reason for step in plan(state, away, MANY) if step.group == 1] == []

    first = 3 if source == "n3" else 4
    state = renamed(renamed(joined(state, 1), first, f"n3.{first}"), 5, "n3")
    assert 1 in find_groups_awaiting_replica(state, 5)
    [step] = [step for step in plan(state, away, MANY) if step.group == 1]
    assert 1 in find_groups_awaiting_replica(state._replace(placements={1: step.placed}), 5)
    state = settled(state, away)
    assert sorted(voters(state, state.placements[1])) == ["n1", "n2", "n3"]
    assert find_groups_awaiting_replica(state, 5) == []


def test_a_process_that_joins_as_its_computer_leaves_goes_with_it():
    state = become(with_processes(founded(4, 8), "n4", 2), 4, state=NodeState.LEAVING)
    assert set(settled(state).members) == {1, 2, 3}


@pytest.mark.parametrize("seed", range(10 * TIMES))
def test_no_series_of_changes_gives_a_computer_two_voters_or_a_group_too_few(seed):
    dice = random.Random(seed)
    state = of_computers(3, dice.randint(1, 4), 12, zones=dice.choice((0, 3)), together=dice.random() < 0.2)
    for _ in range(8):
        computers = sorted({host_of_node(name) for name in names(state).values()})
        computer = dice.choice(computers)
        own, change, away = nodes_of(state, computer), dice.randrange(5), {}
        if change == 0:
            state = joined(state, 1)
        elif change == 1 and names(state)[own[-1]] == process_name(computer, len(own)):
            state = with_processes(state, computer, len(own) + dice.randint(1, 3))
        elif change == 2 and len(own) > 1:
            state = become(state, own[-1], state=dice.choice((NodeState.LEAVING, NodeState.LOST)))
        elif change > 2 and len(computers) > 3:
            for node in own:
                state = become(state, node, state=NodeState.LEAVING if change == 3 else NodeState.LOST)
            if change == 4:
                away, state = {NodeId(node): 10.0 for node in own}, joined(state, 1)
        state = settled(state, Observations(away, None, {}), Limits() if dice.random() < 0.5 else MANY)
        assert {member.state for member in state.members.values()} == {NodeState.ACTIVE}
        for group, placed in state.placements.items():
            assert len(voters(state, placed)) in ((3,) if group else (3, 4, 5))
