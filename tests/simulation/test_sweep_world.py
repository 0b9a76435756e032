"""The workload ``sweep`` under faults. No seed draws it."""

from __future__ import annotations

import pytest

from quorate.bench.world.outcomes import search
from quorate.bench.world.run import World
from quorate.bench.world.setting import Setting
from tests.helpers.chance import TIMES


@pytest.mark.long("seeds")
@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_the_operations_of_the_sweep_are_linearizable_under_faults(seed: int) -> None:
    lines: list[str] = []
    World(seed, Setting(workloads=("sweep",), fault_ms=4000), history=lines.append).run()
    assert any('"add_once"' in line for line in lines)
    assert search(lines)[1] is None
