"""Each kind of fault alone, each failpoint, and plans of faults."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from typing import Any

import pytest

from quorate.bench.verify.workloads.counter import CounterWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.world.failpoints import POINTS
from quorate.bench.verify.world.faults import KINDS, LASTING_CUT
from quorate.bench.verify.world.outcomes import play, play_many
from quorate.bench.verify.world.run import VIOLATIONS, Setting, World, run_seed
from quorate.bench.verify.world.seedfile import SeedFile
from quorate.bench.verify.world.setting import WORKLOADS, filter_tolerated_faults, repeat_command
from quorate.bench.verify.world.target import Fault
from quorate.primitives.types.counter.handle import Counter
from quorate.primitives.version import VERSION
from quorate.router.client.openers import Openers
from tests.helpers.chance import TIMES

PLAIN = Setting(workloads=("counter", "register"), groups=1, fault_ms=4000)
SNAPSHOTS = ("snapshot_staged", "snapshot_installed")


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("kind", sorted(KINDS))
def test_each_kind_of_fault_alone_loses_nothing(kind: str) -> None:
    number = sorted(KINDS).index(kind)
    setting = replace(PLAIN, faults=(kind,), nodes=5 if number % 3 == 0 else 3)
    try:
        world = run_seed(number, setting)
    except VIOLATIONS as violation:
        pytest.fail(f"{repeat_command(number, setting)}: {violation}")
    assert world.nemesis.begun[kind] > 0
    assert world.calls > 5


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("point", sorted(set(POINTS) - set(SNAPSHOTS)))
def test_a_death_at_any_failpoint_loses_nothing(point: str) -> None:
    plan = tuple(
        Fault(1500 + 300 * node, "failpoint", 1200, {"node": node, "point": point, "hits": 2})
        for node in (1, 2, 3)
    )
    assert run_seed(1, PLAIN, plan=plan).cluster.failpoints.kill_counts[point] > 0


@pytest.mark.long("faults")
def test_a_death_during_a_snapshot_loses_nothing() -> None:
    struck = 0
    for seed in (510, 511):
        away = [Fault(2000, "isolate", 1500, {"pairs": [(3, 1), (1, 3), (3, 2), (2, 3)]})]
        deaths = [Fault(2000, "failpoint", 3000, {"node": 3, "point": SNAPSHOTS[seed % 2], "hits": 1})]
        struck += run_seed(seed, PLAIN, plan=(*away, *deaths)).cluster.failpoints.kill_counts.total()
    assert struck == len(SNAPSHOTS)


def test_a_node_whose_disk_is_damaged_does_not_serve_and_the_others_go_on() -> None:
    lines: list[str] = []
    plan = (Fault(1000, "damage", 60_000, {"node": 2}),)
    world = run_seed(4, PLAIN, lines.append, plan=plan)
    at = next(number for number, line in enumerate(lines) if " n2 " in line and "does not serve" in line)
    healed = next(number for number, line in enumerate(lines) if "everything is healed" in line)
    assert not [line for line in lines[at + 1 : healed] if " n2 " in line and "starts" in line]
    assert sum("is done with" in line for line in lines[at:healed]) > 20
    assert world.cluster.is_up(world.cluster.nodes[1])


def test_a_clogged_link_loses_nothing_and_breaks_no_connection() -> None:
    lines: list[str] = []
    pairs = [(one, other) for one in (1, 2, 3) for other in (1, 2, 3) if one != other]
    run_seed(4, PLAIN, lines.append, plan=(Fault(2500, "clog", 1400, {"pairs": pairs}),))
    assert not [line for line in lines if "silent for too long" in line]
    began = next(number for number, line in enumerate(lines) if "fault  clog " in line)
    ended = next(number for number, line in enumerate(lines) if "all arrives" in line)
    assert not [line for line in lines[began:ended] if " hears n" in line]
    now = lines[ended].split()[0]
    assert sum(" hears n" in line and line.split()[0] == now for line in lines[ended:]) > 10


@pytest.mark.long("laboratory")
def test_faults_follow_from_their_plan_alone() -> None:
    for seed in range(TIMES):
        drawn = run_seed(seed, PLAIN)
        assert drawn.nemesis.plan
        again = World(seed, PLAIN, plan=drawn.nemesis.plan)
        again.run()
        assert again.trace.digest() == drawn.trace.digest()
    assert run_seed(0, PLAIN, plan=()).trace.digest() != run_seed(0, PLAIN).trace.digest()


def test_seeds_draw_every_workload_and_every_fault() -> None:
    settings = [Setting.draw(number) for number in range(400)]
    for setting in settings:
        setting.check()
    drawn = {name for name, workload in WORKLOADS.items() if workload.IS_DRAWN}
    assert {name for setting in settings for name in setting.workloads} == drawn
    assert {name for setting in settings for name in setting.faults} == KINDS.keys() - {LASTING_CUT}
    assert {setting.nodes for setting in settings} == {3, 5}
    assert repeat_command(7, Setting.draw(7)) == "quorate simulate --seed 7"


def test_any_workload_tolerates_what_is_left_of_the_faults_that_a_seed_draws() -> None:
    for number in range(100):
        drawn = Setting.draw(number)
        for name in ("counter", "lock", "semaphore"):
            faults = filter_tolerated_faults(drawn.faults, [name])
            replace(drawn, workloads=(name,), faults=faults).check()
            assert name == "counter" or "clock_jump" not in faults


@pytest.mark.long("seeds")
def test_drawn_seeds_hold() -> None:
    for number in range(300, 300 + 2 * TIMES):
        outcome = play(number, Setting.draw(number))
        assert outcome.violation is None, repeat_command(number, outcome.setting)


@pytest.mark.long("laboratory")
def test_runs_are_the_same_in_one_process_and_in_several() -> None:
    numbers = range(8, 10)
    alone = {one.number: one.digest for one in play_many(numbers, Setting.draw)}
    together = {one.number: one.digest for one in play_many(numbers, Setting.draw, jobs=2)}
    assert alone == together
    assert len(set(alone.values())) == len(numbers)


@pytest.mark.long("laboratory")
def test_same_seeds_give_the_same_traces_twice_and_on_two_hash_seeds() -> None:
    summaries = {
        subprocess.run(
            [sys.executable, *where, "-m", "quorate", "simulate", "--replay", "/dev/stdin", "--verbose"],
            env={"PYTHONHASHSEED": hashes},
            check=True,
            stdout=subprocess.PIPE,
            text=True,
            input=_file(22),
        ).stdout
        for hashes, where in (("5", []), ("6", ["-P"]))  # -P takes the core that is tested, not the sources.
    }
    assert len(summaries) == 1


def _file(number: int) -> str:
    outcome = play(number, Setting.draw(number), twice=True)
    return SeedFile(VERSION, number, outcome.setting, outcome.plan, outcome.digest).encode()


@pytest.mark.long("planted-bugs")
def test_the_checker_notices_a_planted_outdated_read_that_no_workload_checks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def finish(self: CounterWorkload, client: Openers, runtime: Runtime) -> None:
        pass

    monkeypatch.setattr(CounterWorkload, "finish", finish)
    setting = Setting(workloads=("counter",), faults=("crash",), fault_ms=3000)
    honest = play(2, setting)
    assert honest.violation is None
    assert honest.judged == {"valid": 1}
    get = Counter.get

    async def late(self: Counter, **options: Any) -> int:
        return max(await get(self, **options) - 3, 0)

    monkeypatch.setattr(Counter, "get", late)
    violation = play(2, setting).violation
    assert violation is not None
    assert violation.startswith("HistoryViolation: counter count: ")
