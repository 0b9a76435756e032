"""Watches under every fault: all logs agree with the writers and with one another; and planted bugs."""

from __future__ import annotations

import pytest

from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.bench.verify.world.run import Setting, run_seed
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant

SETTING = Setting(workloads=("watch-log", "watch-log-pinned"))
SEEDS = 2 * TIMES
PLANTED_SEEDS = 20


def test_every_watch_log_has_every_change_once_and_in_order() -> None:
    calls = 0
    for seed in range(SEEDS):
        calls += run_seed(seed, SETTING).calls
    assert calls > 10 * SEEDS


@pytest.mark.long("seeds")
def test_watch_logs_are_complete_with_more_nodes_than_replicas() -> None:
    for seed in range(TIMES):
        run_seed(100 + seed, Setting(workloads=SETTING.workloads, nodes=5, groups=3))


def noticed() -> None:
    with pytest.raises(HistoryViolation, match="logged"):
        for seed in range(PLANTED_SEEDS):
            run_seed(seed, SETTING)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_resumption_after_the_next_event_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "watch-resumed-off-by-one")
    noticed()


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_event_lost_on_the_way_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "event-lost-on-the-way")
    noticed()


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_watermarks_ahead_of_their_events_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "marks-ahead-of-their-events")
    noticed()
