"""On real nodes, an endless call of a user's state machine fails alone, and a burst lets others through."""

from __future__ import annotations

import re
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

import quorate
from quorate import blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.primitives.errors import QuorateError
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S, wait_for_count, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
MODULE = """import itertools, re, time, quorate

def loop():
    while True:
        pass

def sleeps():
    while True:
        time.sleep(0.01)

def pattern():
    re.fullmatch("(a+)+b", "a" * 99)

def patterns():
    while True:
        re.fullmatch("(a+)+b", "a" * 18)

def search():
    return -1 in itertools.count()

class Sluggish(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def note(self, key):
        self.rows[key] = True

    @quorate.command
    def hang(self, how, runs):
        with open(runs, "a") as file:
            file.write(".")
        self.note(how)
        globals()[how]()

    @quorate.command
    def hang_later(self, how, runs):
        self.after(0, self.hang, how, runs)

    @quorate.command
    def plod_later(self, times):
        for key in range(times):
            self.after(0, self.plod, key)

    @quorate.command
    def plod(self, key):
        time.sleep(0.03)
        self.note(key)
        return len(self.rows)

    @quorate.query
    def ponder(self, runs):
        time.sleep(0.03)
        with open(runs, "a") as file:
            file.write(".")

    @quorate.query
    def noted(self):
        return list(self.rows)
"""
BURST = 200
FLAGS = ["--machine", "sluggish"]


@pytest.fixture(autouse=True)
def module(tmp_path: Path) -> None:
    (tmp_path / "sluggish.py").write_text(MODULE)


def check_that_it_fails_alone(client: blocking.Client, how: str, folder: Path, nodes: int) -> None:
    """Runs a function of the module in a command and in a timer. A slow call may depose its leader, so each
    node may run it, but only once."""
    machine, of_command, of_timer = client.machine("slow", kind="Sluggish"), folder / "a", folder / "b"
    machine.call("note", 1)
    with client.lock("kept"):
        with pytest.raises(QuorateError, match=r"took too long in Sluggish\.hang"):
            machine.call("hang", how, str(of_command), timeout=GUARD_S)
        machine.call("note", 2)
        machine.call("hang_later", how, str(of_timer))
        (failed,) = wait_until(lambda: list(machine.failed()))
        machine.call("note", 3)
    assert (failed.method, machine.ask("noted")) == ("hang", [1, 2, 3])
    assert 1 <= len(of_command.read_text()) <= nodes
    assert 1 <= len(of_timer.read_text()) <= nodes
    assert client.status()["alarms"] == []


@pytest.mark.parametrize(
    ("how", "ordering"), [("loop", "raft"), ("sleeps", "raft"), ("pattern", "raft"), ("pattern", "nopaxos")]
)
def test_an_endless_command_or_timer_fails_alone(tmp_path: Path, how: str, ordering: str) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.log_level = "warning"
        cluster.start(*NAMES, more=[*FLAGS, "--ordering", ordering], folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        # The nodes share their CPUs with one another, and with other tests.
        with blocking.connect(cluster.url(), session_timeout=GUARD_S) as client:
            check_that_it_fails_alone(client, how, tmp_path, len(NAMES))
        assert "Sluggish.hang" in "".join(node.said() for node in cluster.nodes.values())
        assert cluster.status("--hashes", name="n1")["hashes_missing"] == []


@pytest.mark.parametrize("how", ["loop", "sleeps", "patterns"])
def test_a_node_off_the_main_thread_interrupts_a_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    """Only a signal interrupts a single regular expression, and only the main thread gets signals."""
    monkeypatch.syspath_prepend(tmp_path)
    with blocking.embedded(tmp_path / "data", groups=1, machines=["sluggish"], session_timeout=60) as client:
        check_that_it_fails_alone(client, how, tmp_path, 1)


def test_a_burst_of_timers_lets_commands_through(tmp_path: Path) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start(*NAMES, more=FLAGS, folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url(), session_timeout=GUARD_S) as client:
            machine = client.machine("slow", kind="Sluggish")
            machine.call("plod_later", BURST)
            wait_until(lambda: machine.ask("noted"))
            assert machine.call("plod", -1) < BURST
            wait_until(lambda: len(machine.ask("noted")) == BURST + 1)


@pytest.mark.parametrize("read", [quorate.LINEARIZABLE, quorate.SEQUENTIAL], ids=["leader", "any"])
async def test_a_burst_of_queries_lets_other_reads_through(tmp_path: Path, read) -> None:
    runs = tmp_path / "runs"
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start(*NAMES, more=FLAGS, folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        async with quorate.connect(cluster.url(), session_timeout=GUARD_S) as client:
            machine = client.machine("slow", kind="Sluggish", read=read)
            counter = client.counter("orders", read=read)
            await machine.call("note", 1)
            await counter.increment()
            async with trio.open_nursery() as nursery:
                for _ in range(BURST):
                    nursery.start_soon(machine.ask, "ponder", str(runs))
                await wait_for_count(runs.exists, 1)
                assert await counter.get() == 1
                assert len(runs.read_text()) < BURST


def test_the_log_says_how_to_stop_a_call_that_cannot_be_interrupted(tmp_path: Path) -> None:
    """The timer is stored, so each leader would run it, also after a restart."""
    runs = tmp_path / "runs"
    with a_cluster(tmp_path, groups=1) as cluster, ExitStack() as ends:
        ends.callback(lambda: cluster.kill(*cluster.nodes))  # A node that hangs in C ignores SIGTERM.

        def restart(*flags: str) -> None:
            cluster.kill(*cluster.nodes)
            cluster.start(*NAMES, more=[*FLAGS, *flags], folder=tmp_path)
            cluster.wait_until_ready(*NAMES)

        restart()
        with blocking.connect(cluster.url(), namespace="shop", session_timeout=GUARD_S) as client:
            machine = client.machine("slow", kind="Sluggish")
            machine.call("note", 1)
            client.counter("orders").increment()
            machine.call("hang_later", "search", str(runs))
            nodes = cluster.nodes.values()
            advice = wait_until(
                lambda: re.search(r"--stop-machine \S+@\d+(?=>)", "".join(n.said() for n in nodes))
            )
            restart(*advice[0].split())
            assert client.counter("orders").get() == 1
            wait_until(lambda: any("the leader was started with --stop-machine" in n.said() for n in nodes))
            with pytest.raises(QuorateError, match="--stop-machine"):
                machine.call("note", 2)  # The log has it after the timer's failure.
            restart()
            machine.call("note", 3)
            assert ([one.method for one in machine.failed()], machine.ask("noted")) == (["hang"], [1, 3])
