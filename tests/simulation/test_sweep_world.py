"""The workloads ``sweep`` and ``sweep_holds`` under faults. No seed draws them."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.outcomes import check_history
from quorate.bench.verify.world.run import World
from quorate.bench.verify.world.setting import Setting
from tests.helpers.chance import TIMES


@pytest.mark.long("seeds")
@pytest.mark.parametrize("seed", range(3 * TIMES))
@pytest.mark.parametrize(("name", "op"), [("sweep", "add_once"), ("sweep_holds", "leadership")])
def test_the_operations_of_the_sweep_are_linearizable_under_faults(name: str, op: str, seed: int) -> None:
    lines: list[str] = []
    World(seed, Setting(workloads=(name,), fault_ms=4000), history=lines.append).run()
    assert any(f'"{op}"' in line for line in lines)
    assert check_history(lines)[1] is None
