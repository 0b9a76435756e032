"""Loads with several clients: how they are planned, passed on, and told apart in results."""

from __future__ import annotations

import os
import resource
import sys
from pathlib import Path

import msgspec
import pytest

from quorate.bench.load.fleet import checks
from quorate.bench.load.fleet.files import check_servers
from quorate.bench.load.peers.catalog import native_options
from quorate.bench.load.runs.compare import Verdict, compare_runs
from quorate.bench.load.runs.panels import find_sweeps
from quorate.bench.load.runs.plan import Plan, build_shapes
from quorate.bench.load.runs.quorate_subject import QUORATE, QUORATE_EMBEDDED
from quorate.bench.load.runs.recording import BEGUN_LINE, ENDED_LINE, LoaderArguments, LoadFailed
from quorate.bench.load.runs.results import Measurement, Run, Shape, read_run
from quorate.bench.load.runs.runner import run_load
from quorate.bench.load.runs.summary import print_summary
from tests.helpers.waiting import GUARD_S
from tests.unit.bench.load.bench_runs import MACHINE, measurement

ONE = Shape(workload="write", callers=64)
FLEET = Shape(workload="write", callers=64, clients=64)


def run_of(*measurements: Measurement) -> Run:
    return Run(began="", command="", machine=MACHINE, subjects=[], measurements=list(measurements))


@pytest.mark.parametrize(
    ("workload", "callers", "clients", "counts"),
    [
        ("write", None, None, [(1, 1), (64, 1)]),
        ("write", None, [64, 256], [(64, 64), (256, 256)]),
        ("write", [8, 16], [1, 4], [(8, 1), (8, 4), (16, 1), (16, 4)]),
        ("lock-contended", None, [4], [(16, 4)]),
        ("hold", None, None, [(1000, 1000)]),
        ("hold", [64], [10], [(10, 10)]),
    ],
)
def test_each_client_has_one_caller_unless_callers_are_given(
    workload: str, callers: list[int] | None, clients: list[int] | None, counts: list[tuple[int, int]]
) -> None:
    found = build_shapes([workload], callers=callers, clients=clients)
    assert [(one.callers, one.clients) for one in found] == counts


def test_each_load_of_holders_has_its_own_cluster() -> None:
    wanted = build_shapes(["hold", "write", "hold-kill", "read"], clients=[2])
    plan = Plan(subjects=[QUORATE, QUORATE_EMBEDDED], shapes=wanted, repeats=1, seconds=1.0, warm_up=1.0)
    loads = [[step.shape.workload for step in batch.steps] for batch in plan.batches()]
    assert loads == [["write", "read"], ["hold"], ["hold-kill"]]


def test_every_load_generator_gets_the_number_of_clients() -> None:
    asked = LoaderArguments(target="t", shape=FLEET, seconds=1.0, warm_up=0.0)
    assert LoaderArguments.parse("m", "", ["write"], asked.command("m")[4:], spreads=True) == asked
    assert "--clients 64" in " ".join(native_options(asked))


def test_a_load_generator_with_one_client_refuses_more(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        LoaderArguments.parse("m", "", ["write"], ["--target", "t", "--workload", "write", "--clients", "2"])
    assert "--clients 2: this load has only one client; leave out --clients" in capsys.readouterr().err


def test_results_without_a_number_of_clients_have_one(tmp_path: Path) -> None:
    older = msgspec.to_builtins(run_of(measurement("quorate", ONE, 0, 1000.0)))
    del older["measurements"][0]["shape"]["clients"]
    (tmp_path / "old.json").write_bytes(msgspec.json.encode(older))
    assert read_run(tmp_path / "old.json").measurements[0].shape == ONE


def test_loads_with_different_clients_are_shown_apart_and_never_compared(
    capsys: pytest.CaptureFixture[str],
) -> None:
    runs = [run_of(measurement("quorate", shape, 0, 1000.0)) for shape in (ONE, FLEET)]
    assert compare_runs(*runs).lines == []
    print_summary(runs, "quorate")
    shown = capsys.readouterr().out
    assert "1 client " in shown
    assert "64 clients" in shown
    assert shown.count("140.0 µs CPU") == 2


def test_fleets_of_several_sizes_are_plotted_as_one_curve() -> None:
    fleets = build_shapes(["write"], clients=[1, 64, 256])
    assert [(sweep.over.name, sweep.shapes) for sweep in find_sweeps(fleets)] == [("clients", fleets)]


def test_lost_locks_and_more_cpu_are_judged_worse() -> None:
    shape = Shape(workload="hold", callers=9, clients=9)
    old, new = (
        run_of(*(measurement("quorate", shape, repeat, 9.0, extra=extra) for repeat in range(3)))
        for extra in ({"locks_lost": 0.0, "servers_cores": 0.1}, {"locks_lost": 1.0, "servers_cores": 0.2})
    )
    worse = compare_runs(old, new).with_verdict(Verdict.WORSE)
    assert {line.figure for line in worse} == {"locks_lost", "servers_cores"}


def test_costs_end_when_the_load_says_so() -> None:
    events: list[str] = []

    class Observer:
        def begin(self, loader: int) -> None:
            events.append("begin")

        def end(self) -> None:
            events.append("end")

    load = measurement("quorate", FLEET, 0, 1000.0).load
    lines = "\n".join([BEGUN_LINE, ENDED_LINE, msgspec.json.encode(load).decode()])
    assert run_load([sys.executable, "-c", f"print({lines!r})"], GUARD_S, Observer(), []) == load
    assert events == ["begin", "begin", "end"]


def test_more_clients_than_a_server_may_accept_are_refused() -> None:
    allowed, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    check_servers([os.getpid()], 2)
    with pytest.raises(LoadFailed, match=rf"--clients {allowed}: .* {allowed} are allowed; raise ulimit"):
        check_servers([os.getpid()], allowed)


async def test_a_process_of_holders_that_exits_fails_the_check_with_its_reason() -> None:
    program = [sys.executable, "-c", "raise SystemExit('no lock')"]
    async with checks.start_holders(program, "t", 1) as holders:
        with pytest.RaisesGroup(pytest.RaisesExc(LoadFailed, match="exited with code 1: no lock")):
            await holders.check()
