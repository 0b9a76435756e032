"""Conditional writes and bounded queues under every fault, judged by the checker; and planted bugs.

Here are also leaders that were deposed and do not know it: conditional writes and reads show their mistakes.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.bench.verify.world.outcomes import judge
from quorate.bench.verify.world.setting import Setting
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

ALONE = Setting(groups=1, fault_ms=4000)
DEPOSED = Setting(
    groups=1, clients=5, callers=3, workloads=("register", "reads"), faults=("depose", "weather")
)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("name", ["conditions", "bounded"])
def test_conditional_writes_are_linearizable_under_every_fault(name: str) -> None:
    judged = valid = 0
    for seed in range(2 * TIMES):
        outcome = judge(seed, replace(ALONE, workloads=(name,)))
        judged += outcome.judged.total()
        valid += outcome.judged["valid"]
    assert judged and valid > judged / 2


def test_a_full_queue_refuses_offers_and_accepts_them_again() -> None:
    outcome = judge(0, replace(ALONE, workloads=("bounded",), faults=()))
    assert outcome.judged["valid"] == 1
    assert outcome.calls["bounded"] > 100


def test_deposed_leaders_return_no_outdated_results() -> None:
    for seed in range(4, 4 + TIMES):
        assert judge(seed, DEPOSED).faults["depose"]


# --- Planted bugs ---------------------------------------------------------------------------------------


def noticed(setting: Setting, first: int, count: int) -> str:
    """The violation of the first failing seed."""
    return first_violation(lambda seed: judge(seed, setting), range(first, first + count))


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize(
    "bug",
    [
        "condition-not-looked-at",
        "absence-not-looked-at",
        "previous-is-the-new-one",
        "counter-compares-with-zero",
    ],
)
def test_planted_conditions_that_do_not_hold_are_noticed(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, bug)
    assert "fits nowhere" in noticed(replace(ALONE, workloads=("conditions",)), 0, 10)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_a_planted_queue_over_its_capacity_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "queue-over-its-bound")
    assert "over its capacity" in noticed(replace(ALONE, workloads=("bounded",)), 0, 4)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_a_planted_queue_that_is_full_for_good_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "queue-full-for-good")
    assert "is refused, but the queue holds" in noticed(replace(ALONE, workloads=("bounded",)), 0, 10)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_reads_without_a_quorum_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "readindex-without-a-quorum")
    said = noticed(DEPOSED, 117, 10)
    stale = (
        "but must have at least",
        "is ahead of the group",
        "its client had seen",
        "has an earlier position",
    )
    assert any(text in said for text in stale), said
