"""Which faults come in which episode, how gaps are found, and how a broken history shows."""

from __future__ import annotations

import json
from itertools import islice
from pathlib import Path

import pytest

from quorate.bench.processes import parser, run
from quorate.bench.verify.processes.faults import REGISTRY
from quorate.bench.verify.processes.gap import Trial, _analyse
from quorate.bench.verify.processes.network import CannotRun
from quorate.bench.verify.processes.pictures import gaps_of
from quorate.bench.verify.processes.planning import FAULT_NAMES, generate_plans
from quorate.bench.verify.processes.report import Run, page
from quorate.bench.verify.processes.runner import InjectedFault, Outcome, judge_afterwards

pytestmark = pytest.mark.long("laboratory")
ALL = [REGISTRY[name] for name in FAULT_NAMES]


def test_faults_take_turns_in_an_order_that_the_seed_decides() -> None:
    episodes = list(islice(generate_plans(7, [3, 5], ALL, ["map"]), 40))
    times = {kind.NAME: sum(plan.faults.count(kind) for plan in episodes) for kind in ALL}
    assert min(times.values()) >= max(times.values()) / 3 > 1, times
    assert [plan.nodes for plan in episodes[:4]] == [3, 5, 3, 5]
    assert [plan.faults for plan in episodes] == [
        plan.faults for plan in islice(generate_plans(7, [3, 5], ALL, ["map"]), 40)
    ]
    assert episodes[0].faults != next(generate_plans(8, [3, 5], ALL, ["map"])).faults


def test_faults_of_one_episode_are_compatible() -> None:
    for plan in islice(generate_plans(3, [3], ALL, ["map"]), 200):
        assert len({kind.STORE for kind in plan.faults} - {None}) <= 1
        assert [kind.IS_LAST for kind in plan.faults[:-1]] == [False] * (len(plan.faults) - 1)


def test_the_gap_of_a_killed_leader_is_the_longest_time_without_an_answer() -> None:
    acks = [["ack", 1, 10.0 + number * 0.01] for number in range(100)]
    acks += [["ack", 1, 11.4 + number * 0.01] for number in range(400)]
    acks += [["ack", 2, 10.0 + number * 0.01] for number in range(600)]
    looks = [["leaders", {"0": 1, "1": 1, "2": 2}, 10.5], ["leaders", {"0": 3, "1": 3, "2": 2}, 11.3]]
    trial = Trial("n1", 11.0)
    _analyse([trial], [*acks, *looks])
    assert trial.gaps == {1: pytest.approx(0.41)}
    assert trial.led == {1: pytest.approx(0.3)}


def test_an_impossible_history_fails_its_episode(tmp_path: Path) -> None:
    call = {"type": "invoke", "process": "a", "kind": "counter", "name": "c"}
    events = [
        {"format": "quorate-history", "version": 1},
        {**call, "time_us": 1, "op": "add", "args": [2]},
        {"type": "ok", "process": "a", "time_us": 2, "result": 2},
        {**call, "time_us": 3, "op": "get", "args": []},
        {"type": "ok", "process": "a", "time_us": 4, "result": 0},
    ]
    (tmp_path / "counter.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
    outcome = Outcome(1, "1/1", 3, ["counter", "map"])
    with judge_afterwards(outcome, tmp_path):
        raise ExceptionGroup("of a nursery", [RuntimeError(f"see {tmp_path}/n1.log"), KeyError("a bug")])
    assert outcome.verdicts["counter"]["verdict"] == "violation"
    assert outcome.verdicts["map"]["text"] == "there is no history"
    assert "counter c" in (tmp_path / "counter.html").read_text()
    assert len(outcome.problems) == 4
    assert outcome.problems[0] == "see n1.log"
    assert "KeyError" in outcome.problems[1]
    assert not outcome.is_good


def test_the_report_shows_faults_gaps_and_verdicts() -> None:
    outcome = Outcome(4, "1/4", 3, ["map"], begin=100.0, end=130.0, healed=120.0, progress_seconds=0.5)
    outcome.faults = [
        InjectedFault("kill", 105.0, "n2 <the leader>", 110.0),
        InjectedFault("loss", 104.0, "5%", 111.0),
    ]
    gaps = [["all", 105.0, 107.5], ["map", 104.0, 108.0]]
    outcome.samples = [
        {"at": 103.0, "writes": 50, "reads": 10, "failed": 0, "unknown": 0, "gaps": []},
        {"at": 108.0, "writes": 5, "reads": 1, "failed": 0, "unknown": 1, "gaps": gaps},
    ]
    outcome.verdicts = {"map": {"verdict": "valid", "calls": 66, "unknown": 1, "seconds": 0.1, "text": ""}}
    gap, of_map = gaps_of(outcome)
    assert (of_map.whose, of_map.seconds) == ("map", 4.0)
    assert (gap.episode, gap.at, gap.seconds) == (4, 5.0, 2.5)
    assert [one.name for one in gap.faults] == ["kill", "loss"]
    run = Run.begin(seed=1, minutes=1.0)
    run.outcomes.append(outcome)
    shown = page(run)
    texts = ("n2 &lt;the leader&gt;", "No violation, no hang", "1 ✓", 'id="e4"', "no write for 2.50 s")
    for text in texts:
        assert text in shown
    outcome.problems.append("map: a violation")
    assert "Failed episodes: 1" in page(run)


def test_an_unwritable_report_directory_is_refused_before_any_node_starts(tmp_path: Path) -> None:
    (tmp_path / "taken").write_text("")
    arguments = parser().parse_args(["--report", str(tmp_path / "taken" / "report")])
    with pytest.raises(CannotRun, match="taken/report: Not a directory"):
        run(arguments)
