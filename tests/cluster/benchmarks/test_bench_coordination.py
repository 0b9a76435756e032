"""The loads on watches and work queues, on real servers."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

from quorate import blocking
from quorate.bench.load.runs import backlog
from quorate.bench.load.runs.fanout import Board
from quorate.bench.load.runs.loader import measure
from quorate.bench.load.runs.operations import BACKLOG
from quorate.bench.load.runs.recording import LoaderArguments, LoadFailed
from quorate.bench.load.runs.registry import SUBJECTS
from quorate.bench.load.runs.results import Shape, read_run
from quorate.bench.load.runs.runner import CostObserver, StepFailed, run_idle_watchers, run_load
from quorate.bench.load.runs.scenarios import FANOUT, QUIET_MAP, _make_watch_request, _watch
from quorate.bench.load.runs.subjects import Cluster, Subject
from quorate.bench.load.runs.workloads import DRAINS
from quorate.bench.load.targets.connections import Dialer
from quorate.router.addresses import parse_url
from quorate.router.client.client import connect
from quorate.testing import Node
from tests.helpers.devprocess import environment, quorate
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]

WATCHING = ["quorate", "quorate-etcd", "etcd", "etcd36-native"]
IDLE = Shape(workload="write", callers=1, idle_watchers=3)


async def test_a_watcher_begins_after_the_preparation_whatever_its_replica_has_applied(node: Node) -> None:
    board, (address,) = Board(1), parse_url(node.url).addresses
    async with connect(node.url) as client, trio.open_nursery() as nursery:
        request = await _make_watch_request(client, FANOUT)
        await client.map(FANOUT, pinned=True).put(0, "before the watcher connects")
        await nursery.start(_watch, Dialer(node.url), address, request, partial(board.receive, 0))
        with trio.fail_after(GUARD_S):
            await board.until(1)
        nursery.cancel_scope.cancel()


@pytest.fixture(scope="module")
def system(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Subject, Cluster]]:
    subject = SUBJECTS[request.param]
    if (reason := subject.why_unavailable()) is not None:
        pytest.skip(reason)
    cluster = subject.start(tmp_path_factory.mktemp("cluster"), 1, 1)
    yield subject, cluster
    cluster.stop()


@pytest.mark.parametrize("system", [*WATCHING, "nats", "zookeeper-native"], indirect=True)
def test_at_a_rate_each_due_put_reaches_each_watcher(system: tuple[Subject, Cluster]) -> None:
    subject, cluster = system
    watchers = 5 if "watchers" in subject.options else 1000
    shape = Shape(workload="fanout", callers=1, nodes=1, keys=1, rate=10.0, watchers=watchers)
    load = run_load(
        subject.load(cluster, shape, 0.35, 0.15), 2 * GUARD_S, CostObserver(cluster), cluster.pids
    )
    assert load.operations == watchers * (4 - load.extra.get("given_up_calls", 0))


@pytest.mark.parametrize("system", ["quorate-asyncio", "nats", "nats-sync"], indirect=True)
@pytest.mark.parametrize("workload", ["submit", "submit-bulk", "serve", "serve-calm"])
def test_each_broker_runs_each_workload(system: tuple[Subject, Cluster], workload: str) -> None:
    subject, cluster = system
    command = subject.load(cluster, Shape(workload=workload, callers=1, nodes=1), 0.1, 0.05)
    load = run_load(command, 2 * GUARD_S, CostObserver(cluster), cluster.pids)
    assert (load.operations > 0, load.errors) == (True, 0)


@pytest.mark.parametrize("system", WATCHING, indirect=True)
def test_idle_watchers_exit_with_the_harness(system: tuple[Subject, Cluster]) -> None:
    subject, cluster = system
    command = subject.load(cluster, IDLE, 1.0, 0.0)
    done = subprocess.run(
        command, input="", capture_output=True, text=True, env=environment(), timeout=GUARD_S, check=False
    )
    assert (done.returncode, done.stdout) == (1, "watching\n")
    assert done.stderr.endswith("the parent process has exited\n")


@pytest.mark.parametrize("system", ["quorate"], indirect=True)
def test_a_measurement_fails_if_its_idle_watchers_stop(system: tuple[Subject, Cluster]) -> None:
    subject, cluster = system

    def end_the_watches() -> None:
        before = set(children())
        with run_idle_watchers(subject, cluster, IDLE, GUARD_S), blocking.connect(cluster.target) as client:
            (pid,) = set(children()) - before
            client.map(QUIET_MAP).delete()
            os.waitid(os.P_PID, int(pid), os.WEXITED | os.WNOWAIT)

    def children() -> list[str]:
        return Path("/proc/thread-self/children").read_text().split()

    with pytest.raises(StepFailed, match="the idle watchers ended early: "):
        end_the_watches()


def test_a_run_names_its_watchers_and_can_be_repeated(tmp_path: Path) -> None:
    options = "--subjects quorate-one --workloads write,fanout --callers 1 --seconds 0.2 --warm-up 0.1"
    watching = "--watchers 3 --idle-watchers 2"
    done = quorate("bench", "run", *f"{options} {watching}".split(), "-o", str(tmp_path / "run.json"))
    assert done.returncode == 0, done.stderr
    assert "16 groups, 2 idle watchers, 1 caller\n" in done.stdout
    assert "16 groups, 2 idle watchers, 3 watchers, 1 caller\n" in done.stdout
    assert read_run(tmp_path / "run.json").command.endswith(watching)


@pytest.mark.parametrize("workload", DRAINS)
async def test_workers_drain_a_backlog_that_is_not_refilled_meanwhile(workload: str, node: Node) -> None:
    sizes: list[int] = []
    shape = Shape(workload=workload, callers=4, clients=2)
    arguments = LoaderArguments(target=node.url, shape=shape, seconds=0.3, warm_up=0.05)
    with blocking.connect(node.url) as client:
        jobs = client.work_queue(BACKLOG)
        load = await measure(arguments, lambda: sizes.append(jobs.size()), lambda: sizes.append(jobs.size()))
        assert sizes[0] - sizes[1] == load.operations > 0
        assert jobs.size() == 0


async def test_a_backlog_that_runs_dry_fails_the_load(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.bench.load.targets.preparation.TASKS_WAITING", 10)
    monkeypatch.setattr(backlog, "TASKS_WAITING", 10)
    monkeypatch.setattr(backlog, "MARGIN", 0)
    shape = Shape(workload="drain", callers=1)
    arguments = LoaderArguments(target=node.url, shape=shape, seconds=GUARD_S, warm_up=0.0)
    with pytest.RaisesGroup(pytest.RaisesExc(LoadFailed, match="ran dry"), flatten_subgroups=True):
        await measure(arguments, lambda: None)
