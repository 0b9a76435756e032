"""Replicas of a user's machine are compared, and one that differs stops the machine but nothing else."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.user_machines.comparing import CHECK_MS, REMIND_STOPPED_MS, describe_differences
from quorate.primitives.types.machine.machine import MachineMachine
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Type
from tests.helpers.compared_replicas import Called, Replicas
from tests.helpers.local_group import Session


@pytest.mark.parametrize("method", ["note_node", "return_node", "refuse_on_a_node", "wait_on_a_node"])
def test_a_machine_that_differs_is_stopped_and_another_one_goes_on(method: str) -> None:
    group = Replicas()
    session = Session(group)
    fickle, steady = Called(session, "fickle", "Fickle"), Called(session, "steady", "Steady")
    assert fickle.call("note", "before").code == Code.OK
    group.advance(2 * CHECK_MS)
    assert fickle.call(method).code == Code.OK
    for _ in range(5):
        late = Called(Session(group), "steady", "Steady")
        assert late.call("remember").code == Code.OK
        group.advance(CHECK_MS)
        assert len({applier.revision for applier in group.appliers}) == 1
    refused = fickle.call("note", "after")
    assert refused.code == Code.MACHINE_FAILED
    assert b"the machine fickle was stopped 12 s ago" in refused.result
    assert b"n3 differs from n1 and n2" in refused.result
    assert fickle.ask("last") != "after"
    assert steady.call("remember").code == Code.OK
    for applier in group.appliers:
        assert [(one.name, one.differs) for one in applier.comparing.alarms] == [
            ("fickle", "n3 differs from n1 and n2")
        ]


def test_a_stopped_machine_is_reported_after_a_restart_until_it_is_deleted() -> None:
    group = Replicas()
    session = Session(group)
    fickle = Called(session, "fickle", "Fickle")
    fickle.call("note_node")
    group.advance(CHECK_MS)
    group.restart()
    group.alarms.clear()
    group.advance(REMIND_STOPPED_MS)
    assert group.alarms == ["n3 differs from n1 and n2"] * 3
    session.send(
        fickle.slot, CATALOG_ID, 0, Type.CATALOG, CatalogOp.DELETE, ["", "fickle", MachineMachine.TYPE]
    )
    group.advance(2 * REMIND_STOPPED_MS)
    assert [applier.comparing.alarms for applier in group.appliers] == [[], [], []]
    assert Called(session, "fickle", "Fickle").call("note", "anew").code == Code.OK
    group.advance(2 * CHECK_MS)
    states = [one.state() for one in (group, *group.others)]
    assert states[0] == states[1] == states[2], "nothing is left of the difference"


def test_restarts_and_snapshots_cause_no_alarm_and_an_idle_machine_does_nothing() -> None:
    group = Replicas()
    steady = Called(Session(group), "steady", "Steady")
    for step in range(30):
        assert steady.call("remember").code == Code.OK
        group.advance(700)
        if step % 5 == 0:
            group.restart()
        if step % 7 == 0:
            group.restore(step % 2)
    assert group.compared > 5
    assert not group.alarms
    group.advance(3 * CHECK_MS)
    compared = group.compared
    group.advance(60_000)
    assert group.compared == compared
    assert (group.applier.next_deadline_ms or 1 << 60) > group.now_ms + 60_000


def test_the_alarm_names_the_nodes_that_most_others_differ_from() -> None:
    assert describe_differences([["a", b"1"], ["b", b"2"]]) == "a and b differ"
    assert describe_differences([["a", b"1"], ["b", b"2"], ["c", b"1"]]) == "b differs from a and c"
    assert describe_differences([["a", b"1"], ["b", b"2"], ["c", b"3"]]) == "a, b and c differ"
