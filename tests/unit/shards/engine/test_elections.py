"""Many groups that need a leader at once: the work for each does not grow with their number."""

from __future__ import annotations

from quorate.raftgroup.types import MessageKind
from tests.unit.shards.engine.slow_engines import NODES, SlowNodes

GROUPS = 100
MESSAGE_MS = 0.9
"""With all groups at once, a round would take longer than a leader may be silent."""


def terms(nodes: SlowNodes) -> int:
    """The terms of all groups together: one more for each election."""
    return sum(driver.replica.term for driver in nodes.up[NODES[0]].groups.values())


def at_rest() -> SlowNodes:
    """A new cluster whose groups rest."""
    nodes = SlowNodes(GROUPS, MESSAGE_MS)
    nodes.start(*NODES)
    nodes.run(lambda: nodes.are_at_rest)
    return nodes


def test_a_new_cluster_needs_one_election_and_few_messages_for_each_group() -> None:
    nodes = at_rest()
    assert terms(nodes) < 1.1 * GROUPS
    assert nodes.sent[MessageKind.PRE_VOTE] < 2.5 * GROUPS
    assert nodes.sent.total() < 35 * GROUPS


def test_nodes_that_start_together_need_one_election_for_each_group() -> None:
    nodes = at_rest()
    before = terms(nodes)
    nodes.crash(*NODES)
    nodes.start(*NODES)
    nodes.run(lambda: nodes.are_at_rest)
    assert terms(nodes) - before < 1.1 * GROUPS


def test_a_restart_costs_elections_only_in_the_groups_that_the_node_led() -> None:
    nodes = at_rest()
    lost, before = NODES[2], terms(nodes)
    led = sum(driver.leads for driver in nodes.up[lost].groups.values())
    nodes.crash(lost)
    nodes.run(lambda: nodes.are_at_rest)
    nodes.sent.clear()
    nodes.start(lost)
    nodes.run(lambda: nodes.are_at_rest)
    assert terms(nodes) - before < 1.1 * led
    assert nodes.sent.total() < 20 * GROUPS


def test_a_group_gets_a_leader_although_the_first_candidate_lacks_entries() -> None:
    """A node that stops hands its groups over, and is gone before the new leaders' entries are everywhere."""
    nodes = at_rest()
    leaving = nodes.up[NODES[2]]
    leaving.leaderships.leave()
    nodes.run(lambda: not leaving.leaderships.is_leaving)
    nodes.crash(NODES[2])
    nodes.run(lambda: nodes.are_at_rest, seconds=3)


def test_the_loss_of_a_node_wakes_only_the_groups_that_it_led() -> None:
    nodes = at_rest()
    lost = NODES[2]
    others = [
        (driver, driver.quiesced_since_ms)
        for node in NODES[:2]
        for driver in nodes.up[node].groups.values()
        if driver.leader_node != lost
    ]
    nodes.crash(lost)
    nodes.run(lambda: nodes.are_at_rest)
    assert len(others) > GROUPS
    assert all(driver.is_quiesced and driver.quiesced_since_ms == since_ms for driver, since_ms in others)


def test_after_a_pause_a_node_goes_on_leading_the_groups_that_have_no_other_leader_yet() -> None:
    nodes = at_rest()
    paused, before = NODES[2], terms(nodes)
    led = sum(driver.leads for driver in nodes.up[paused].groups.values())
    nodes.pause(paused, 700)
    nodes.run(lambda: paused not in nodes.up[NODES[0]]._presence.present)
    nodes.run(lambda: paused in nodes.up[NODES[0]]._presence.present and nodes.are_at_rest)
    assert terms(nodes) - before < led
