"""Replicas of one group without engine, under every fault: many seeds, with all invariants after every step.

The second half plants bugs that the invariants must notice.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate.primitives.errors import InvariantViolation
from quorate.raftgroup import types as raft
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.bare_replicas import run_bare

SEEDS = 60 * TIMES
VIOLATIONS = (InvariantViolation, raft.InvariantViolation)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize(("ordering", "count"), [("raft", 3), ("raft", 5), ("nopaxos", 3), ("nopaxos", 5)])
def test_invariants_hold_and_progress_returns_after_healing(ordering: str, count: int) -> None:
    committed = elections = 0
    seeds = SEEDS if count == 3 else SEEDS // 4
    for seed in range(seeds):
        try:
            world = run_bare(seed, count=count, ordering=ordering)
        except VIOLATIONS as violation:
            pytest.fail(f"seed {seed} with {count} replicas: {violation}")
        committed += len(world.checks.ledger)
        elections += len(world.checks.leaders)
    assert committed > 30 * seeds
    assert elections > seeds


def test_same_seed_gives_the_same_trace_to_the_byte() -> None:
    for seed in (2, 5, 13):
        one, other = run_bare(seed), run_bare(seed)
        assert one.trace.count > 100
        assert one.trace.digest() == other.trace.digest()
    assert run_bare(2).trace.digest() != run_bare(3).trace.digest()


def noticed_by_some_seed(seeds: int = 60) -> str:
    """The first violation in a number of seeds."""
    for seed in range(seeds):
        try:
            run_bare(seed, fault_ms=5000)
        except VIOLATIONS as violation:
            return str(violation)
    pytest.fail(f"{seeds} seeds did not notice")


CarryOut = Callable[..., None]


@pytest.mark.long("planted-bugs")
def test_planted_promises_that_do_not_wait_for_the_sync_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "promises-before-sync")
    assert "its disk" in noticed_by_some_seed()


@pytest.mark.long("planted-bugs")
def test_planted_vote_that_is_never_written_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "vote-not-persisted")
    assert "vote" in noticed_by_some_seed()


@pytest.mark.long("planted-bugs")
def test_planted_lost_replication_is_noticed_after_healing(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "entries-never-arrive")
    assert "no progress" in noticed_by_some_seed()


@pytest.mark.long("planted-bugs")
def test_planted_difference_in_applying_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "one-host-applies-differently")
    assert "differ in their state" in noticed_by_some_seed()


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_reads_without_a_round_of_their_own_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "readindex-without-a-quorum")
    assert "a read is served" in noticed_by_some_seed(200)


@pytest.mark.long("planted-bugs")
def test_planted_leader_that_counts_itself_unsynced_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "leader-counts-itself-unsynced")
    assert "disks keep it" in noticed_by_some_seed()
