"""Logs that are cut, replicas that need snapshots, and leaderships that move; and planted bugs."""

from __future__ import annotations

import pytest
from test_engine_world import noticed

from quorate.bench.verify.world.run import Setting, run_seed
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

AWAY = Setting(workloads=("counter", "register"), groups=1, faults=("crash", "isolate", "split"))
"""Faults that keep nodes away for a while. Most seeds cut logs down to a few entries."""


@pytest.mark.long("seeds")
def test_replicas_that_were_away_are_brought_up_to_date_by_snapshots() -> None:
    installed = 0
    for seed in range(500, 500 + 3 * TIMES):
        installed += run_seed(seed, AWAY).cluster.installed
    assert installed > 0


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_snapshot_that_lacks_a_row_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "snapshot-lacks-a-row")
    assert "differ in their state" in noticed(AWAY, first=500)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_cut_of_entries_whose_effects_are_not_written_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plant(monkeypatch, "log-cut-beyond-what-is-written")
    # In most seeds, the followers' unwritten state stalls the cluster before a restart shows the cut.
    assert first_violation(lambda seed: run_seed(seed, AWAY), range(500, 540), saying="which is not applied")


@pytest.mark.long("planted-bugs")
def test_planted_log_that_conflicts_with_a_snapshot_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "log-kept-beyond-a-snapshot")
    assert "is cut behind" in noticed(AWAY, first=500)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_epoch_that_is_used_again_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "epoch-used-again")
    assert "epoch" in noticed(AWAY, first=502)


@pytest.mark.long("seeds")
def test_storms_of_transfers_lose_nothing() -> None:
    calls = 0
    for seed in range(600, 600 + 2 * TIMES):
        faults = ("transfer",) if seed % 2 else ("transfer", "crash", "split")
        calls += run_seed(seed, Setting(faults=faults, fault_ms=5000)).calls
    assert calls > 250 * TIMES
