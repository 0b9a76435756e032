"""A cluster to measure. The loads of ``quorate bench`` run on it, while its nodes are started and stopped."""

from __future__ import annotations

import signal
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Literal, TypeVar

import trio

from quorate.bench.harness.nodes.cluster import NAMES, Cluster
from quorate.bench.harness.nodes.limits import MemoryLimit
from quorate.bench.load.runs import loader
from quorate.bench.load.runs.quorate_subject import QUORATE, count_syncs
from quorate.bench.load.runs.results import Load, Shape
from quorate.bench.load.runs.runner import Observer, run_load
from quorate.bench.load.runs.scratch import a_directory, free_node_port

T = TypeVar("T")
Leaders = Literal["spread", "together"]
START_SECONDS: Final = 300.0
"""For a node with a large state to serve."""
SETTLE_SECONDS: Final = 3.0
"""For a cluster to come to rest before it is measured."""
WARM_UP_SECONDS: Final = 1.0
_CHECK_SECONDS: Final = 0.5


class Nodes(Cluster):
    """A cluster that is measured; see :class:`quorate.bench.load.runs.subjects.Cluster`."""

    def __init__(
        self, data: Path, port: int, groups: int, count: int, leaders: Leaders, memory_bytes: int | None,
        flags: Sequence[str] = (),
    ) -> None:
        """``leaders`` and ``flags``: as for ``quorate serve``. ``memory_bytes``: the limit for each node."""
        super().__init__(data, port, groups, count)
        self._flags: Final = ["--leaders", leaders, *flags]
        self._limits: Final[dict[str, MemoryLimit]] = {}
        if memory_bytes is not None:
            self._limits.update({name: MemoryLimit(f"quorate-{name}", memory_bytes) for name in self.names})

    def pid(self, name: str) -> int:
        """The process of a running node."""
        return self.nodes[name].process.pid

    @property
    def pids(self) -> list[int]:
        """The processes of all running nodes, in the order of the nodes."""
        return [self.pid(name) for name in self.names if name in self.nodes]

    @property
    def target(self) -> str:
        """The URL with all nodes."""
        return self.url()

    def syncs(self) -> int:
        """Syncs of all nodes' logs since they started. Raises RuntimeError if a node does not answer."""
        return count_syncs(self.target)

    def last_words(self) -> str:
        """The last line that each node has logged."""
        return "\n".join(f"{name}: {node.last_words()}" for name, node in self.nodes.items())

    def load(self, shape: Shape, seconds: float, observer: Observer) -> Load:
        """Runs a load of ``quorate bench``, and lets ``observer`` observe it. Raises StepFailed or what the
        observer raises."""
        warm_up = min(WARM_UP_SECONDS, seconds)
        command = QUORATE.load(self, shape, seconds, warm_up)
        return run_load(command, seconds + warm_up + loader.MORE_SECONDS, observer, self.pids)

    @property
    def limited_by(self) -> str:
        """How the nodes' memory is limited."""
        return next((limit.kind for limit in self._limits.values()), "nothing")

    def serve(self, *names: str) -> float:
        """Starts nodes. Returns the seconds until all of them serve. Raises RuntimeError."""
        began = time.monotonic()
        self.start(*names, more=self._flags)
        for name in names:
            if name in self._limits:
                self._limits[name].add(self.pid(name))
        self.wait_until_ready(*names, seconds=START_SECONDS)
        return time.monotonic() - began

    def end(self, name: str, number: signal.Signals = signal.SIGTERM) -> None:
        """Sends a signal to a node, and waits for its end."""
        self.nodes.pop(name).end(number)

    def close(self) -> None:
        """Stops every node, and removes the limits."""
        self.stop()
        for limit in self._limits.values():
            limit.close()

    def run(self, work: Callable[..., Awaitable[T]], *arguments: object) -> T:
        """Runs an async function. Raises RuntimeError if a node ends meanwhile."""
        return trio.run(self._run, work, arguments)

    async def _run(self, work: Callable[..., Awaitable[T]], arguments: Sequence[object]) -> T:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._check)
            done = await work(*arguments)
            nursery.cancel_scope.cancel()
        return done

    async def _check(self) -> None:
        while True:
            for name, node in self.nodes.items():
                if (code := node.process.poll()) is not None:
                    raise RuntimeError(f"{name} ended by itself, with code {code}: {node.last_words()}")
            await trio.sleep(_CHECK_SECONDS)


@contextmanager
def nodes(
    port: int | None, groups: int, count: int = len(NAMES), parent: Path | None = None,
    leaders: Leaders = "spread", memory_bytes: int | None = None, flags: Sequence[str] = (),
) -> Iterator[Nodes]:
    """Running nodes, with their data in a new directory. ``port``: of the first node; None for a free one."""
    with a_directory(parent) as data:
        found = Nodes(data, port or free_node_port(count), groups, count, leaders, memory_bytes, flags)
        try:
            found.serve(*found.names)
            yield found
        finally:
            found.close()
