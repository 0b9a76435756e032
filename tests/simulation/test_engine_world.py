"""Whole nodes and real client sessions under every fault: invariants after every step, histories at the end.

The second half plants bugs in the product. Bugs that seeds rarely find have a scripted test in
``test_former_leaders``.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from quorate.bench.verify.world.run import Setting, run_seed
from quorate.bench.verify.world.seedfile import decode
from quorate.bench.verify.world.target import Fault
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

SEEDS_KEPT = Path(__file__).parent / "seeds"


def test_five_nodes_hold_too() -> None:
    setting = Setting(nodes=5, replicas=5, groups=1, fault_ms=5000)
    for seed in range(TIMES):
        assert run_seed(seed, setting).calls > 0


@pytest.mark.long("seeds")
def test_a_long_queue_of_candidates_is_given_time() -> None:
    """Hundreds of callers lead for up to three seconds each. Together they need about a minute, more than the
    timeout of one call."""
    file = decode((SEEDS_KEPT / "long_line_after_bursts.json").read_text())
    setting = replace(file.setting, heal_ms=45_000)
    world = run_seed(file.number, setting, plan=file.plan)
    assert world.heap.now_ms > setting.fault_ms + setting.heal_ms


def test_a_dead_clients_session_lasts_its_timeout_although_the_leaders_clock_jumps() -> None:
    """The leader takes the jump for a pause of its process. A run ends when its last session has."""
    setting = Setting(workloads=("counter",), groups=1, fault_ms=5000, sessions_ms=(5000,))
    death = Fault(4000, "client", 0, {"pick": 0, "how": "die", "length_ms": 10})
    jumps = [Fault(4100, "clock_jump", 0, {"node": node, "jump_ms": 60_000}) for node in (1, 2, 3)]
    world = run_seed(1, setting, plan=(death, *jumps))
    assert set(world.cluster.jumped_ms.values()) == {60_000}
    assert 7000 < world.heap.now_ms < 12_000


def test_a_cluster_holds_whose_nodes_lack_replicas_of_some_groups() -> None:
    for seed in range(1014, 1014 + TIMES):
        world = run_seed(seed, Setting(nodes=5, groups=3, replicas=3, fault_ms=3000))
        assert any(len(node.engine.groups) <= 3 for node in world.cluster.up.values())


# --- Planted bugs ---------------------------------------------------------------------------------------


def noticed(setting: Setting, first: int = 0, count: int = 40) -> str:
    """The first violation in ``count`` seeds from ``first`` on."""
    return first_violation(lambda seed: run_seed(seed, setting), range(first, first + count))


COUNTER = Setting(workloads=("counter",), groups=1, fault_ms=6000)
LOCK = Setting(workloads=("lock",), groups=1, fault_ms=6000)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_retries_that_take_effect_again_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "duplicate-table-dropped")
    said = noticed(COUNTER)
    assert "count is" in said or "differ in their state" in said


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_expiry_before_the_lease_ends_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "expiry-before-the-lease-ends")
    assert "is granted while" in noticed(replace(LOCK, faults=("client", "isolate", "split")), first=18)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_promises_before_the_sync_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "rounds-not-awaited")
    assert "disk" in noticed(COUNTER)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_difference_between_replicas_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "replicas-differ")
    assert "differ in their state" in noticed(COUNTER)


@pytest.mark.long("planted-bugs")
def test_planted_end_of_a_session_that_wakes_no_waiter_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "session-end-wakes-nobody")
    assert "no progress" in noticed(replace(LOCK, faults=("client",)))
