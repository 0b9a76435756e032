"""A cluster whose nodes are started and stopped one by one."""

from __future__ import annotations

import signal
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import CODE
from quorate.bench.harness.nodes.process import START_SECONDS, NodeProcess
from quorate.bench.harness.ports import PEER_PORTS

NAMES: Final = ("n1", "n2", "n3")
"""The node names of a cluster of the default size."""


class Cluster:
    """Nodes on fixed ports and directories: n1, n2 and so on, with the ids 1, 2 and so on."""

    def __init__(self, data: Path, port: int, groups: int, count: int = len(NAMES)) -> None:
        """``port``: the client port of the first node. ``count``: the number of nodes."""
        self.data: Final = data
        self.port: Final = port
        self.nodes: Final[dict[str, NodeProcess]] = {}
        """The nodes that have been started and not yet stopped, by name."""
        self.names: Final = tuple(f"n{number}" for number in range(1, count + 1))
        members = (f"{name}=127.0.0.1:{self._port(name) + PEER_PORTS}" for name in self.names)
        self.log_level = "error"
        """The log level of the nodes that start from now on."""
        self._bootstrap: Final = ["--cluster", ",".join(members), "--groups", str(groups)]

    def _port(self, name: str) -> int:
        return self.port + self.names.index(name)

    def url(self, *names: str) -> str:
        """Returns the URL of the named nodes, or of all nodes if ``names`` is empty."""
        return "quorate://" + ",".join(f"127.0.0.1:{self._port(name)}" for name in names or self.names)

    def start(
        self, *names: str, code: Path = CODE, more: Sequence[str] = (), folder: Path | None = None
    ) -> None:
        """Starts nodes without waiting for them. A node gets the same command line at every start, plus the
        options in ``more``. ``code`` and ``folder`` are passed to :class:`NodeProcess`."""
        for name in names:
            self.nodes[name] = NodeProcess(
                [
                    "--name",
                    name,
                    "--data",
                    str(self.data / name),
                    "--listen",
                    f"127.0.0.1:{self._port(name)}",
                    *self._bootstrap,
                    *more,
                ],
                self.data / f"{name}.log",
                code=code,
                folder=folder,
                log_level=self.log_level,
            )

    def wait_until_ready(self, *names: str, seconds: float = START_SECONDS) -> None:
        """Waits until these nodes serve. Raises RuntimeError if one does not."""
        for name in names:
            self.nodes[name].wait_until_ready(seconds)

    def stop(self) -> None:
        """Stops every node, including those frozen by SIGSTOP."""
        # Signal every node before waiting for any of them, so that they shut down in parallel.
        for node in self.nodes.values():
            node.process.send_signal(signal.SIGCONT)
            node.process.terminate()
        with ExitStack() as cleanup:
            while self.nodes:
                cleanup.callback(self.nodes.popitem()[1].end)
