"""Below feature level 16, each replica runs a state machine's calls. A slow call or a difference between
replicas then stops that state machine, as in release 1.2."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorate import QuorateError, blocking
from quorate.bench.harness.nodes.cluster import NAMES
from tests.cluster.test_long_machine_errors import check_that_long_reasons_are_cut
from tests.cluster.test_machine_upgrades import MODULE as PURSES
from tests.helpers import databases
from tests.helpers.greeter import GREETER
from tests.helpers.nodeprocess import Cluster, a_cluster
from tests.helpers.sealed import ORDERS, REFUSAL, REWORDED
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]
SLUGGISH = """import itertools, re, quorate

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
    (tmp_path / "sluggish.py").write_text(SLUGGISH)


@contextmanager
def at_level_15(folder: Path, release_1_2: Path, *flags: str) -> Iterator[Cluster]:
    """Three stopped nodes, whose cluster release 1.2 has bootstrapped."""
    with a_cluster(folder, groups=1) as cluster:
        cluster.start(*NAMES, code=release_1_2, more=flags)
        cluster.wait_until_ready(*NAMES)
        cluster.stop()
        try:
            yield cluster
        finally:
            cluster.kill(*cluster.nodes)  # A node that hangs in C ignores SIGTERM.


@pytest.mark.parametrize("ordering", ["raft", "nopaxos"])
def test_a_regular_expression_stops_its_machine_everywhere(
    tmp_path: Path, release_1_2: Path, ordering: str
) -> None:
    with at_level_15(tmp_path, release_1_2, "--ordering", ordering) as cluster:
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


def test_the_log_says_how_to_stop_a_call_that_cannot_be_interrupted(
    tmp_path: Path, release_1_2: Path
) -> None:
    with at_level_15(tmp_path, release_1_2) as cluster:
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


def test_recover_gets_past_a_slow_call_in_the_log(tmp_path: Path, release_1_2: Path) -> None:
    with at_level_15(tmp_path, release_1_2) as cluster:
        # With this module, the call never ends, so it is in a log and in no state.
        (tmp_path / "sluggish.py").write_text(SLUGGISH.replace("range(times)", "range(self.search())"))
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
        (tmp_path / "sluggish.py").write_text(SLUGGISH)
        survivor = stuck[0]
        command = [sys.executable, "-m", "quorate", "recover", survivor, "--yes", "--lock-wait", "0", *FLAGS]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
        assert "Sluggish.match, line 10" in done.stderr
        cluster.start(survivor, more=FLAGS, folder=tmp_path)
        cluster.wait_until_ready(survivor)
        alarms = wait_until(lambda: cluster.status(name=survivor)["alarms"])
        assert alarms[0]["machine"] == "slow"


def test_a_slow_conversion_is_refused_and_its_state_machine_goes_on(
    tmp_path: Path, release_1_2: Path
) -> None:
    (tmp_path / "purses.py").write_text(PURSES)
    with at_level_15(tmp_path, release_1_2) as cluster:
        cluster.start(*NAMES, more=["--machine", "purses"], folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url(), session_timeout=GUARD_S) as client:
            old, new = client.machine("slow", kind="Sieve"), client.machine("slow", kind="Sieve:2")
            old.call("put", 99)
            with pytest.raises(QuorateError, match=r"too much CPU time in Sieve\.from_1"):
                new.upgrade()
            with pytest.raises(QuorateError, match="keeps version 1"):
                new.call("put", 2)
            old.call("put", 1)
            new.call("put", 2)
            assert new.ask("conversions") == 1
        # Only the leader has tried the conversions, so it would differ if a try left anything behind.
        assert cluster.status("--hashes", name="n1")["hashes_missing"] == []


def test_a_machine_whose_replicas_differ_stops_with_an_alarm_and_others_go_on(
    tmp_path: Path, release_1_2: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "greeter.py").write_text(GREETER)
    with at_level_15(tmp_path, release_1_2) as cluster:
        cluster.start("n1", "n2", more=["--machine", "greeter"], folder=tmp_path)
        monkeypatch.setenv("GREETING", "good morning")
        cluster.start("n3", more=["--machine", "greeter"], folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url()) as client:
            greeter = client.machine("greeter", kind="Greeter")
            reminders = client.machine("reminders", kind="Reminders")
            with pytest.raises(QuorateError, match="the machine greeter was stopped") as stopped:
                while True:
                    greeter.call("greet", "ann")
                    reminders.call("remind", "tea")
                    time.sleep(0.05)
            assert type(stopped.value) is QuorateError, "the machine itself has refused nothing"
            assert set(greeter.ask("names")) <= {"ann"}
            differs = "n3 differs from n1 and n2"
            for name in NAMES:
                while differs not in cluster.nodes[name].said():
                    time.sleep(0.05)
            status = cluster.status(name="n1")
            assert status["alarms"] == [
                {"group": 1, "machine": "greeter", "class": "Greeter", "differs": differs}
            ]
            (leader,) = (group["leader"] for group in status["groups"] if group["group"] == 1)
            cluster.kill(NAMES[leader - 1])
            assert reminders.call("remind", "tea") == 2
            with pytest.raises(QuorateError, match=differs):
                greeter.call("greet", "bob")


def test_an_error_in_a_timer_is_in_the_log_of_each_replica(tmp_path: Path, release_1_2: Path) -> None:
    """No client waits for a timer, so nobody else would learn of it."""
    (tmp_path / "greeter.py").write_text(GREETER)
    with at_level_15(tmp_path, release_1_2) as cluster:
        cluster.start(*NAMES, more=["--machine", "greeter"], folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url()) as client:
            client.machine("greeter", kind="Greeter").call("greet_twice", "ann")
        for name in NAMES:
            while "Greeter.forget failed, line 29, and changed nothing: KeyError: 'ann'" not in (
                said := cluster.nodes[name].said()
            ):
                time.sleep(0.05)
            assert "the machine greeter: " in said


@pytest.fixture
def cluster(tmp_path: Path, release_1_2: Path) -> Iterator[databases.Cluster]:
    """A cluster on PostgreSQL that release 1.2 has bootstrapped."""
    with databases.a_server() as server, databases.a_cluster(server.url, tmp_path) as processes:
        processes.launch(0, code=release_1_2).wait_until_ready()
        processes.end(0)
        yield processes


def test_a_standby_with_other_code_exits_at_its_start_or_at_its_takeover(cluster, tmp_path, monkeypatch):
    """The database has the seals, so a process with an empty cache knows them."""
    machine = "--machine", "orders"
    monkeypatch.chdir(tmp_path)
    (tmp_path / "orders.py").write_text(ORDERS)
    cluster.start(0, *machine)
    previous = cluster.start(2, *machine, "--takeover", "30s")
    with blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        orders = client.machine("shop", kind="Orders")
        assert orders.call("add") == 1
        (tmp_path / "orders.py").write_text(REWORDED)
        edited = cluster.launch(1, *machine)
        assert edited.process.wait(GUARD_S) == 1
        assert (REFUSAL in edited.said(), edited.last_line()) == (True, "")
        cluster.end(1, signal.SIGTERM)
        cluster.start(1, *machine, "--reseal", "Orders:1")
        cluster.end(0, signal.SIGKILL)
        assert cluster.active() == 1
        assert orders.call("add") == 2
    cluster.end(1, signal.SIGTERM)
    assert previous.process.wait(GUARD_S) == 1
    assert REFUSAL in previous.said()
    cluster.end(2, signal.SIGTERM)


def test_a_stored_reason_larger_than_a_frame_is_cut_when_it_is_sent(
    tmp_path: Path, release_1_2: Path
) -> None:
    with at_level_15(tmp_path, release_1_2) as cluster:
        check_that_long_reasons_are_cut(cluster, tmp_path)
