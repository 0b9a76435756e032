"""Computers that run ``quorate serve``, each with some processes."""

import json
import re
from contextlib import ExitStack, contextmanager
from urllib.error import HTTPError
from urllib.request import urlopen

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import free_port, kill_and_wait
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S, wait_until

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

    def start(self, number, processes, *flags, joins=False):
        founders = ",".join(f"n{one}={self.address(one, 100)}" for one in range(1, self.founders + 1))
        entry = ("--join", self.address(1, 100)) if joins else ("--cluster", founders)
        name = f"n{number}"
        self.running[number] = NodeProcess(
            [
                "--name",
                name,
                "--data",
                str(self.folder / name),
                "--listen",
                self.address(number),
                "--peer",
                self.address(number, 100),
                *entry,
                "--groups",
                "6",
                "--processes",
                str(processes),
                *(["--health", self.address(4)] if number == 1 else []),
                *flags,
            ],
            self.folder / f"n{number}.log",
            log_level="info",
        )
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
        kill_and_wait([self.running[number].process.pid, *self.pids(number).values()])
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
def computers_of(folder, founders, processes, *flags):
    found = Computers(folder, founders)
    try:
        for computer in [found.start(number, processes, *flags) for number in range(1, founders + 1)]:
            computer.wait_until_ready()
        yield found
    finally:
        with ExitStack() as stack:
            for computer in found.running.values():
                stack.callback(computer.end)


def even(computers, processes):
    suffixes = ["", *(f"+{number}" for number in range(2, processes + 1))]
    return {f"n{number}{suffix}": 6 // processes for number in computers for suffix in suffixes}
