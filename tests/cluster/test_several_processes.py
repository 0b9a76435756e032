"""``serve --processes``: a computer's nodes start, die, grow, shrink, leave and are recovered as one."""

import json
import os
import re
import shutil
import signal
from contextlib import ExitStack, contextmanager
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

import quorate.blocking
from quorate.bench.nodes.process import NodeProcess
from quorate.ops.cli import app
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
slow = pytest.mark.long("scenarios")
ROOM = 3
"""Ports of a computer."""
NAMES = [f"counter {number}" for number in range(24)]


class Computers:
    """Computers ``n1``, ``n2``, … on loopback."""

    def __init__(self, folder, founders):
        self.folder, self.founders, self.port, self.running = folder, founders, free_port(3 * ROOM + 1), {}
        self.url = "quorate://" + ",".join(self.address(number) for number in range(1, founders + 1))

    def address(self, number, offset=0):
        return f"127.0.0.1:{self.port + offset + ROOM * (number - 1)}"

    def start(self, number, processes, *, joins=False):
        founders = ",".join(f"n{one}={self.address(one, 100)}" for one in range(1, self.founders + 1))
        entry = ("--join", self.address(1, 100)) if joins else ("--cluster", founders)
        name = f"n{number}"
        self.running[number] = NodeProcess([
            "--name", name, "--data", str(self.folder / name), "--listen", self.address(number),
            "--peer", self.address(number, 100), *entry, "--groups", "6", "--processes", str(processes),
            *(["--health", self.address(4)] if number == 1 else []),
        ], self.folder / f"n{number}.log", log_level="info")
        return self.running[number]

    def pids(self, number):
        """The latest process of each of a computer's nodes."""
        started = re.findall(r'"node": "(\S+)", "pid": (\d+)', self.said(number))
        return {name: int(pid) for name, pid in started}

    def readiness(self):
        """What the first computer answers."""
        try:
            with urlopen(f"http://{self.address(4)}/readyz", timeout=GUARD_S) as answer:
                return answer.read().decode()
        except HTTPError as refusal:
            with refusal:
                return refusal.read().decode()

    def said(self, number):
        return self.running[number].said()

    def kill(self, number):
        for pid in (self.running[number].process.pid, *self.pids(number).values()):
            os.kill(pid, signal.SIGKILL)
        self.running.pop(number).end()

    def run(self, *words):
        return command(*words, url=self.url)

    def wait_for(self, replicas):
        """Waits until the nodes have so many replicas, by name, and all of them have caught up."""
        def found():
            done = self.run("member", "ls", "-w", "json")
            return done.returncode or {one["name"]: one["replicas"] for one in json.loads(done.stdout)}

        wait_until(lambda: found() == replicas, state=found)
        wait_until(lambda: not self.run("status", "--replicas").returncode)

    def add_to_all(self):
        with quorate.blocking.connect(self.url, session_timeout=GUARD_S) as client:
            [count] = {client.counter(name).add(1) for name in NAMES}
            return count


@contextmanager
def computers_of(folder, founders, processes):
    found = Computers(folder, founders)
    try:
        for computer in [found.start(number, processes) for number in range(1, founders + 1)]:
            computer.wait_until_ready()
        yield found
    finally:
        with ExitStack() as stack:
            for computer in found.running.values():
                stack.callback(computer.end)


def even(computers, processes):
    suffixes = ["", *(f"+{number}" for number in range(2, processes + 1))]
    return {f"n{number}{suffix}": 6 // processes for number in computers for suffix in suffixes}


def test_a_computer_restarts_a_dead_process_and_can_change_their_number(tmp_path):
    with computers_of(tmp_path, 1, 2) as computers:
        assert computers.add_to_all() == 1
        computers.wait_for(even([1], 2))
        os.kill(computers.pids(1)["n1+2"], signal.SIGKILL)
        wait_until(lambda: computers.readiness().startswith("[-] n1+2: it waits for"))
        assert computers.add_to_all() == 2
        wait_until(lambda: computers.readiness() == "ok\n")
        refused = computers.run("member", "remove", "n1+2")
        assert (refused.returncode, "fewer --processes" in refused.stderr) == (1, True)

        assert computers.running[1].end() == 0
        computers.start(1, 1).wait_until_ready()
        wait_until(lambda: not (tmp_path / "n1" / "+2").exists(), state=lambda: computers.said(1))
        computers.wait_for(even([1], 1))
        assert computers.add_to_all() == 3


@slow
@pytest.mark.parametrize("processes", [2, 3])
def test_a_computer_is_not_ready_until_a_process_without_its_directory_is_replaced(processes, tmp_path):
    with computers_of(tmp_path, 3, 3) as computers:
        computers.wait_for(even([1, 2, 3], 3))
        assert "running process of n1" in computers.run("member", "replace", "n1+3", "n2").stderr
        assert computers.running[1].end() == 0
        shutil.rmtree(tmp_path / "n1" / "+3")
        computers.start(1, processes)
        wait_until(lambda: "n1+2" in computers.pids(1))
        wait_until(lambda: "`quorate member replace n1+3`" in computers.readiness())
        assert "member replace n1+3" in computers.run("member", "remove", "n1+3").stderr
        assert computers.run("member", "replace", "n1+3").returncode == 0
        computers.wait_for({**even([1], processes), **even([2, 3], 3)})
        wait_until(lambda: computers.readiness() == "ok\n")


@slow
def test_a_process_that_is_wanted_again_while_it_leaves_joins_anew(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.run("pause").returncode == 0
        assert computers.running[2].end() == 0
        computers.start(2, 1).wait_until_ready()
        wait_until(lambda: "leaving" in computers.run("member", "ls").stdout)
        assert computers.running[2].end() == 0
        admission = tmp_path / "n2" / "+2" / "admission"
        computers.start(2, 2).wait_until_ready()
        assert computers.run("resume").returncode == 0
        wait_until(lambda: "n2+2 was removed" in computers.said(2))
        wait_until(lambda: "leaving" not in computers.run("member", "ls").stdout and admission.exists())
        computers.wait_for(even([1, 2, 3], 2))
        assert "belongs to another node" not in computers.said(2)


@slow
def test_status_names_the_remedy_for_a_lost_process_beside_a_single_one(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.running[3].end() == 0
        shutil.rmtree(tmp_path / "n3" / "+2")
        computers.start(3, 1).wait_until_ready()
        wait_until(lambda: "3 of 3 computers and 5 of 6 nodes up" in computers.run("status").stdout)
        assert "`quorate member replace n3+2`" in computers.run("status").stdout
        assert computers.run("member", "replace", "n3+2").returncode == 0
        computers.wait_for({**even([1, 2], 2), **even([3], 1)})


@slow
def test_a_cluster_outlasts_each_whole_computer_and_replaces_and_removes_one(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert "3 of 3 computers and 6 of 6 nodes up" in computers.run("status").stdout
        for number in (1, 2):
            computers.kill(number)
            assert computers.add_to_all() == number
            assert f"- n{number} is not responding." in computers.run("status").stdout
            computers.start(number, 2).wait_until_ready()

        computers.kill(3)
        shutil.rmtree(tmp_path / "n3")
        wait_until(lambda: computers.run("member", "replace", "n3").stdout.endswith("--processes 2\n"))
        computers.start(3, 3, joins=True).wait_until_ready()
        computers.wait_for({**even([1, 2], 2), **even([3], 3)})

        assert computers.run("member", "remove", "n2").returncode == 0
        assert computers.running[2].process.wait(GUARD_S) == 0
        computers.wait_for({**even([1], 2), **even([3], 3)})
        assert computers.add_to_all() == 3


@slow
def test_recover_takes_the_groups_of_all_processes_of_a_surviving_computer(tmp_path):
    with computers_of(tmp_path, 3, 2) as computers:
        computers.wait_for(even([1, 2, 3], 2))
        assert computers.add_to_all() == 1
        computers.wait_for(even([1, 2, 3], 2))
        for number in (1, 2, 3):
            computers.kill(number)
        assert "further process" in command("recover", str(tmp_path / "n1" / "+2"), "--yes").stderr
        done = command("recover", str(tmp_path / "n1"), "--yes")
        assert (done.returncode, "is lost" in done.stderr) == (0, False), done.stderr
        computers.start(1, 2).wait_until_ready()
        computers.wait_for(even([1], 2))
        assert computers.add_to_all() == 2


@pytest.mark.parametrize(("flags", "reason"), [
    (["--processes", "0"], "expected a number from 1 to 32, or auto"),
    (["--processes", "many"], "--processes many"),
    (["--processes", "2"], "--peer is missing"),
    (["--processes", "4", "--peer", "127.0.0.1:3"], "ports 1 to 4 for --listen, but --peer has 3"),
    (["--processes", "4", "--peer", "127.0.0.1:65534"], "choose a lower port"),
    (["--processes", "2", "--database", "postgresql://127.0.0.1:1/app"], "is for Raft nodes"),
])
def test_settings_from_which_no_further_nodes_follow_are_refused(flags, reason, tmp_path, capsys):
    assert app.run(["serve", "--name", "n1", "--data", str(tmp_path), "--listen", "127.0.0.1:1", *flags]) == 2
    assert reason in capsys.readouterr().err
