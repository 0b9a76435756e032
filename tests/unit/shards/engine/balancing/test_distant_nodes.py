"""The cluster's timing changes while it runs, and a zone can lead all groups."""

import pytest

from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.shards.engine.balancing.planner import place_new_group, plan
from quorate.shards.engine.balancing.steps import Observations
from quorate.shards.replica.system.records import member_record
from tests.helpers.planned_clusters import MANY, apart, counts, founded, joined, settled
from tests.unit.shards.engine.administered import Administered


def terms(engines):
    return {group: max(one.groups[group].replica.term for one in engines.up.values()) for group in range(3)}


def silence(engines, node, ms):
    """Loses what a node sends for a while. Returns whether a group had an election."""
    before = terms(engines)
    engines.lost_sections = {(NodeId(node), other) for other in engines.up}
    engines.run(ms)
    engines.lost_sections = set()
    engines.run(3000)
    return terms(engines) != before


def test_a_leader_may_be_silent_for_the_election_timeout_and_no_longer_than_twice_that():
    engines = Administered(3, groups=2)
    before = terms(engines)
    assert engines.ask(2, "timing", 4000, 1000) == {
        "election_s": 4,
        "heartbeat_s": 1,
        "session_timeout_min_s": 16,
    }
    engines.run(10_000)
    assert terms(engines) == before
    assert not silence(engines, engines.leader_of(1).node, 1900)
    assert silence(engines, engines.leader_of(1).node, 8500)

    engines.run(10_000)
    before = terms(engines)
    assert engines.ask(2, "timing", 500, 100)["session_timeout_min_s"] == 0.5
    engines.run(3000)
    assert terms(engines) == before
    assert "timing" not in engines.state.settings
    assert silence(engines, engines.leader_of(1).node, 1900)


def test_nodes_that_restart_or_join_take_the_timing():
    engines = Administered(3, groups=2, balanced=True)
    engines.ask(1, "timing", 3000, 750)
    engines.run(1000)
    engines.crash(3)
    engines.start(3)
    engines.join(4)
    engines.run_until(lambda: len(engines.up[4].groups) > 1)
    configs = {driver.replica._state.config for one in engines.up.values() for driver in one.groups.values()}
    assert [(one.election_ticks, one.heartbeat_ticks) for one in configs] == [(60, 15)]


def test_a_timing_that_cannot_work_and_an_unknown_zone_are_refused():
    engines = Administered(3)
    engines.ask(1, "timing", 4000, 1000)
    before = engines.ask(1, "cluster")
    for reason, *request in (
        ("0.5 to 10 s, not 0.4 s", "timing", 400, 50),
        ("0.5 to 10 s, not 60 s", "timing", 60_000, -1),
        ("0.05 to 0.25 s, not 1 s: change both together", "timing", 1000, -1),
        ("not 0 s", "timing", -1, 0),
        ("4.01 s is not a multiple of 0.05 s", "timing", 4010, -1),
        ("other arguments", "timing", 2.0, -1),
        ("no node is in the zone 'a': start nodes with --label", "leader-zone", "a"),
    ):
        assert reason in engines.ask(2, *request)
    assert engines.ask(1, "cluster") == before


def test_the_preferred_zone_leads_except_while_it_is_down():
    engines = Administered(3, groups=3, balanced=True)
    for node, member in engines.state.members.items():
        engines.log(member_record(member, member._replace(labels=(("zone", f"z{node}"),))))
    assert "there are z1, z2, z3" in engines.ask(1, "leader-zone", "Z2")
    assert engines.ask(1, "leader-zone", "z2") == {"leader_zone": "z2"}
    engines.run_until(lambda: engines.leading(2) >= {1, 2, 3})
    engines.crash(2)
    engines.run_until(lambda: engines.leading(1) | engines.leading(3) >= {1, 2, 3})
    engines.start(2)
    engines.run_until(lambda: engines.leading(2) >= {1, 2, 3})
    assert engines.ask(1, "leader-zone", "") == {"leader_zone": None}
    engines.run_until(lambda: all(len(engines.leading(node) - {SYSTEM_GROUP}) == 1 for node in engines.up))


def preferring(state, zone):
    return state._replace(settings={**state.settings, "leader-zone": zone})


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize("nodes", [3, 6, 9])
def test_the_nodes_of_the_preferred_zone_share_all_leaderships(nodes, together):
    state, _ = settled(preferring(founded(nodes, 18, zones=3, together=together), "z2"))
    state, _ = settled(joined(state, 1, labels=(("zone", "z2"),)))
    inside = {node for node, member in state.members.items() if member.labels == (("zone", "z2"),)}
    led = {node: count for node, count in counts(state, leaders=True).items() if count}
    assert led.keys() <= inside
    assert (len(led) == 1) if together else (led.keys() == inside and apart(led) <= 1)
    assert {nodes[0] for nodes in place_new_group(state, Observations({}, None, {}), 5)} <= inside


def test_a_preferred_zone_that_is_down_or_gone_causes_no_steps():
    state, _ = settled(preferring(founded(3, 9, zones=3), "z2"))
    assert plan(state, Observations({NodeId(2): 60.0}, None, {}), MANY) == []
    assert plan(preferring(founded(3, 9, zones=3), "gone"), Observations({}, None, {}), MANY) == []
