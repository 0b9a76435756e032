"""Fenced writes of holders that are paused beyond their lease, judged by the checker."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

import pytest

from quorate.bench.verify.workloads.fencing import FencingWorkload
from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.bench.verify.world.outcomes import check_history
from quorate.bench.verify.world.run import World
from quorate.bench.verify.world.setting import Setting
from tests.mutations.bugs import plant

PAUSES = Setting(workloads=("fencing",), groups=1, sessions_ms=(1000,), fault_ms=5000, faults=("client",))
ROUGH = replace(PAUSES, groups=2, faults=("client", "move", "crash", "isolate", "weather"))
SEEDS = range(1, 31)


@pytest.mark.parametrize("setting", [PAUSES, ROUGH], ids=["pauses", "rough"])
def test_the_cluster_refuses_the_writes_of_paused_holders(setting: Setting) -> None:
    for seed in SEEDS:
        lines: list[str] = []
        trace: list[str] = []
        world = World(seed, setting, trace.append, history=lines.append)
        world.run()
        verdicts, violation = check_history(lines)
        assert violation is None
        (workload,) = world.workloads
        assert isinstance(workload, FencingWorkload)
        was_paused = any("after a pause" in line for line in trace)
        if was_paused and verdicts.keys() == {"valid"} and workload.counts.keys() == {"written", "refused"}:
            return
    pytest.fail("no run refused a write after a pause")


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_the_checker_notices_a_write_under_a_lost_grant(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "lost-grant-passes-its-check")
    for seed in SEEDS:
        lines: list[str] = []
        with suppress(HistoryViolation):  # The workload may notice it, too.
            World(seed, PAUSES, history=lines.append).run()
        if check_history(lines)[1] is not None:
            return
    pytest.fail("no seed noticed")
