"""Reads from any replica, and watches, under every fault; and planted bugs."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.bench.verify.world.clock import PPM
from quorate.bench.verify.world.hosts import Hosts
from quorate.bench.verify.world.run import VIOLATIONS, Setting, run_seed
from quorate.primitives.wire.ids import NodeId
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

READS = Setting(workloads=("reads",), callers=3)
WATCH = Setting(workloads=("watch",))


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize(
    ("setting", "seeds"), [(READS, 2), (WATCH, 2), (replace(WATCH, nodes=5, groups=3, fault_ms=5000), 1)]
)
def test_every_seed_holds(setting: Setting, seeds: int) -> None:
    checked = 0
    for seed in range(100, 100 + seeds * TIMES):
        try:
            world = run_seed(seed, setting)
        except VIOLATIONS as violation:
            pytest.fail(f"seed {seed}, {setting}: {type(violation).__name__}: {violation}")
        checked += sum(getattr(one, "reads", 0) + getattr(one, "events", 0) for one in world.workloads)
    assert checked > 50 * seeds * TIMES


@pytest.mark.long("planted-bugs")
def test_planted_clocks_that_stop_while_their_machine_sleeps_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_frozen = Hosts.set_frozen

    def asleep(self: Hosts[Any, Any], node: NodeId, frozen: bool) -> None:
        self.clocks[node].set_rate(1 if frozen else PPM)
        set_frozen(self, node, frozen)

    monkeypatch.setattr(Hosts, "set_frozen", asleep)
    setting = replace(
        READS, callers=4, clients=5, groups=1, faults=("freeze",), fault_ms=6000, sessions_ms=(5000, 20_000)
    )
    with pytest.raises(HistoryViolation, match="but must have at least"):
        for seed in (106, *range(60)):  # About one seed in sixty notices it.
            run_seed(seed, setting)


def noticed(setting: Setting, first: int = 0, count: int = 30) -> str:
    """The violation of the first failing seed from ``first`` on."""
    return first_violation(lambda seed: run_seed(seed, setting), range(first, first + count))


@pytest.mark.long("planted-bugs")
def test_planted_reads_older_than_the_client_has_seen_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "read-forgets-what-was-seen")
    assert "had seen" in noticed(READS)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_stale_reads_without_a_proof_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "stale-read-without-a-proof")
    assert "but must have at least" in noticed(READS, first=12)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_duplicate_events_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "events-come-again")
    assert "after revision" in noticed(WATCH)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_streams_that_resume_too_late_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "watch-resumes-too-late")
    assert "missed" in noticed(WATCH)
