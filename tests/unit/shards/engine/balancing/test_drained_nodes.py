"""A drained node leads nothing while another node can."""

import pytest

from quorate.primitives.wire.ids import SYSTEM_GROUP
from tests.unit.shards.engine.administered import Administered


def test_a_drained_node_leads_nothing_even_after_a_restart_until_it_is_undrained():
    engines = Administered(3, groups=6, balanced=True)
    engines.ask(1, "upgrade")
    node = engines.leader_of(SYSTEM_GROUP).node
    assert engines.ask(2, "member-drain", node) == {"node": node, "name": f"n{node}", "drained": True}
    engines.run_until(lambda: not engines.leading(node), ms=3000)
    engines.crash(node)
    engines.start(node)
    engines.sleep(12_000)
    assert not engines.leading(node)
    assert sorted(len(engines.leading(other) - {SYSTEM_GROUP}) for other in engines.up) == [0, 3, 3]
    assert engines.ask(2, "plan", False)["steps"] == []
    engines.ask(2, "member-undrain", node)
    engines.run_until(lambda: len(engines.leading(node) - {SYSTEM_GROUP}) == 2)


def test_an_administrator_drains_while_the_balancer_is_paused():
    engines = Administered(3, groups=3, balanced=True)
    engines.ask(1, "upgrade")
    engines.ask(1, "pause", True)
    engines.ask(1, "member-drain", 2)
    engines.run_until(lambda: not engines.leading(2), ms=3000)
    assert engines.ask(1, "member-drain", 9) == "there is no node 9"


def test_drained_nodes_lead_if_no_other_can():
    engines = Administered(3, groups=3, balanced=True)
    engines.ask(1, "upgrade")
    engines.ask(1, "member-drain", 2)
    engines.ask(1, "member-drain", 3)
    engines.run_until(lambda: len(engines.leading(1)) == 4)
    engines.crash(1)
    engines.run_until(lambda: len(engines.leading(2) | engines.leading(3)) == 4, ms=3000)


@pytest.mark.interpreted
def test_a_drained_node_that_lists_only_some_groups_lists_those_that_it_leads(monkeypatch):
    engines = Administered(3, groups=6, balanced=True)
    engines.ask(1, "upgrade")
    for node in (2, 3):
        engines.ask(1, "member-drain", node)
    engines.crash(1)
    engines.run_until(lambda: len(engines.leading(2) | engines.leading(3)) == 7)
    for node in (2, 3):
        wanted = sorted(engines.leading(node) | {SYSTEM_GROUP})
        monkeypatch.setattr("quorate.shards.engine.admin.status.GROUPS_SHOWN_MAX", len(wanted))
        status = engines.ask(node, "observe", node, "", 0)["status"]
        assert [one["group"] for one in status["groups"]] == wanted


def test_a_drained_node_lets_the_other_survivor_win_elections():
    engines = Administered(3, groups=8, balanced=True)
    engines.ask(1, "upgrade")
    engines.ask(1, "member-drain", 3)
    engines.run(10_000)
    assert "`quorate member undrain n3`" in engines.ask(1, "group-transfer", 1, 3)
    engines.crash(1)
    engines.run_until(lambda: bool(engines.leading(3)) or len(engines.leading(2)) == 9)
    assert not engines.leading(3)
