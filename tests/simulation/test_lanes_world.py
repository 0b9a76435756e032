"""Lanes, sequences, keys and results of work queues under failovers and slot moves."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.bench.verify.world.outcomes import judge
from quorate.bench.verify.world.setting import Setting
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

BOTH = Setting(
    workloads=("lanes", "tenants"),
    callers=4,
    fault_ms=5000,
    faults=("crash", "depose", "isolate", "transfer", "client", "move", "new_group", "merge"),
)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_lanes_and_sequences_hold_under_failovers_and_slot_moves(seed: int) -> None:
    assert judge(seed, BOTH).calls.keys() == {"lanes", "tenants"}


@pytest.mark.long("seeds")
def test_the_workloads_wait_for_their_feature_level() -> None:
    judge(0, replace(BOTH, faults=("upgrade",)))


@pytest.mark.long("seeds")
@pytest.mark.interpreted
@pytest.mark.parametrize(("name", "saying"), [("lanes", "fits nowhere"), ("tenants", "the sequence")])
def test_each_workload_notices_a_planted_sequence_that_runs_two_tasks(
    monkeypatch: pytest.MonkeyPatch, name: str, saying: str
) -> None:
    plant(monkeypatch, "sequence-runs-two-tasks")
    setting = replace(BOTH, workloads=(name,), faults=(), fault_ms=3000)
    first_violation(lambda seed: judge(seed, setting), range(10), saying)
