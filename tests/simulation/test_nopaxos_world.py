"""Whole clusters whose data groups use NOPaxos, under the faults and the checks of Raft's."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.run import Setting, run_seed
from tests.helpers.chance import TIMES

LOSSY = Setting(
    backend="nopaxos", workloads=("counter", "lock"), groups=1, callers=3, fault_ms=4000, faults=("weather",)
)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize(
    "faults",
    [
        ("weather",),
        ("weather", "crash", "crash_all", "isolate", "transfer_storm", "failpoint"),
        ("weather", "join", "leave", "lose", "crash"),
        ("weather", "move", "new_group", "merge", "transfer"),
    ],
    ids="-".join,
)
def test_locks_and_counters_hold_while_messages_are_lost(faults: tuple[str, ...]) -> None:
    setting = Setting.from_plain({**LOSSY.as_plain(), "faults": faults})
    for seed in range(2 * TIMES):
        run_seed(seed, setting)


@pytest.mark.long("seeds")
def test_drawn_workloads_and_faults_hold() -> None:
    for seed in range(4 * TIMES):
        run_seed(seed, Setting.draw(seed, "nopaxos"))
