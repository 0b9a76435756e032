"""Seeds of a cluster on a simulated database."""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter
from dataclasses import replace

import pytest

from quorate.bench.verify.world.database.faults import ASYNC_FAILOVER, DATABASE_KINDS, POINTS
from quorate.bench.verify.world.outcomes import play
from quorate.bench.verify.world.seedfile import decode
from quorate.bench.verify.world.setting import Setting, repeat_command
from quorate.bench.verify.world.target import Fault
from quorate.ops.cli.app import run
from tests.helpers.chance import TIMES

PLAIN = Setting(backend="postgres", nodes=2, replicas=1, groups=1, clients=2, fault_ms=5000, faults=())
SMALL = 6
"""A seed that draws small sizes, and large notes."""


def held(number, setting, plan=None):
    outcome = play(number, setting, plan=plan)
    assert outcome.violation is None, f"{repeat_command(number, setting)}: {outcome.violation}"
    return outcome


def test_a_run_with_takeovers_copies_and_split_messages_loses_nothing():
    plan = (
        Fault(500, "lost_statements", 4000, {"lost_requests": 10, "lost_answers": 10, "late": 10}),
        Fault(1500, "failpoint", 3000, {"point": "in_message", "hits": 1}),
    )
    outcome = held(SMALL, PLAIN, plan)
    assert outcome.calls.total() > 20
    assert outcome.judged.keys() == {"valid"}
    assert outcome.events["takeovers"] > 1
    for event in ("copies", "unfinished messages", "warm caches compared", "cold caches compared"):
        assert outcome.events[event], event


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("number", range(4 * TIMES))
def test_drawn_seeds_hold_on_a_database(number):
    held(number, Setting.draw(number, "postgres"))


@pytest.mark.long("seeds")
@pytest.mark.parametrize("kind", sorted(DATABASE_KINDS))
def test_each_kind_of_fault_alone_loses_nothing_on_a_database(kind):
    setting = replace(PLAIN, workloads=("counter", "register"), faults=(kind,))
    outcome = held(sorted(DATABASE_KINDS).index(kind), setting)
    assert outcome.faults[kind]
    assert outcome.calls.total() > 5


@pytest.mark.long("seeds")
@pytest.mark.parametrize("point", sorted(POINTS))
def test_a_death_of_the_writer_at_any_failpoint_loses_nothing(point):
    plan = [Fault(1000, "failpoint", 4000, {"point": point, "hits": 1})]
    if point == "taken_over":
        plan.append(Fault(1500, "crash_all", 100, {}))
    if point == "repairing":
        plan.append(Fault(1500, ASYNC_FAILOVER, 100, {"stall_ms": 0, "down_ms": 0, "records": 1}))
    outcome = held(SMALL, replace(PLAIN, faults=(ASYNC_FAILOVER,)), tuple(plan))
    assert outcome.points == Counter([point])


@pytest.mark.long("seeds")
def test_a_failover_that_loses_a_takeover_loses_no_write():
    plan = (Fault(2000, "split_failover", 8000, {"after_ms": 1500}),)
    outcome = held(SMALL, replace(PLAIN, fault_ms=10_000, faults=("split_failover",)), plan)
    assert outcome.events["lost takeovers"] == outcome.events["former primaries brought back"] == 1


@pytest.mark.long("seeds")
@pytest.mark.parametrize("drained", [1, 2])
def test_a_drain_during_a_switchover_leaves_the_journal_usable(drained):
    plan = (Fault(2000, "drain", 5000, {"node": drained, "lead_ms": 0, "down_ms": 4000}),)
    outcome = held(SMALL, replace(PLAIN, fault_ms=8000, faults=("drain",)), plan)
    assert not outcome.events["former primaries brought back"]


def test_seeds_draw_every_fault_of_a_database():
    settings = [Setting.draw(number, "postgres") for number in range(200)]
    for setting in settings:
        setting.check()
    assert {name for setting in settings for name in setting.faults} == set(DATABASE_KINDS)
    assert {ASYNC_FAILOVER in setting.faults for setting in settings} == {True, False}
    assert {setting.nodes for setting in settings} == {2, 3}
    assert repeat_command(7, settings[7]) == "quorate simulate --seed 7 --backend postgres"


def test_traces_and_seed_files_of_raft_name_no_backend():
    assert "backend" not in f"{Setting()} {Setting().as_plain()}"
    assert Setting.from_plain(PLAIN.as_plain()) == PLAIN


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--backend", "mysql"], "mysql"),
        (["--backend", "postgres", "--replicas", "3"], "--replicas does not apply to --backend postgres"),
        (["--backend", "postgres", "--faults", "split"], "unknown fault 'split': one of async_failover, "),
        (["--faults", "outage"], "unknown fault 'outage': one of bridge, "),
    ],
)
def test_options_of_the_other_backend_are_refused(words, said, capsys):
    assert run(["simulate", "--seed", "1", *words]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.long("laboratory")
def test_a_recorded_seed_on_a_database_is_the_same_run_on_any_hash_seed_and_disk(tmp_path, capsys):
    file, caches = tmp_path / "seed.json", tmp_path / "caches"
    caches.mkdir()
    assert run(["simulate", "--backend", "postgres", "--seed", "3", "--verbose", "--record", str(file)]) == 0
    assert decode(file.read_text()).setting == Setting.draw(3, "postgres")
    again = subprocess.run(
        [sys.executable, "-P", "-m", "quorate", "simulate", "--replay", file, "--verbose"],
        check=True,
        env={"PYTHONHASHSEED": "5", "TMPDIR": str(caches)},
        stdout=subprocess.PIPE,
        text=True,
    )
    assert again.stdout == capsys.readouterr().out
    assert not list(caches.iterdir())


@pytest.mark.long("laboratory")
def test_the_summary_counts_what_happened_to_the_journal(capsys):
    words = ["--backend", "postgres", "--nodes", "1", "--faults", "crash", "--workloads", "counter"]
    assert run(["simulate", "--seeds", "2", *words, "-w", "jsonl"]) == 0
    rows = map(json.loads, capsys.readouterr().out.splitlines())
    assert {row["name"]: row["count"] for row in rows if row["what"] == "journal"}["takeovers"] > 2
