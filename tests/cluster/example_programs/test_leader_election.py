"""The election example with three processes, whose leader is killed again and again."""

from __future__ import annotations

import os
import queue
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from quorate.testing import Node
from tests.helpers.chance import SEED
from tests.helpers.devprocess import ROOT, environment, free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
ELECTED = "Elected leader!"
KILLS = int(os.environ.get("QUORATE_TEST_KILLS", "3"))


class Contender:
    """One process of the example."""

    def __init__(self, name: str, arguments: list[str], said: queue.Queue[tuple[str, str]]) -> None:
        self.name = name
        self.process = subprocess.Popen(
            [sys.executable, str(ROOT / "examples/leader_election.py"), *arguments],
            stdout=subprocess.PIPE,
            text=True,
            env=environment(),
        )
        self._said = said
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._said.put((self.name, line.rstrip("\n")))

    def end(self, number: int) -> int:
        try:
            for _ in range(10):
                self.process.send_signal(number)
                # Python drops an interrupt that comes while it cleans up after an import: then again.
                with suppress(subprocess.TimeoutExpired):
                    return self.process.wait(timeout=GUARD_S / 10)
            raise AssertionError(f"{self.name} did not end")
        finally:
            self.process.kill()  # Nothing stays behind, the thread that reads included.
            self._reader.join()
            assert self.process.stdout is not None
            self.process.stdout.close()


class Contest:
    """Several processes of the example, by name."""

    def __init__(self, arguments: dict[str, list[str]]) -> None:
        self.arguments = arguments
        self.said: queue.Queue[tuple[str, str]] = queue.Queue()
        self.contenders: dict[str, Contender] = {}

    def start(self, name: str) -> None:
        self.contenders[name] = Contender(name, self.arguments[name], self.said)

    def kill(self, name: str) -> None:
        self.contenders.pop(name).end(signal.SIGKILL)

    def next_leader(self) -> str:
        """The name of the next living process that prints that it was elected. On a busy computer, a process
        may have lost its session and won again before it was killed."""
        deadline = time.monotonic() + GUARD_S
        while True:
            name, line = self.said.get(timeout=max(0.0, deadline - time.monotonic()))
            if line == ELECTED and name in self.contenders:
                return name


@contextmanager
def contest(arguments: dict[str, list[str]]) -> Iterator[Contest]:
    running = Contest(arguments)
    try:
        for name in arguments:
            running.start(name)
        yield running
    finally:
        codes = [one.end(signal.SIGINT) for one in running.contenders.values()]
        assert set(codes) == {130}


def members(directory: Path) -> dict[str, list[str]]:
    port = free_port(3)
    addresses = [f"127.0.0.1:{port + at}" for at in range(3)]
    return {own: [str(directory), own, *(other for other in addresses if other != own)] for own in addresses}


def killed_time_and_again(running: Contest, kills: int) -> list[float]:
    """Kills each leader, and restarts it except after the last time. Returns how long each new election
    took."""
    gaps = []
    dice = random.Random(f"{SEED} kills")
    leader = running.next_leader()
    for kill in range(1, kills + 1):
        time.sleep(dice.uniform(0.2, 1.0))
        former, began = leader, time.monotonic()
        running.kill(former)
        leader = running.next_leader()
        gaps.append(time.monotonic() - began)
        assert leader != former
        if kill < kills:  # One that has only begun to start cannot be interrupted in an orderly way.
            running.start(former)
    return gaps


def print_gaps(what: str, gaps: list[float]) -> None:
    mean = sum(gaps) / len(gaps)
    print(f"{what}: {len(gaps)} leaders killed, longest gap {max(gaps):.2f} s, mean {mean:.2f} s")


@pytest.mark.long("faults")
def test_when_the_leading_member_is_killed_another_one_leads(tmp_path: Path) -> None:
    with contest(members(tmp_path)) as running:
        print_gaps("members", killed_time_and_again(running, KILLS))

        def has_one_leader() -> bool:
            """Each further election has ended a leadership."""
            lines = [line for name, line in list(running.said.queue) if name in running.contenders]
            return lines.count(ELECTED) <= sum("no longer the leader" in line for line in lines)

        wait_until(has_one_leader, state=lambda: running.said.queue)


@pytest.mark.long("faults")
def test_the_same_as_clients_of_a_cluster(node: Node) -> None:
    with contest({name: ["--url", node.url] for name in ("a", "b")}) as running:
        print_gaps("clients", killed_time_and_again(running, min(KILLS, 3)))
