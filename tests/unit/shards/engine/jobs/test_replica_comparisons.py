"""Leaders notice by themselves that replicas of their groups differ, and leave groups at rest alone."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorate.bench.verify.world.disk import SimBatch
from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.jobs import replica_comparisons as replicas
from quorate.shards.replica.interfaces.settings import EngineSettings
from tests.helpers.stepped_engines import GROUP, SETTINGS, Engines

INTERVAL_MS = 300
WAIT_MS = 2000
"""Enough for several comparisons."""


class Comparing(Engines):
    """Nodes that compare their replicas often."""

    def settings_of(self, node: NodeId) -> EngineSettings:
        return replace(SETTINGS, compare_interval_ms=INTERVAL_MS, compare_bytes_a_second=1 << 30)


def change_row(engines: Engines, node: int, value: bytes = b"wrong") -> None:
    """Changes a row in a replica's store, past its log."""
    there = engines.up[NodeId(node)]
    batch = SimBatch(there.writer.syncs + 1_000_000)
    batch.put_state(GROUP, there.groups[GROUP].epoch, b"\xff\xff row of a test", value)
    batch.apply_rows_to(engines.disks[NodeId(node)].live)


def found(engines: Engines) -> list[dict[str, Any]]:
    """What all nodes say that lead a group."""
    return [
        one for engine in engines.up.values() for one in engine.replica_comparisons.list_differing_groups()
    ]


def others(engines: Engines) -> list[int]:
    """The nodes that follow in the group."""
    return sorted(int(node) for node, engine in engines.up.items() if engine is not engines.leader)


def last(engines: Engines) -> int:
    """The last entry of the group's log."""
    return engines.leader.groups[GROUP].log.last_index()


@pytest.fixture
def engines() -> Engines:
    made = Comparing()
    made.write(3)
    return made


def test_the_leader_names_the_node_whose_replica_differs_until_it_is_equal_again(engines: Engines) -> None:
    wrong, right = others(engines)
    change_row(engines, wrong)
    engines.run(WAIT_MS)
    names = sorted((f"n{right}", f"n{engines.leader.node}"))
    text = f"n{wrong} differs from {' and '.join(names)}"
    assert found(engines) == [{"group": GROUP, "nodes": [f"n{wrong}"], "differs": text}]
    for node in (right, int(engines.leader.node)):
        change_row(engines, node)
    engines.run(WAIT_MS)
    assert found(engines) == []


def test_a_leader_whose_own_replica_differs_says_so(engines: Engines) -> None:
    change_row(engines, int(engines.leader.node))
    engines.run(WAIT_MS)
    assert [one["nodes"] for one in found(engines)] == [[f"n{engines.leader.node}"]]


def test_without_a_majority_all_nodes_are_named(engines: Engines) -> None:
    for node in others(engines):
        change_row(engines, node, b"%d" % node)
    engines.run(WAIT_MS)
    assert [(one["nodes"], one["differs"]) for one in found(engines)] == [
        (["n1", "n2", "n3"], "n1, n2 and n3 differ")
    ]


def test_a_group_is_compared_again_only_after_a_change_or_a_restart(engines: Engines) -> None:
    engines.run(WAIT_MS)
    before, leader = last(engines), engines.leader
    engines.run(WAIT_MS)
    assert last(engines) == before
    assert GROUP not in leader.local_groups.awake
    engines.write(1)
    engines.run(WAIT_MS)
    assert last(engines) == before + 2
    node = others(engines)[0]
    engines.crash(node, kept=True)
    engines.start(node)
    engines.run(WAIT_MS)
    assert engines.leader is leader
    assert last(engines) == before + 3


@pytest.mark.interpreted
def test_a_large_group_is_compared_in_windows_that_add_up_to_all_rows(
    engines: Engines, monkeypatch: pytest.MonkeyPatch
) -> None:
    engines.run(WAIT_MS)
    monkeypatch.setattr(replicas, "WINDOW_ROWS", 5000)
    engines.write(1)
    before = last(engines)
    engines.run(WAIT_MS)
    rows = engines.disks[engines.leader.node].live.state(GROUP, engines.leader.groups[GROUP].epoch).rows
    assert last(engines) - before == len(rows) // 5000 + 1 > 3
    assert found(engines) == []
    change_row(engines, others(engines)[0])  # This is the last row.
    engines.write(1)
    engines.run(WAIT_MS)
    assert len(found(engines)) == 1
