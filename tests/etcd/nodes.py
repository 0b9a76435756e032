"""Three nodes that also serve etcd's clients, and that are killed or frozen and come back."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from quorate.bench.harness.nodes.cluster import NAMES, Cluster
from tests.helpers.ports import free_port

ETCD_PORTS = 200
"""From a node's client port to the one for etcd's clients."""
GROUPS = 4
START_S = 300.0
"""The suites leave nodes little of the processors."""


def installed_code() -> Path:
    """Where this Python has Quorate, such as the compiled wheel. In this process the checkout hides it."""
    asking = "from quorate.bench.harness.launcher import CODE; print(CODE)"
    return Path(subprocess.check_output([sys.executable, "-P", "-c", asking], text=True).strip())


class EtcdNodes(Cluster):
    """The nodes. They have the same addresses after each start."""

    def __init__(self, data: Path, spaces: int, options: Sequence[str]) -> None:
        """``spaces``: how many key spaces they serve. ``options``: more for ``quorate serve``."""
        super().__init__(data, free_port(len(NAMES)), GROUPS)
        self.spaces = spaces
        self.code = installed_code()
        self._options = options

    def address(self, name: str, space: int = 0) -> str:
        return f"127.0.{space}.1:{self._port(name) + ETCD_PORTS}"

    def addresses(self, space: int = 0) -> list[str]:
        """The nodes' addresses for a key space."""
        return [self.address(name, space) for name in NAMES]

    def serve(self, *names: str) -> None:
        """Starts nodes, and waits until they serve."""
        for name in names:
            served = (f"--etcd={self.address(name, space)}/space-{space}" for space in range(self.spaces))
            self.start(name, code=self.code, more=[*served, *self._options])
        self.wait_until_ready(*names, seconds=START_S)

    def lose_each(self, seconds: float) -> None:
        """Kills one node after the other, and starts it again. So much time lies between these steps."""
        for name in NAMES:
            time.sleep(seconds)
            self.kill(name)
            print(f"{name} is killed", flush=True)
            time.sleep(seconds)
            self.serve(name)
            print(f"{name} is back", flush=True)
        time.sleep(seconds)

    def kill(self, *names: str) -> None:
        for name in names:
            self.nodes.pop(name).end(signal.SIGKILL)

    def freeze(self, name: str, seconds: float) -> None:
        """Stops a node's process for a time. Its connections stay open."""
        process = self.nodes[name].process
        process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        process.send_signal(signal.SIGCONT)


@contextmanager
def etcd_nodes(data: Path, spaces: int = 1, options: Sequence[str] = ()) -> Iterator[EtcdNodes]:
    """A new cluster, with its data in a folder."""
    nodes = EtcdNodes(data, spaces, options)
    print(f"the nodes run the code in {nodes.code}", flush=True)
    try:
        nodes.serve(*NAMES)
        yield nodes
    finally:
        nodes.stop()
