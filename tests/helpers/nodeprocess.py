"""``quorate serve`` processes for tests of the command itself, of founding, and of several releases at once.
Other tests use :mod:`quorate.testing`."""

from __future__ import annotations

import contextlib
import json
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from quorate.bench.harness.nodes import cluster
from quorate.bench.harness.nodes.process import START_SECONDS, NodeProcess
from tests.helpers.devprocess import free_port, quorate


def refused(node: NodeProcess, seconds: float = START_SECONDS) -> str:
    """The one line with which a node ends by itself, with code 1, before it served."""
    code = node.process.wait(timeout=seconds)
    assert node.process.stdout is not None
    output = node.process.stdout.read()
    node.end()
    said = node.said()
    assert (code, output) == (1, b""), said
    assert said.startswith("quorate: "), said
    assert said.count("\n") == 1, said
    return said


class Cluster(cluster.Cluster):
    """Three nodes that must not end by themselves."""

    def kill(self, *names: str) -> None:
        """Kills nodes with -9, all of them before it waits for any."""
        self._check()
        killed = [self.nodes.pop(name) for name in names]
        for node in killed:
            node.process.kill()
        for node in killed:
            node.end(signal.SIGKILL)

    def _check(self) -> None:
        ended = {name: node.said() for name, node in self.nodes.items() if node.process.poll() is not None}
        assert not ended

    def status(self, *arguments: str, name: str) -> dict[str, Any]:
        """What a node says of itself and of the cluster."""
        done = quorate("status", "-w", "json", *arguments, url=self.url(name))
        assert done.returncode == 0, done.stderr
        status: dict[str, Any] = json.loads(done.stdout)
        return status


@contextlib.contextmanager
def a_cluster(data: Path, *, groups: int) -> Iterator[Cluster]:
    """Three nodes, to be started."""
    found = Cluster(data, free_port(len(cluster.NAMES)), groups)
    try:
        yield found
        found._check()
    finally:
        found.stop()
