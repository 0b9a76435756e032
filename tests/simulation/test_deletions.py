"""Primitives that are deleted and created again under every fault; and planted bugs."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.run import VIOLATIONS, Setting, run_seed
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

NAMES = Setting(workloads=("names",), callers=3, groups=3)
TOKENS = Setting(workloads=("tokens",), callers=3, groups=3)
CUT = Setting(workloads=("names",), clients=3, callers=2, groups=6, faults=("bridge",), fault_ms=6000)
"""Cut links delay the deletion of single partitions, which a caller reads meanwhile in every third seed."""


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("setting", [NAMES, TOKENS], ids=["names", "tokens"])
def test_every_seed_holds_and_deletes(setting: Setting) -> None:
    deleted = []
    for seed in range(204, 204 + TIMES):
        try:
            world = run_seed(seed, setting)
        except VIOLATIONS as violation:
            pytest.fail(f"seed {seed}, {setting}: {type(violation).__name__}: {violation}")
        deleted.append(sum(getattr(one, "deleted", 0) for one in world.workloads))
    assert deleted[0] > 5 and all(deleted)  # A deletion waits for holders, also for those that have died.


def noticed(setting: Setting = NAMES, first: int = 0, count: int = 30, saying: str = "") -> str:
    """The first violation with the words ``saying``, from the seed ``first`` on."""
    return first_violation(lambda seed: run_seed(seed, setting), range(first, first + count), saying=saying)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_names_that_are_free_before_all_partitions_are_deleted_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plant(monkeypatch, "name-free-too-early")
    assert "which had been deleted" in noticed(CUT)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_tokens_that_fall_after_a_deletion_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "namesake-begins-below")
    assert "has an earlier position" in noticed(TOKENS)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_partitions_that_stay_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "partition-stays")
    assert noticed(saying="which had been deleted")


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_deletions_that_are_never_resumed_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "deletion-nobody-takes-up")
    assert "no progress" in noticed()
