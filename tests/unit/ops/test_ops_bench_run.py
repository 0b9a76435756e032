"""``quorate bench run``: its checks, its messages and its results file."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorate.bench.load.runs.registry import SUBJECTS
from quorate.bench.load.runs.results import Load, MachineInfo, Measurement, Shape, read_run
from quorate.bench.load.runs.runner import Runner
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.ops.cli import app
from quorate.ops.commands.tools import bench_run

Ran = Callable[..., tuple[int, str, str]]
LOAD = Load(operations=100, seconds=1.0, p50_ms=1.0, p90_ms=2.0, p99_ms=3.0, longest_ms=4.0)


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Ran:
    monkeypatch.chdir(tmp_path)

    def call(*tokens: str) -> tuple[int, str, str]:
        code = app.run(["bench", "run", *tokens])
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return call


@pytest.fixture
def pretended(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Any]]:
    """Starts nothing: each measurement has the same figures, or the given failure."""
    raised: list[Any] = []

    def batch(self: Runner, batch: Any) -> None:
        for step in batch.steps:
            if raised:
                raised.pop()()
            measurement = Measurement(
                subject=step.subject.name, shape=step.shape, repeat=step.repeat, load=LOAD
            )
            self._save_result(step, measurement)

    monkeypatch.setattr(Runner, "_run_batch", batch)
    yield raised


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (["--subjects", "quorate,nonsense"], "unknown subject 'nonsense'; choose from quorate"),
        (["--workloads", "write,nonsense"], "unknown workload 'nonsense'; choose from write, read, "),
        (["--workloads", ""], "expected names separated by commas"),
        (["--token-file", "token"], "--token-file is for a running cluster"),
        (["--url", "127.0.0.1:1"], "--url must begin with quorate://"),
        (["--url", "http://root:secret@127.0.0.1:1"], "--url cannot have a user or password"),
        (["--url", "quorate://127.0.0.1:1", "--tls"], "--tls is for clusters that the run starts"),
        *(
            (["--url", "quorate://127.0.0.1:1", "--workloads", name], f"{name} kills nodes")
            for name in ("recovery", "hold-kill", "hold-restart")
        ),
        (["--callers", "0"], "0: expected a number above 0"),
        (["--callers", "1,10001"], "--callers 10001: at most 10,000"),
        (["--clients", "0"], "0: expected a number above 0"),
        (["--clients", "10001"], "--clients 10001: at most 10,000"),
        (["--clients", "8", "--callers", "4"], "8: more clients than callers of write; choose at most 4"),
        (["--clients", "2", "--workloads", "fanout"], "--clients 2: fanout makes its own clients; run it"),
        (["--clients", "2", "--subjects", "pysyncobj"], "--clients 2: pysyncobj has only one client; remove"),
        (["--watchers", "5"], "--watchers does not apply to write; choose the workload fanout"),
        (["--watchers", "10001", "--workloads", "fanout"], "--watchers 10001: expected 1 to 10,000"),
        (["--idle-watchers=-1"], "--idle-watchers -1: expected 0 to 10,000"),
        (["--idle-watchers", "1", "--subjects", "nats"], "nats does not support --idle-watchers; remove it"),
        *(
            (["--processes", "2", "--workloads", name], f"--processes does not apply to {name}")
            for name in ("fanout", "drain")
        ),
        (["--value-bytes", "2000000"], "--value-bytes 2000000: at most 1,048,576"),
        (["--groups", "5000"], "--groups 5000: at most 1,024"),
        (["--rate", "fast"], "fast: expected a number of calls per second above 0"),
        (["--rate", "nan"], "nan: expected a number of calls per second above 0"),
        (["--tls", "--subjects", "quorate-one"], "--tls measures quorate with TLS, too"),
        (["--rate", "10", "--workloads", "election"], "calls of election cannot be begun at a rate"),
        (["--seconds", "0"], "'0' is not a duration above 0"),
        (["--output", "no/r.json"], "the results file cannot be written: no/r.json: no such file"),
        (["--output", "."], "the results file cannot be written: .: is a directory"),
        (["--data", "nowhere"], "--data nowhere: there is no such directory"),
        (["--data", "/proc"], "cannot keep the data in /proc: "),
    ],
)
def test_bench_run_rejects_bad_options_before_it_starts_anything(
    run: Ran, options: list[str], said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Runner, "execute", lambda self: pytest.fail("it was started"))
    code, out, err = run(*options)
    assert (code, out) == (2, "")
    assert said in err
    assert err.startswith("quorate: ")
    assert err.count("\n") == 1
    assert list(Path().iterdir()) == []


def test_bench_run_names_the_missing_package(run: Ran, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bench_run, "find_spec", lambda name: None)
    assert run() == (
        1,
        "",
        "quorate: quorate bench run needs the package hdrhistogram; install Quorate again with its extra, "
        "as in pip install 'ITS-WHEEL-OR-FOLDER[bench]'\n",
    )


def test_bench_run_with_default_options_takes_less_than_five_minutes(run: Ran, pretended: list[Any]) -> None:
    code, _, err = run()
    assert code == 0
    about = err.splitlines()[-2].rpartition("about ")[2]
    amount, unit = float(about[:-1]), about[-1]
    assert unit == "s" or (unit == "m" and amount < 5), err


def test_a_run_is_saved_with_the_command_that_repeats_it(run: Ran, pretended: list[Any]) -> None:
    options = ["--subjects", "quorate-one,quorate", "--workloads", "write,counter", "--callers", "1,2"]
    code, out, err = run(*options, "--repeats", "2", "--groups", "4", "--seconds", "1.5s", "-o", "first.json")
    assert code == 0, err
    assert "16 measurements of quorate-one, quorate: about " in err
    assert err.endswith("quorate: the results are in first.json\n")
    assert "100/s" in out
    first = read_run(Path("first.json"))
    assert len(first.measurements) == 16
    assert {one.name: one.missing for one in first.subjects} == {"quorate-one": None, "quorate": None}
    assert first.machine.cores >= 1
    assert "µs a sync" in first.machine.disk
    program, *words = first.command.split()
    assert (program, words[:2]) == ("quorate", ["bench", "run"])
    assert run(*words[2:], "-o", "second.json")[0] == 0
    second = read_run(Path("second.json"))
    assert second.command == first.command
    shapes = [[(one.subject, one.shape, one.repeat) for one in run.measurements] for run in (first, second)]
    assert shapes[0] == shapes[1]


def test_a_run_with_clients_leaves_out_and_names_systems_with_one(run: Ran, pretended: list[Any]) -> None:
    code, out, err = run("--workloads", "write", "--clients", "2,4", "-o", "r.json")
    assert code == 0, err
    assert "quorate-embedded is left out: it has only one client, not 4" in err
    assert "4 callers, 4 clients" in out
    found = read_run(Path("r.json"))
    assert "--clients 2,4" in found.command
    assert "quorate-embedded" not in {one.subject for one in found.measurements}


def test_tls_is_measured_in_turns_and_the_results_state_it(run: Ran, pretended: list[Any]) -> None:
    assert run("--subjects", "quorate", "--tls", "--callers", "64", "--repeats", "2", "-o", "r.json")[0] == 0
    found = read_run(Path("r.json"))
    assert [one.title for one in found.subjects] == ["Quorate", "Quorate, TLS"]
    assert "TLS 1.3" in found.subjects[1].note
    order = [one.subject for one in found.measurements if one.shape.workload == "write"]
    assert order == ["quorate", "quorate-tls", "quorate-tls", "quorate"]
    assert "--subjects quorate,quorate-tls " in found.command


def test_the_saved_command_has_all_digits_of_a_rate(run: Ran, pretended: list[Any]) -> None:
    assert run("--subjects", "quorate", "--rate", "1234567.5", "-o", "r.json")[0] == 0
    assert "--rate 1234567.5 " in read_run(Path("r.json")).command


def test_results_are_printed_if_they_cannot_be_saved(run: Ran, pretended: list[Any]) -> None:
    code, out, err = run("--subjects", "quorate", "-o", "/dev/full")
    assert code == 1
    assert "100/s" in out
    assert err.endswith("stopped measuring: /dev/full: no space left on device\n")


def test_the_default_results_file_is_named_after_the_time(run: Ran, pretended: list[Any]) -> None:
    assert run("--subjects", "quorate")[0] == 0
    [file] = Path().iterdir()
    assert msgspec.json.decode(file.read_bytes())["format"] == "quorate-bench"
    assert file.name.startswith("bench-20")


def test_a_missing_system_is_reported_and_left_out(
    run: Ran, pretended: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(type(SUBJECTS["quorate"]), "why_unavailable", lambda self: _lacks(self.name))
    code, _, err = run("--subjects", "quorate,quorate-one", "-o", "r.json")
    assert code == 0
    assert err.startswith("quorate: quorate is left out: it is not installed: make it\n")
    found = read_run(Path("r.json"))
    assert [(one.name, one.missing) for one in found.subjects] == [
        ("quorate", "it is not installed: make it"),
        ("quorate-one", None),
    ]
    assert {one.subject for one in found.measurements} == {"quorate-one"}
    code, _, err = run("--subjects", "quorate")
    assert (code, err.splitlines()[-1]) == (1, "quorate: none of the systems is installed here")


def _lacks(name: str) -> str | None:
    return "it is not installed: make it" if name == "quorate" else None


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_an_interrupted_run_keeps_its_results(run: Ran, pretended: list[Any], number: signal.Signals) -> None:
    before = signal.getsignal(signal.SIGTERM)
    pretended += [lambda: os.kill(os.getpid(), number), lambda: None]
    # Ignored where the tests are a job in the background, which a shell's interrupt is not meant for.
    inherited = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        code, _, err = run("--subjects", "quorate", "--callers", "1", "-o", "r.json")
    finally:
        signal.signal(signal.SIGINT, inherited)
    assert code == 130
    assert "interrupted; 1 of 2 measurements are in r.json" in err
    assert [one.shape for one in read_run(Path("r.json")).measurements] == [
        Shape(workload="write", callers=1)
    ]
    assert signal.getsignal(signal.SIGTERM) is before


def test_data_in_memory_causes_a_warning(
    run: Ran, pretended: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = "tmpfs on tmpfs, 1 µs a sync"
    machine = MachineInfo(cpu="", cores=2, memory_gb=1, system="", python="", disk=disk)
    monkeypatch.setattr(bench_run, "describe_host", lambda directory: machine)
    code, _, err = run("--subjects", "quorate", "--data", ".")
    assert code == 0
    assert err.startswith("quorate: . is in memory: the results will not include a disk; choose")


def test_help_names_every_workload(run: Ran) -> None:
    code, out, _ = run("--help")
    assert code == 0
    words = set(re.sub(r"-\n +", "-", out).replace(",", " ").replace(".", " ").split())
    assert WORKLOADS.keys() <= words


def test_a_measurement_started_by_nohup_keeps_ignoring_its_signal() -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with bench_run._interrupt_on_signals():
            assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
            assert signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL
    finally:
        signal.signal(signal.SIGHUP, before)
