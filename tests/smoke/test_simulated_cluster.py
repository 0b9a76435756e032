"""Whole nodes and real client sessions under every simulated fault. ``tests/simulation`` has more cases."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.run import VIOLATIONS, Setting, repeat_command, run_seed
from tests.helpers.chance import TIMES

SEEDS = 4 * TIMES


def test_every_seed_holds_and_makes_progress_after_healing() -> None:
    calls = grants = 0
    for seed in range(SEEDS):
        try:
            world = run_seed(seed)
        except VIOLATIONS as violation:
            pytest.fail(f"{repeat_command(seed, Setting())}: {type(violation).__name__}: {violation}")
        calls += world.calls
        grants += sum(getattr(workload, "grants", 0) for workload in world.workloads)
    assert calls > 100 * SEEDS
    assert grants > 6 * SEEDS
