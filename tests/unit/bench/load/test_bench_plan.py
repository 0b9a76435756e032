"""What a run measures, in which order."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from quorate.bench.load.runs.plan import Plan, build_shapes
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.subjects import Cluster
from quorate.bench.load.runs.workloads import OPEN_LOOP_CALLERS, WORKLOADS

pytestmark = pytest.mark.long("laboratory")


@dataclass(frozen=True)
class Named:
    """A system that is never started."""

    name: str
    server: str
    workloads: frozenset[str] = frozenset({"write", "read"})
    title: str = ""
    note: str = ""

    def why_unavailable(self) -> str | None:
        return None

    def version(self) -> str:
        return ""

    def start(self, directory: Path, nodes: int, groups: int) -> Cluster:
        raise NotImplementedError

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        raise NotImplementedError


def test_all_combinations_are_measured_once() -> None:
    found = build_shapes(["write", "read", "write"], callers=[1, 16], groups=[4, 8], value_bytes=[16, 64])
    assert len(found) == len(set(found)) == 16
    assert {(one.workload, one.callers, one.groups, one.value_bytes) for one in found} == {
        (workload, callers, groups, size)
        for workload in ("write", "read")
        for callers in (1, 16)
        for groups in (4, 8)
        for size in (16, 64)
    }


def test_values_sweeps_write_without_repeating_a_size() -> None:
    found = build_shapes(["values", "write"], callers=[64])
    assert {one.workload for one in found} == {"write"}
    assert [one.value_bytes for one in found] == [16, 128, 1024, 4096, 16384, 65536]


def test_fixed_numbers_of_callers_ignore_the_option() -> None:
    assert [one.callers for one in build_shapes(["lock-contended"], callers=[1, 64])] == [16]
    assert [one.callers for one in build_shapes(["lock-contended", "election"], contenders=[8, 64])] == [
        8,
        64,
        2,
    ]
    assert {one.value_bytes for one in build_shapes(["counter"], value_bytes=[16, 1024])} == {128}


def test_recovery_comes_last() -> None:
    found = build_shapes(["recovery", "read", "values"], callers=[1], value_bytes=[16])
    assert [one.workload for one in found] == ["read", "write", "recovery"]


def test_at_a_rate_many_calls_may_be_under_way_by_default() -> None:
    assert [one.callers for one in build_shapes(["write"], rate=100.0)] == [OPEN_LOOP_CALLERS]
    assert [one.callers for one in build_shapes(["write"], rate=100.0, callers=[8])] == [8]


def test_at_a_rate_a_fanout_still_has_one_writer() -> None:
    assert [one.callers for one in build_shapes(["fanout"], rate=7.0)] == [1]


@pytest.mark.parametrize("name", [name for name, kind in WORKLOADS.items() if not kind.at_rate])
def test_workloads_without_a_rate_refuse_one(name: str) -> None:
    with pytest.raises(ValueError, match=f"calls of {name} cannot be begun at a rate"):
        build_shapes([name], rate=100.0)


def test_servers_take_turns_forwards_and_backwards() -> None:
    subjects = [Named("a", "one"), Named("b", "two"), Named("b-native", "two", frozenset({"write"}))]
    plan = Plan(
        subjects=subjects,
        shapes=build_shapes(["write", "read"], callers=[1]),
        repeats=2,
        seconds=1.0,
        warm_up=1.0,
    )
    order = [
        (batch.server.server, [(step.subject.name, step.shape.workload, step.repeat) for step in batch.steps])
        for batch in plan.batches()
    ]
    assert order == [
        ("one", [("a", "write", 0), ("a", "read", 0)]),
        ("two", [("b", "write", 0), ("b-native", "write", 0), ("b", "read", 0)]),
        ("two", [("b-native", "write", 1), ("b", "write", 1), ("b", "read", 1)]),
        ("one", [("a", "write", 1), ("a", "read", 1)]),
    ]
    assert plan.count == 10


def test_each_number_of_groups_has_its_own_cluster() -> None:
    plan = Plan(
        subjects=[Named("a", "one")],
        shapes=build_shapes(["write", "read"], callers=[1, 2], groups=[1, 16]),
        repeats=1,
        seconds=1.0,
        warm_up=1.0,
    )
    assert [(batch.groups, len(batch.steps)) for batch in plan.batches()] == [(1, 4), (16, 4)]
