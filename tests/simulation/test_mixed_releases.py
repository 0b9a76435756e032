"""Clusters that get a new release node by node, beside other faults; and planted bugs."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.outcomes import play
from quorate.bench.verify.world.run import Setting, run_seed
from quorate.primitives.levels import LEVEL_OF_EFFECTS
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
    faults = ("upgrade", "move", "crash", "isolate", "client", "transfer")
    world = run_seed(seed, Setting(workloads=("machine",), faults=faults, fault_ms=5000))
    assert world.cluster.founding.level < LEVEL_OF_EFFECTS <= world.cluster.state.level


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
