"""Clusters that get a new release node by node, beside other faults; and planted bugs."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.outcomes import play
from quorate.bench.verify.world.run import Setting, World, run_seed
from quorate.bench.verify.world.target import Fault
from quorate.primitives.levels import LEVEL
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT
from tests.helpers.chance import TIMES
from tests.mutations.bugs import planted
from tests.simulation.new_type import run_with_new_type
from tests.simulation.noticing import first_violation


@pytest.mark.parametrize("backend", [RAFT, NOPAXOS])
def test_clusters_hold_while_they_get_a_new_release(backend: str) -> None:
    faults = ("upgrade", "join", "move", "crash", "isolate", "client")
    setting = Setting(workloads=("counter", "lock"), faults=faults, fault_ms=3000, backend=backend)
    for seed in range(2):
        assert play(seed, setting).violation is None


@pytest.mark.interpreted
def test_a_type_of_the_next_level_is_refused_until_the_level_is_raised() -> None:
    world = run_with_new_type(0)
    assert world.answers == ["refused", "served"]


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_calls_of_a_state_machine_count_once_while_the_cluster_is_upgraded(seed: int) -> None:
    setting = Setting(workloads=("machine",), faults=("upgrade", "client", "transfer_storm"), fault_ms=10_000)
    # A drawn upgrade often ends after the last call.
    drawn = [fault for fault in World(seed, setting).nemesis.plan if fault.kind != "upgrade"]
    world = run_seed(seed, setting, plan=(Fault(3000, "upgrade", 0, {"pick": 3 * seed}), *drawn))
    assert any(one.writes and (one.ended_ms or 3000) < 3000 for one in world.workloads[0].history.operations)
    assert world.cluster.state.level == LEVEL


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize(
    "name", ["new-types-at-every-level", "entries-of-the-newest-level", "level-raised-too-early"]
)
def test_planted_writers_that_do_not_check_the_level_are_noticed(name: str) -> None:
    with planted(name):
        assert "which needs level" in first_violation(run_with_new_type, range(10))
