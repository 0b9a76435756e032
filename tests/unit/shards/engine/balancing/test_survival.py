"""No step lets a group survive less than both before and after the change, whatever the topology."""

from __future__ import annotations

import random
from itertools import combinations

import pytest

from quorate.ops.commands.cluster.copies import describe_loss
from quorate.shards.engine.balancing.nodes import (
    absent_nodes,
    build_node_usages,
    replicas_wanted,
    survival_of,
    zone_by_host,
)
from quorate.shards.engine.balancing.planner import plan_members
from quorate.shards.engine.balancing.preview import preview_plan, simulate_steps
from quorate.shards.engine.balancing.rules import Rules
from quorate.shards.engine.balancing.steps import Limits, Observations
from quorate.shards.engine.balancing.survival import Location, best_survival, compute_survival, critical_zones
from quorate.shards.engine.health.copying import describe_copy_delay, find_disk_space_problems
from quorate.shards.engine.health.placement import describe_absent_nodes
from quorate.shards.replica.interfaces.room import Room
from quorate.shards.replica.system.state import NodeState, PlacedReplica, ReplicaRole
from tests.helpers.chance import TIMES
from tests.helpers.planned_clusters import CALM, MANY, become, counts, founded, joined
from tests.unit.shards.engine.administered import Administered
from tests.unit.shards.engine.balancing.planned_hosts import broken, nodes_of, settled, with_processes


def in_zones(zones, **options):
    state = founded(len(zones), 6, **options)
    for node, zone in enumerate(zones, 1):
        state = become(state, node, labels=(("zone", zone),))
    return settled(state)


def with_setting(state, name, value):
    return state._replace(settings={**state.settings, name: value})


def down(*nodes, seconds=900.0):
    return Observations(dict.fromkeys(nodes, seconds), None, {})


def survivals(state, seen):
    uses = build_node_usages(state, seen)
    return {group: survival_of(placed, uses) for group, placed in state.placements.items()}


def has_majority_without(voters, zones):
    return 2 * sum(voter.is_up and voter.zone not in zones for voter in voters) > len(voters)


def test_the_rule_agrees_with_trying_every_failure_and_every_placement():
    for seed in range(200):
        draw = random.Random(seed)
        hosts = {f"n{number}": draw.choice("abcde") for number in range(draw.randint(1, 7))}
        voters = [Location(*host) for host in hosts.items()]
        copies = draw.randint(1, len(hosts))
        assert best_survival(hosts, copies) == max(map(compute_survival, combinations(voters, copies)))
        assert critical_zones(voters) == {zone for zone in "abcde" if not has_majority_without(voters, zone)}
        voters[0] = voters[0]._replace(is_up=False)
        for count in (1, 2, 3):
            survives = all(has_majority_without(voters, zones) for zones in combinations("abcde", count))
            assert survives == (compute_survival(voters).zones >= count)


def after_an_event(draw, state, zones):
    """The state and the observations after one event. Nodes that were down are back."""
    hosts = sorted(zone_by_host(build_node_usages(state, CALM)))
    nodes, labels = nodes_of(state, draw.choice(hosts)), (("zone", draw.choice(zones)),)
    event = draw.choice(["join", "spare", "replicas", *["leave", "lose", "die", "shrink"] * (len(hosts) > 3)])
    if event in ("join", "spare"):
        return joined(
            state, 1, labels=labels, state=NodeState.SPARE if event == "spare" else NodeState.ACTIVE
        ), CALM
    if event == "replicas":
        return with_setting(state, "replicas", draw.randint(3, max(3, len(hosts)))), CALM
    if event == "shrink":
        return with_setting(state, "replicas", 3), down(*nodes, seconds=1.0)
    if event != "die":
        for node in nodes:
            state = become(state, node, state=NodeState.LEAVING if event == "leave" else NodeState.LOST)
    return state, CALM if event == "leave" else down(*nodes)


def settled_safely(state, seen, limits):
    """Carries out all plans, and checks every placement on the way."""
    history, reasons = [survivals(state, seen)], []
    while steps := plan_members(state, seen, limits):
        state = simulate_steps(state, steps)
        history.append(survivals(state, seen))
        reasons += [step.reason for step in steps]
        assert len(history) < 100, reasons[-5:]
    for group in state.placements:
        for values in zip(*[moment[group] for moment in history], strict=True):
            assert min(values) == min(values[0], values[-1]), (group, values, reasons)
    return state


@pytest.mark.parametrize("seed", range(40 * TIMES))
def test_no_placement_on_the_way_survives_less_than_it_must(seed):
    draw = random.Random(seed)
    zones = "abcde"[: draw.choice([1, 2, 3, 3, 3, 4, 5])]
    state = in_zones(draw.choices(zones, k=draw.randint(3, 7)), together=draw.random() < 0.2)
    state = settled(with_processes(state, "n1", draw.randint(1, 2)))
    limits = Limits(incoming=draw.choice([1, 4]))
    for _ in range(6):
        state, seen = after_an_event(draw, state, zones)
        state = settled_safely(state, seen, limits)
        lost = [node for node, member in state.members.items() if member.state == NodeState.LOST]
        state = settled_safely(state, down(*lost), limits)
        if lost:
            return  # No node is left to take over.
        best = best_survival(zone_by_host(build_node_usages(state, CALM)), replicas_wanted(state))
        system, *others = survivals(state, CALM).values()
        assert set(others) == {best} and not broken(state)
        assert system.zones or not best.zones


@pytest.mark.parametrize(
    ("zones", "spares", "chosen"), [("abc", "ac", 5), ("abc", "dc", 5), ("aba", "ac", 5)]
)
def test_the_spare_takes_over_with_which_groups_survive_the_most(zones, spares, chosen):
    state = in_zones(zones)
    for zone in spares:
        state = joined(state, 1, state=NodeState.SPARE, labels=(("zone", zone),))
    assert set(counts(settled(state, down(3)))) == {1, 2, chosen}


@pytest.mark.parametrize(("zones", "named"), [("aaa", []), ("aba", ["a"]), ("abca", []), ("abcaa", [])])
def test_a_zone_is_named_if_a_group_depends_on_it(zones, named):
    assert Rules(in_zones(zones)).critical_zones() == named


@pytest.mark.parametrize(("leaving", "warns"), [("n3", True), ("n4", False)])
def test_only_the_removal_of_the_last_host_of_a_zone_is_warned_of(leaving, warns):
    hosts = {"n1": "a", "n2": "b", "n3": "c", "n4": "a"}
    before = best_survival(hosts, 3)
    del hosts[leaving]
    assert ("loss of a zone" in describe_loss(before, best_survival(hosts, 3))) == warns


def test_a_dry_run_says_why_replicas_are_copied():
    reasons = [step.reason for step in preview_plan(in_zones("aaaaa"), down(5), 100)]
    assert reasons[0] == "other nodes get the replicas of n5: down for 900 s"
    assert any("since n5 stays down" in reason for reason in reasons)


def test_replicas_are_copied_only_from_one_host_that_is_due_and_only_if_that_helps():
    five = in_zones("aabbc")
    for state, seen in (
        (five, down(1, seconds=899.0)),
        (five, down(1, 2)),
        (with_setting(five, "copy-after", 0.0), down(1)),
        (in_zones("abc"), down(1)),
    ):
        assert not absent_nodes(settled(state, seen))
    assert counts(settled(settled(five, down(1)), down(1, 3))) == {1: 0, 2: 6, 3: 0, 4: 6, 5: 6}


@pytest.mark.parametrize("dead", [4, 5])
def test_another_node_gets_either_of_two_new_replicas_whose_node_is_gone(dead):
    state = with_setting(joined(founded(3, 1), 3), "replicas", 5)
    placed = (*state.placements[1], PlacedReplica(100, 4), PlacedReplica(101, 5))
    state = state._replace(placements={**state.placements, 1: placed})
    (step,) = plan_members(state, Observations({dead: 30.0}, {1: 0}, {}), MANY)
    assert {one.node for one in step.placed if one.role == ReplicaRole.VOTER} == {1, 2, 3, 4, 5, 6} - {dead}


def test_a_group_can_go_back_to_three_replicas_if_both_new_nodes_are_gone():
    state = joined(founded(3, 1), 2)
    placed = (*state.placements[1], PlacedReplica(100, 4), PlacedReplica(101, 5))
    for _ in range(2):
        state = state._replace(placements={**state.placements, 1: placed})
        (step,) = plan_members(state, Observations({4: 30.0, 5: 30.0}, {1: 0}, {}), MANY)
        placed = step.placed
    assert {one.node for one in placed if one.role == ReplicaRole.VOTER} == {1, 2, 3}


def test_the_cluster_tells_when_other_nodes_get_the_replicas_of_a_node_that_is_down():
    engines = Administered(4, groups=4, balanced=True)
    assert describe_copy_delay(engines.ask(1, "cluster")) == ""
    engines.crash(4, kept=True)
    engines.run(2000)
    assert (
        describe_copy_delay(engines.ask(1, "cluster"))
        == "Unless n4 returns, other nodes get its replicas in 15 min."
    )
    engines.run(65_000)
    assert describe_copy_delay(engines.ask(1, "cluster")).endswith("in 14 min.")
    engines.ask(1, "copy-after", 0.0)
    assert describe_copy_delay(engines.ask(1, "cluster")) == ""


def test_a_node_that_stays_down_is_copied_unless_paused_or_out_of_room_and_is_refilled_later():
    engines = Administered(4, groups=4, balanced=True)
    engines.ask(1, "copy-after", 2.0)
    engines.ask(1, "pause", True)
    engines.crash(4, kept=True)
    engines.run(45_000)
    assert engines.ask(1, "cluster")["absent"] == []
    for node in (1, 2, 3):
        engines.up[node].disk.room = Room(spare=1 << 20, reserve=256 << 20)
    engines.run(35_000)
    engines.ask(1, "pause", False)
    engines.run(10_000)
    cluster = engines.ask(1, "cluster")
    assert cluster["absent"] == ["n4"] and counts(engines.state)[4] == 3
    assert {one.figures for one in find_disk_space_problems([], cluster)} == {
        f"n{node} lacks 63 MiB." for node in (1, 2, 3)
    }
    for node in (1, 2, 3):
        engines.up[node].disk.room = Room(spare=64 << 20, reserve=256 << 20)
    engines.run_until(lambda: engines.are_on(1, 2, 3))
    assert describe_absent_nodes(engines.ask(1, "cluster"))[0].text.startswith("n4 stays down")
    engines.start(4)
    engines.run_until(
        lambda: counts(engines.state)[4] == 3 and not engines.ask(1, "cluster")["replicas_left"]
    )
    assert engines.ask(1, "cluster")["absent"] == []


def test_replicas_grow_and_then_shrink_to_the_nodes_that_are_up():
    engines = Administered(5, groups=2, balanced=True)
    assert "need 6 active hosts" in engines.ask(1, "replicas-set", 6)
    assert "at least 1 replica" in engines.ask(1, "replicas-set", 0)
    assert engines.ask(1, "replicas-set", 5) == {"replicas": 5}
    engines.run_until(lambda: not engines.ask(1, "cluster")["replicas_left"])
    assert engines.are_on(1, 2, 3, 4, 5)
    engines.crash(2)
    engines.run(3000)
    engines.ask(1, "replicas-set", 3)
    engines.run_until(lambda: not engines.ask(1, "cluster")["replicas_left"])
    assert counts(engines.state)[2] == 0 and counts(engines.state).total() == 6
    assert "start or replace n2" in engines.ask(1, "replicas-set", 5)
