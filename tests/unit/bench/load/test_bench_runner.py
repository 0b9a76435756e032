"""How a plan is run, on systems that are a process which does nothing, and loads that only pretend."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorate.bench.load.runs import runner as module
from quorate.bench.load.runs.plan import Plan, build_shapes
from quorate.bench.load.runs.results import Failed, Load, MachineInfo, Measurement, Run, Shape, read_run
from quorate.bench.load.runs.runner import Runner
from quorate.bench.load.runs.subjects import Cluster

pytestmark = pytest.mark.long("laboratory")
LOAD = Load(operations=10, seconds=2.0, p50_ms=1.0, p90_ms=2.0, p99_ms=3.0, longest_ms=4.0)
PRINT = f"print({msgspec.json.encode(LOAD).decode()!r})"
SERVER = """
import os, signal, time
def work(number, frame):
    end = time.process_time() + 0.3
    while time.process_time() < end:
        pass
    print("worked", flush=True)
signal.signal(signal.SIGUSR1, work)
print("serves", flush=True)
while True:
    signal.pause()
"""
WORK = "import os, signal, sys; os.kill({pid}, signal.SIGUSR1); open({said!r}, 'rb').readline()"

END = """
import os
os.kill({pid}, 9)
while ") Z" not in open("/proc/{pid}/stat").read():
    pass
"""


class Idle:
    """A cluster of one process."""

    def __init__(self, target: str) -> None:
        self.process = subprocess.Popen([sys.executable, "-c", SERVER], stdout=subprocess.PIPE)
        assert self.process.stdout is not None
        assert self.process.stdout.readline() == b"serves\n"
        self.target = target
        self.is_stopped = False

    @property
    def pids(self) -> list[int]:
        return [self.process.pid]

    def last_words(self) -> str:
        return "farewell"

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        assert self.process.stdout is not None
        self.process.stdout.close()
        self.is_stopped = True


class Counting(Idle):
    """A cluster that counts its syncs, of which there are five whenever it is asked."""

    count = 0

    def syncs(self) -> int:
        self.count += 5
        return self.count


class Pretended:
    """A system whose load is a program of one line."""

    title = note = ""
    workloads = frozenset({"write", "read"})

    def __init__(
        self,
        name: str,
        program: str | Callable[[Any, Shape], str] = PRINT,
        *,
        broken: str | None = None,
        cluster: type[Idle] = Idle,
    ) -> None:
        self.name = self.server = name
        self._program, self._broken, self._cluster = program, broken, cluster
        self.clusters: list[Idle] = []
        self.starts = 0

    def why_unavailable(self) -> str | None:
        return None

    def version(self) -> str:
        return "1"

    def start(self, directory: Path, nodes: int, groups: int) -> Cluster:
        self.starts += 1
        if self._broken:
            raise RuntimeError(self._broken)
        assert list(directory.iterdir()) == []
        self.clusters.append(self._cluster(self.name))
        return self.clusters[-1]

    def load(self, cluster: Any, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        program = self._program if isinstance(self._program, str) else self._program(cluster, shape)
        return [sys.executable, "-c", program]


class Silent:
    """Follows, and looks at the file whenever something ended."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.kept: list[int] = []

    def on_progress(self, line: str) -> None:
        assert line

    def on_begin(self, what: str, left_s: float) -> None:
        assert what
        assert left_s >= 0

    def on_result(self, result: Measurement | Failed) -> None:
        found = read_run(self._path)
        self.kept.append(len(found.measurements) + len(found.failed))


def execute(path: Path, *subjects: Pretended, repeats: int = 1, **asked: Any) -> Run:
    """Runs them, and reads the file back."""
    asked = {"workloads": ["write"], "callers": [1], **asked}
    plan = Plan(subjects=subjects, shapes=build_shapes(**asked), repeats=repeats, seconds=0.1, warm_up=0.1)
    known = Run(
        began="",
        command="",
        subjects=[],
        measurements=[],
        machine=MachineInfo(cpu="", cores=1, memory_gb=1, system="", python="", disk=""),
    )
    follower = Silent(path)
    runner = Runner(plan, known, path, path.parent, follower)
    runner.execute()
    assert follower.kept == list(range(1, plan.count + 1)), "each is in the file before the next begins"
    assert all(cluster.is_stopped for subject in subjects for cluster in subject.clusters)
    assert [entry.name for entry in path.parent.iterdir()] == [path.name], "nothing else is left"
    return read_run(path)


def test_the_result_of_a_load_is_kept_with_its_shape(tmp_path: Path) -> None:
    a, b = Pretended("a"), Pretended("b")
    found = execute(tmp_path / "r.json", a, b, repeats=2, workloads=["write", "read"])
    assert found.failed == []
    assert all(one.load == LOAD for one in found.measurements)
    order = [(one.subject, one.shape.workload, one.repeat) for one in found.measurements]
    assert order == [
        ("a", "write", 0),
        ("a", "read", 0),
        ("b", "write", 0),
        ("b", "read", 0),
        ("b", "write", 1),
        ("b", "read", 1),
        ("a", "write", 1),
        ("a", "read", 1),
    ]
    assert {one.shape.nodes for one in found.measurements} == {1}, "as many as there are"
    assert (a.starts, b.starts) == (2, 2)


def test_a_system_that_does_not_start_is_skipped(tmp_path: Path) -> None:
    a, b = Pretended("a", broken="the disk\nis full"), Pretended("b")
    found = execute(tmp_path / "r.json", a, b, repeats=2)
    assert [one.subject for one in found.measurements] == ["b", "b"]
    assert [(one.subject, one.repeat, one.reason) for one in found.failed] == [
        ("a", 0, "it did not start: the disk is full"),
        ("a", 1, "it did not start: the disk is full"),
    ]
    assert a.starts == 1


@pytest.mark.parametrize(
    ("program", "reason"),
    [
        ("import sys; print('out'); sys.exit('one\\nno node is in reach')", "no node is in reach"),
        ("import sys; sys.exit(7)", "the load exited with code 7"),
        ("print('{}')", "the load printed no result"),
        ("print('nothing of the kind')", "the load printed no result"),
        ("pass", "the load printed no result"),
    ],
)
def test_after_a_failed_load_the_rest_runs_on_a_new_cluster(
    tmp_path: Path, program: str, reason: str
) -> None:
    def of(cluster: Any, shape: Shape) -> str:
        return program if shape.workload == "write" else PRINT

    a = Pretended("a", of)
    found = execute(tmp_path / "r.json", a, workloads=["write", "read"])
    assert a.starts == 2
    assert [(one.shape.workload, one.reason) for one in found.failed] == [("write", reason)]
    assert [one.shape.workload for one in found.measurements] == ["read"]


def test_a_load_that_does_not_end_is_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "OVERTIME_SECONDS", -0.7)
    found = execute(tmp_path / "r.json", Pretended("a", "import time; print('measuring'); time.sleep(600)"))
    assert [one.reason for one in found.failed] == ["the load did not end within 0 s"]


def test_servers_costs_count_from_the_end_of_the_warm_up(tmp_path: Path) -> None:
    def of(work: str) -> Callable[[Any, Shape], str]:
        def program(cluster: Idle, shape: Shape) -> str:
            assert cluster.process.stdout is not None
            said = f"/proc/{cluster.process.pid}/fd/1"
            text = WORK.format(pid=cluster.process.pid, said=said)
            begin = "print('measuring', flush=True)"
            return f"{text}; {begin}; {PRINT}" if work == "before" else f"{begin}; {text}; {PRINT}"

        return program

    before = execute(tmp_path / "before.json", Pretended("a", of("before")))
    (tmp_path / "before.json").unlink()
    within = execute(tmp_path / "within.json", Pretended("a", of("within")))
    costs = [run.measurements[0].cost for run in (before, within)]
    assert costs[0] is not None
    assert costs[1] is not None
    assert costs[0].cpu_seconds <= 0.1
    assert 0.25 <= costs[1].cpu_seconds <= 0.5
    assert costs[1].syncs is None


def test_syncs_are_reported_by_servers_that_count_them(tmp_path: Path) -> None:
    found = execute(tmp_path / "r.json", Pretended("a", cluster=Counting))
    cost = found.measurements[0].cost
    assert cost is not None
    assert cost.syncs == 5


def test_a_measurement_fails_if_a_server_ends(tmp_path: Path) -> None:
    def of(cluster: Idle, shape: Shape) -> str:
        return f"{END.format(pid=cluster.process.pid)}\n{PRINT}"

    found = execute(tmp_path / "r.json", Pretended("a", of))
    assert found.measurements == []
    assert [one.reason for one in found.failed] == ["a server ended by itself; the last output: farewell"]


@pytest.mark.parametrize(
    "rest", [PRINT, "raise SystemExit('no answer')", "while True: print('a second', flush=True)"]
)
def test_a_crash_is_the_reason_whatever_the_load_does_next(tmp_path: Path, rest: str) -> None:
    def of(cluster: Idle, shape: Shape) -> str:
        return f"print('measured', flush=True){END.format(pid=cluster.process.pid)}\n{rest}"

    found = execute(tmp_path / "r.json", Pretended("a", of))
    assert [one.reason for one in found.failed] == ["a server ended by itself; the last output: farewell"]


def test_a_load_ends_when_its_server_has_ended(tmp_path: Path) -> None:
    def of(cluster: Idle, shape: Shape) -> str:
        return f"{END.format(pid=cluster.process.pid)}\nimport signal\nsignal.pause()"

    found = execute(tmp_path / "r.json", Pretended("a", of))
    assert [one.reason for one in found.failed] == ["a server ended by itself; the last output: farewell"]


def test_an_interrupt_stops_servers_and_keeps_results(tmp_path: Path) -> None:
    def of(cluster: Idle, shape: Shape) -> str:
        if shape.workload == "read":
            raise KeyboardInterrupt
        return PRINT

    a, path = Pretended("a", of), tmp_path / "r.json"
    with pytest.raises(KeyboardInterrupt):
        execute(path, a, workloads=["write", "read"])
    assert a.clusters[0].is_stopped
    assert [one.shape.workload for one in read_run(path).measurements] == ["write"]
