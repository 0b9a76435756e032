"""A call of a user's state machine that does not end harms only that state machine, on real nodes."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.primitives.errors import QuorateError
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
MODULE = """import itertools, re, quorate

class Sluggish(quorate.StateMachine):
    rows = quorate.StateTable()

    @quorate.command
    def match(self, length: int, times: int = 1) -> None:
        self.rows[length] = True
        for _ in range(times):
            re.fullmatch("(a+)+b", "a" * length)

    @quorate.command
    def search(self) -> bool:
        return -1 in itertools.count()

    @quorate.query
    def matched(self) -> list[int]:
        return list(self.rows)
"""
FLAGS = ["--machine", "sluggish"]


@pytest.fixture(autouse=True)
def module(tmp_path: Path) -> None:
    (tmp_path / "sluggish.py").write_text(MODULE)


@pytest.mark.parametrize("ordering", ["raft", "nopaxos"])
def test_a_regular_expression_stops_its_machine_everywhere(tmp_path: Path, ordering: str) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start(*NAMES, more=[*FLAGS, "--ordering", ordering], folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        # The nodes share their CPUs with one another, and with other tests.
        with blocking.connect(cluster.url(), session_timeout=60) as client:
            machine = client.machine("slow", kind="Sluggish")
            machine.call("match", 1)
            with client.lock("kept"), pytest.raises(QuorateError, match="too much CPU time"):
                machine.call("match", 99)
            for name in NAMES:
                alarms = wait_until(lambda name=name: cluster.status(name=name)["alarms"])
                assert alarms[0]["differs"].endswith("Sluggish.match, line 10")
                assert "Sluggish.match, line 10" in cluster.nodes[name].said()
            assert machine.ask("matched") == [1]


def test_the_log_says_how_to_stop_a_call_that_cannot_be_interrupted(tmp_path: Path) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start(*NAMES, more=FLAGS, folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url(), namespace="shop") as client:
            machine = client.machine("slow", kind="Sluggish")
            machine.call("match", 1)
            client.counter("orders").increment()
            with pytest.raises(TimeoutError):
                machine.call("search", timeout=2)
            nodes = cluster.nodes.values()
            advice = wait_until(
                lambda: re.search(r"--stop-machine \S+@\d+(?=>)", "".join(n.said() for n in nodes))
            )
            cluster.kill(*NAMES)
            cluster.start(*NAMES, more=[*FLAGS, *advice[0].split()], folder=tmp_path)
            cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url(), namespace="shop") as client:
            assert client.counter("orders").get() == 1
            with pytest.raises(QuorateError, match="--stop-machine"):
                client.machine("slow").call("match", 2)


def test_a_node_off_the_main_thread_interrupts_a_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    with blocking.embedded(tmp_path / "data", groups=1, machines=["sluggish"], session_timeout=60) as client:
        machine = client.machine("slow", kind="Sluggish")
        machine.call("match", 1)
        with pytest.raises(QuorateError, match="too much CPU time"):
            machine.call("match", 18, 90_000)
        assert machine.ask("matched") == [1]


def test_recover_gets_past_a_slow_call_in_the_log(tmp_path: Path) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        # With this module, the call never ends, so it is in a log and in no state.
        (tmp_path / "sluggish.py").write_text(MODULE.replace("range(times)", "range(self.search())"))
        cluster.start(*NAMES, more=FLAGS, folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url()) as client:
            with pytest.raises(QuorateError, match="no command"):
                client.machine("slow", kind="Sluggish").call("create")
            with pytest.raises(TimeoutError):
                client.machine("slow", kind="Sluggish").call("match", 99, timeout=2)
            stuck = wait_until(
                lambda: [name for name in NAMES if "--stop-machine" in cluster.nodes[name].said()]
            )
            cluster.kill(*NAMES)
        (tmp_path / "sluggish.py").write_text(MODULE)
        survivor = stuck[0]
        command = [sys.executable, "-m", "quorate", "recover", survivor, "--yes", "--lock-wait", "0", *FLAGS]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
        assert "Sluggish.match, line 10" in done.stderr
        cluster.start(survivor, more=FLAGS, folder=tmp_path)
        cluster.wait_until_ready(survivor)
        alarms = wait_until(lambda: cluster.status(name=survivor)["alarms"])
        assert alarms[0]["machine"] == "slow"
