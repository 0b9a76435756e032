"""The workloads ``sweep`` and ``sweep_holds`` under faults. No seed draws them."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.outcomes import check_history
from quorate.bench.verify.world.run import World
from quorate.bench.verify.world.setting import Setting
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.election import machine
from tests.helpers.chance import TIMES


@pytest.mark.long("seeds")
@pytest.mark.parametrize("seed", range(3 * TIMES))
@pytest.mark.parametrize(("name", "op"), [("sweep", "add_once"), ("sweep_holds", "leadership")])
def test_the_operations_of_the_sweep_are_linearizable_under_faults(name: str, op: str, seed: int) -> None:
    lines: list[str] = []
    World(seed, Setting(workloads=(name,), fault_ms=4000), history=lines.append).run()
    assert any(f'"{op}"' in line for line in lines)
    assert check_history(lines)[1] is None


@pytest.mark.long("seeds")
@pytest.mark.interpreted
def test_the_checker_finds_a_planted_leader_that_is_replaced_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "LEVEL_OF_HANDOVERS", LEVEL + 1)
    lines: list[str] = []
    World(0, Setting(workloads=("sweep_holds",), fault_ms=4000), history=lines.append).run()
    assert str(check_history(lines)[1]).startswith("election")
