"""Each primitive under every fault, with its history judged; and planted bugs."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from quorate.bench.verify.workloads.queue import QueueWorkload
from quorate.bench.verify.world.run import VIOLATIONS, Setting, run_seed
from quorate.primitives.host.commands import Commands
from quorate.primitives.wire.limits import BATCH_COMMANDS_MAX
from quorate.primitives.wire.records import CommandBatch
from quorate.router.session.core import SessionCore
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

SEEDS = TIMES
ALONE = Setting(groups=1, fault_ms=4000)


@pytest.mark.parametrize(
    "name", ["value", "set", "queue", "waiting-takes", "list", "election", "key", "presence"]
)
def test_a_primitive_holds_under_every_fault(name: str) -> None:
    calls = 0
    for seed in range(SEEDS):
        try:
            calls += run_seed(seed, replace(ALONE, workloads=(name,))).calls
        except VIOLATIONS as violation:
            pytest.fail(f"seed {seed} of {name}: {type(violation).__name__}: {violation}")
    assert calls > 10 * SEEDS


@pytest.mark.long("seeds")
@pytest.mark.interpreted
def test_batched_commands_hold_under_every_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes: Counter[int] = Counter()
    again = refused = 0
    apply = Commands.apply_batch

    def counted(self: Commands, burst: CommandBatch) -> bytes:
        nonlocal again, refused
        session = self._alive.get(burst.number)
        dedup = None if session is None else session.dedups.get(burst.slot)
        again += dedup is not None and burst.sequence <= dedup.last
        sizes[len(burst.bodies)] += 1
        return apply(self, burst)

    def counted_refusal(self: SessionCore, *arguments: Any) -> None:
        nonlocal refused
        refused += 1
        refuse(self, *arguments)

    refuse = SessionCore._on_batch_refused
    monkeypatch.setattr(SessionCore, "_on_batch_refused", counted_refusal)
    monkeypatch.setattr(Commands, "apply_batch", counted)
    for seed in range(4, 4 + 2 * TIMES):
        try:
            run_seed(seed, replace(ALONE, workloads=("together",), callers=3))
        except VIOLATIONS as violation:
            pytest.fail(f"seed {seed}: {type(violation).__name__}: {violation}")
    assert sizes.total() > 1000
    assert len(sizes) > 20
    assert min(again, sizes[BATCH_COMMANDS_MAX]) > 20
    assert refused


@pytest.mark.long("seeds")
def test_all_primitives_hold_together() -> None:
    names = ("value", "set", "queue", "list", "election", "key", "presence", "counter")
    for seed in range(100, 100 + TIMES):
        try:
            run_seed(seed, Setting(workloads=names, clients=5, callers=3, fault_ms=4000))
        except VIOLATIONS as violation:
            pytest.fail(f"seed {seed}: {type(violation).__name__}: {violation}")


# --- Planted bugs ---------------------------------------------------------------------------------------


def noticed(name: str, first: int = 0, count: int = 12, setting: Setting = ALONE) -> str:
    """The violation of the first failing seed from ``first`` on."""
    seeds = range(first, first + count)
    return first_violation(lambda seed: run_seed(seed, replace(setting, workloads=(name,))), seeds)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_a_planted_element_that_is_delivered_and_kept_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "element-delivered-and-kept")
    assert "delivered twice" in noticed("queue")


def missing(seeds: int) -> int:
    """Elements that were lost without faults, and so without expired sessions."""
    found = 0
    for seed in range(seeds):
        world = run_seed(seed, replace(ALONE, workloads=("queue",), faults=(), sessions_ms=(20_000,)))
        (workload,) = world.workloads
        assert isinstance(workload, QueueWorkload)
        found += workload.missing
    return found


def test_cancelled_takes_lose_no_element() -> None:
    assert missing(TIMES) == 0


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_cancelled_takes_that_keep_their_element_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "element-not-put-back")
    assert missing(1) > 0


@pytest.mark.long("planted-bugs")
def test_a_planted_leader_that_outlives_its_session_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "leader-outlives-its-session")
    assert noticed("election", first=3)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_additions_reported_as_no_change_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "addition-nobody-is-told-of")
    assert "contains(" in noticed("set")


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_entries_that_outlive_their_sessions_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "entries-outlive-their-sessions")
    assert "no progress" in noticed("presence", setting=replace(ALONE, faults=("client",)))
