"""The workload ``past`` under faults. No seed draws it."""

from __future__ import annotations

import pytest

from quorate.bench.verify.checker.check import check
from quorate.bench.verify.checker.record import parse
from quorate.bench.verify.world.run import World
from quorate.bench.verify.world.setting import Setting
from tests.helpers.chance import TIMES


@pytest.mark.long("seeds")
@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_leases_compactions_and_listings_are_linearizable_under_faults(seed: int) -> None:
    lines: list[str] = []
    World(seed, Setting(workloads=("past",), fault_ms=4000), history=lines.append).run()
    assert any('"compact"' in line for line in lines)
    assert check(parse(lines)).worst() is None
