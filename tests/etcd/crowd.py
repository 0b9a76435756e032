"""One Go client with many leases and watches (``go/crowd/``), while nodes are killed and frozen.

One node is lost at a time. After each fault the program checks all that it has seen, and says which nodes
lead, renew its leases and serve its watches. The next fault hits one of these.
"""

from __future__ import annotations

import json
import random
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.etcd.nodes import EtcdNodes, etcd_nodes

MODULE = Path(__file__).parent / "go"
LEASE_S = 10.0
"""The time to live of the program's leases."""
ROLES = {"leader": "leads", "renewals": "renews the leases", "watches": "serves the watches"}
SHORT_FREEZE_S = (1.0, 3.5)
"""For the node that renews the leases. The client stays with a frozen node, and gives up a lease after 10 s
without an answer. It renews every 4 s, and the cluster may need the rest for an election."""
LONG_FREEZE_S = (1.0, 15.0)
DOWN_S = (0.0, 15.0)
CALM_S = (2.0, 8.0)
DISK_BYTES = 4 << 30
"""A run fails once the nodes take more."""


class Trial:
    """The program at work."""

    def __init__(self, nodes: EtcdNodes, process: subprocess.Popen[str]) -> None:
        self.nodes = nodes
        self._process = process
        self._began = time.monotonic()

    def say(self, what: str) -> None:
        print(f"{time.strftime('%X')} {time.monotonic() - self._began:5.0f} s  {what}", flush=True)

    def check(self) -> dict[str, str]:
        """Lets the program check what it has seen. Returns the node for each of ``ROLES``."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        for name, node in self.nodes.nodes.items():
            assert node.process.poll() is None, f"{name} has ended by itself: {node.last_words()}"
        if self._process.poll() is None:
            print(file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        assert line, f"the program ended with code {self._process.wait()}; its reason is above"
        report: dict[str, str] = json.loads(line)
        used = _bytes_in(self.nodes.data)
        self.say(f"holds: {report.pop('checked')}; {used >> 20} MiB on disk")
        assert used < DISK_BYTES, f"the nodes take {used >> 20} MiB of the disk"
        return report

    def kill(self, name: str, roles: dict[str, str], seconds: float) -> None:
        self.say(f"{_described(name, roles)} is killed, and starts again after {seconds:.1f} s")
        self.nodes.kill(name)
        time.sleep(seconds)
        self.nodes.serve(name)

    def freeze(self, name: str, roles: dict[str, str], seconds: float) -> None:
        self.say(f"{_described(name, roles)} is frozen for {seconds:.1f} s")
        self.nodes.freeze(name, seconds)


def run(folder: Path, minutes: float, seed: int) -> None:
    """50 watches and 2,000 leases, with values up to 1 MiB and compactions."""
    print(f"the seed is {seed}", flush=True)
    chance = random.Random(seed)
    with _trial(folder, "-leases=2000", "-watch", f"-seed={seed}") as trial:
        roles = trial.check()
        end = time.monotonic() + 60 * minutes
        for role, is_killed in _faults(chance):
            name = roles[role]
            if is_killed:
                trial.kill(name, roles, chance.uniform(*DOWN_S))
            else:
                span = SHORT_FREEZE_S if name == roles["renewals"] else LONG_FREEZE_S
                trial.freeze(name, roles, chance.uniform(*span))
            time.sleep(chance.uniform(*CALM_S))
            roles = trial.check()
            if time.monotonic() > end:
                break
        time.sleep(LEASE_S)  # A renewal that the last fault has lost shows only now.
        trial.check()


def run_leases(folder: Path) -> None:
    """20,000 leases, while the leader is killed; then the node that renews them, if that was another one."""
    with _trial(folder, "-leases=20000") as trial:
        trial.check()
        time.sleep(LEASE_S)
        roles = trial.check()
        for role in ("leader",) if roles["leader"] == roles["renewals"] else ("leader", "renewals"):
            trial.kill(roles[role], roles, 1.5 * LEASE_S)
            time.sleep(LEASE_S)
            roles = trial.check()


def _faults(chance: random.Random) -> Iterator[tuple[str, bool]]:
    """Roles, and whether their node is killed or frozen. Each round has every pair once."""
    pairs = [(role, is_killed) for role in ROLES for is_killed in (True, False)]
    while True:
        yield from chance.sample(pairs, len(pairs))


@contextmanager
def _trial(folder: Path, *options: str) -> Iterator[Trial]:
    program = folder / "program"
    subprocess.run(["go", "build", "-o", str(program), "./crowd"], cwd=MODULE, check=True)
    with etcd_nodes(folder) as nodes:
        command = [str(program), *options, *(f"http://{address}" for address in nodes.addresses())]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield Trial(nodes, process)
            finally:
                process.kill()


def _described(name: str, roles: dict[str, str]) -> str:
    return f"{name}, which {' and '.join(does for role, does in ROLES.items() if roles[role] == name)},"


def _bytes_in(folder: Path) -> int:
    total = 0
    for file in folder.rglob("*"):
        with suppress(FileNotFoundError):  # The nodes remove files meanwhile.
            total += file.stat().st_size
    return total
