"""Clusters that get a new release node by node, beside other faults; and planted bugs."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.outcomes import play
from quorate.bench.verify.world.run import Setting, World, run_seed
from quorate.bench.verify.world.target import Fault
from quorate.primitives.host.effects.records import STAMP_KEY
from tests.helpers.chance import TIMES
from tests.mutations.bugs import planted
from tests.simulation.noticing import first_violation

UPGRADED = Setting(workloads=("counter",), groups=1, faults=("upgrade", "transfer"), fault_ms=4000)


def test_clusters_hold_while_they_get_a_new_release() -> None:
    for seed in range(2):
        faults = ("upgrade", "join", "move", "crash", "isolate", "client")
        outcome = play(seed, Setting(workloads=("counter", "lock"), faults=faults, fault_ms=3000))
        assert outcome.violation is None


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_calls_of_a_state_machine_count_once_while_the_log_changes_to_their_effects(seed: int) -> None:
    setting = Setting(workloads=("machine",), faults=("upgrade", "client", "transfer_storm"), fault_ms=10_000)
    # A drawn upgrade often ends after the last call.
    drawn = [fault for fault in World(seed, setting).nemesis.plan if fault.kind != "upgrade"]
    world = run_seed(seed, setting, plan=(Fault(3000, "upgrade", 0, {"pick": 3 * seed}), *drawn))
    assert any(one.writes and (one.ended_ms or 3000) < 3000 for one in world.workloads[0].history.operations)
    assert any(
        key.endswith(STAMP_KEY)
        for node in world.cluster.up.values()
        for group, driver in node.engine.groups.items()
        for key in node.disk.live.state(group, driver.epoch).rows
    )


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("name", "first"),
    [("new-types-at-every-level", 20), ("balancer-ignores-the-level", 20), ("level-raised-too-early", 4)],
)
def test_planted_writers_that_do_not_check_the_level_are_noticed(name: str, first: int) -> None:
    seeds = range(first, first + 10)
    with planted(name):
        assert "which needs level" in first_violation(lambda seed: run_seed(seed, UPGRADED), seeds)
