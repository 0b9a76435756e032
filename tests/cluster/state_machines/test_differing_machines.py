"""Nodes whose users' state machines differ keep equal replicas, on real nodes."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from quorate import blocking
from quorate.bench.harness.launcher import COMMAND
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.bench.harness.nodes.process import NodeProcess
from tests.cluster.state_machines.greeter import GREETER
from tests.helpers.devprocess import quorate
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.ports import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
RAFFLE = """
import os, random, time, uuid
import quorate

class Raffle(quorate.StateMachine, version=1):
    tickets = quorate.StateTable()

    @quorate.command
    def draw(self):
        ticket = [uuid.uuid4().hex, os.getpid(), time.time(), random.random(), list(set("abcdef"))]
        self.tickets[len(self.tickets)] = ticket
        return ticket

    @quorate.query
    def drawn(self):
        return list(self.tickets.values())
"""


def test_a_class_that_is_not_deterministic_keeps_its_answers_through_a_kill_of_each_node(
    tmp_path: Path,
) -> None:
    (tmp_path / "raffle.py").write_text(RAFFLE)
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start(*NAMES, more=["--machine", "raffle"], folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url(), session_timeout=GUARD_S) as client:
            raffle = client.machine("raffle", kind="Raffle")
            tickets = [raffle.call("draw")]
            for name in NAMES:
                cluster.kill(name)
                tickets.append(raffle.call("draw", timeout=GUARD_S))
                cluster.start(name, more=["--machine", "raffle"], folder=tmp_path)
                cluster.wait_until_ready(name)
            assert raffle.ask("drawn") == tickets
        assert len({ticket[1] for ticket in tickets}) > 1, "several processes have run calls"
        status = cluster.status("--hashes", name="n1")
        assert (status["alarms"], status["hashes_missing"]) == ([], [])
        assert len({(replica["group"], replica["hash"]) for replica in status["hashes"]}) == 2


def test_an_error_in_a_timer_is_in_the_leaders_log(tmp_path: Path) -> None:
    """No client waits for a timer, so nobody else would learn of it."""
    (tmp_path / "greeter.py").write_text(GREETER)
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start(*NAMES, more=["--machine", "greeter"], folder=tmp_path)
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url()) as client:
            greeter = client.machine("greeter", kind="Greeter")
            greeter.call("greet_twice", "ann")
            wait_until(lambda: list(greeter.failed()))
        said = "".join(node.said() for node in cluster.nodes.values())
        assert "Greeter.forget failed, line 29, and changed nothing: KeyError: 'ann'" in said
        assert "the machine greeter: " in said


@pytest.mark.parametrize("line", ["self.after(3600, self.run)", "self.hold()", "pass"])
def test_a_node_starts_without_a_class_only_if_no_timer_or_hold_needs_it(tmp_path: Path, line: str) -> None:
    source = "import quorate\nclass Job(quorate.StateMachine, version=1):\n"
    source += f" @quorate.command\n def run(self): {line}"
    (tmp_path / "jobs.py").write_text(f"{source}\nclass Job2(Job, version=2):\n def from_1(self): pass")
    address = f"127.0.0.1:{free_port(1)}"
    options = ["--name", "n1", "--data", str(tmp_path / "n1"), "--listen", address, "--groups", "1"]
    node = NodeProcess([*options, "--machine", "jobs"], tmp_path / "log", folder=tmp_path)
    try:
        node.wait_until_ready()
        with blocking.connect(f"quorate://{address}") as client:
            client.machine("nightly", kind="Job:2").call("run")
            # Hashing writes the state to the store, so the next start does not replay the call.
            assert quorate("status", "--hashes", url=f"quorate://{address}").returncode == 0
            node.end()
        if line == "pass":
            (tmp_path / "jobs.py").write_text(source)
            older = [*COMMAND, "serve", *options, "--machine", "jobs"]
            refused = subprocess.run(older, cwd=tmp_path, capture_output=True, timeout=GUARD_S, check=False)
            assert b"nightly runs version 2 of Job" in refused.stderr
            node = NodeProcess(options, tmp_path / "log")
            node.wait_until_ready()
        else:
            assert "nightly runs version 2 of Job" in quorate("serve", *options).stderr
    finally:
        node.end()
