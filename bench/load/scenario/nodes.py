"""A cluster for benchmark scenarios. A scenario can run ``quorate bench`` loads on it, and start and stop its
nodes."""

from __future__ import annotations

import signal
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Any, Final, Literal, TypeVar

import trio

from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.harness.nodes.cluster import NAMES, Cluster
from quorate.bench.harness.ports import free_node_port
from quorate.bench.load.runs import loader
from quorate.bench.load.runs.quorate_subject import QUORATE, count_syncs
from quorate.bench.load.runs.results import Load, Shape
from quorate.bench.load.runs.runner import Observer, run_load
from quorate.bench.load.scenario.limits import MemoryLimit
from quorate.router.client.client import connect

T = TypeVar("T")
Leaders = Literal["spread", "together"]
START_SECONDS: Final = 300.0
"""How long to wait for a node to serve. It is long enough for a node with a large state."""
SETTLE_SECONDS: Final = 3.0
"""How long to wait for a cluster to become idle before it is measured."""
WARM_UP_SECONDS: Final = 1.0
_CHECK_SECONDS: Final = 0.5
ABSENT_NODE: Final = "n3"
"""The node that the scenarios stop, so that it must catch up later."""
REMAINING_NODES: Final = ("n1", "n2")
WRITERS: Final = 128
ALLOWED_LAG: Final = 50
"""How many entries a node may lag behind and still count as caught up, while clients keep writing."""


class Nodes(Cluster):
    """A cluster that is measured; see :class:`quorate.bench.load.runs.subjects.Cluster`."""

    def __init__(self, data: Path, port: int, groups: int, count: int, flags: Sequence[str]) -> None:
        """``flags``: more options of ``quorate serve``."""
        super().__init__(data, port, groups, count)
        self._flags: Final = flags
        self._limits: Final[dict[str, MemoryLimit]] = {}

    def limit_memory(self, limit_bytes: int) -> None:
        """Limits the memory of each node, from its next start on."""
        self._limits.update({name: MemoryLimit(f"quorate-{name}", limit_bytes) for name in self.names})

    def pid(self, name: str) -> int:
        """The process id of a running node."""
        return self.nodes[name].process.pid

    @property
    def pids(self) -> list[int]:
        """The process ids of all running nodes, in the order of the nodes."""
        return [self.pid(name) for name in self.names if name in self.nodes]

    @property
    def target(self) -> str:
        """The URL with all nodes."""
        return self.url()

    def syncs(self) -> int:
        """Returns the total number of log syncs on all nodes since they started. Raises RuntimeError if a
        node does not answer."""
        return count_syncs(self.target)

    def last_words(self) -> str:
        """The last line that each node has logged."""
        return "\n".join(f"{name}: {node.last_words()}" for name, node in self.nodes.items())

    def load(self, shape: Shape, seconds: float, observer: Observer) -> Load:
        """Runs a load of ``quorate bench``, and lets ``observer`` observe it. Raises StepFailed. Errors of
        the observer propagate."""
        warm_up = min(WARM_UP_SECONDS, seconds)
        command = QUORATE.load(self, shape, seconds, warm_up)
        return run_load(command, seconds + warm_up + loader.EXTRA_SECONDS, observer, self.pids)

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
        """Sends a signal to a node, and waits for it to exit."""
        self.nodes.pop(name).end(number)

    def close(self) -> None:
        """Stops every node, and removes the limits."""
        self.stop()
        for limit in self._limits.values():
            limit.close()

    def run(self, work: Callable[..., Awaitable[T]], *arguments: object) -> T:
        """Runs an async function. Raises RuntimeError if a node exits meanwhile."""
        return trio.run(self._run, work, arguments)

    async def _run(self, work: Callable[..., Awaitable[T]], arguments: Sequence[object]) -> T:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_for_exits)
            result = await work(*arguments)
            nursery.cancel_scope.cancel()
        return result

    async def _watch_for_exits(self) -> None:
        while True:
            for name, node in self.nodes.items():
                if (code := node.process.poll()) is not None:
                    raise RuntimeError(f"{name} exited unexpectedly with code {code}: {node.last_words()}")
            await trio.sleep(_CHECK_SECONDS)


@contextmanager
def start_nodes(
    port: int | None,
    groups: int,
    count: int = len(NAMES),
    parent: Path | None = None,
    leaders: Leaders = "spread",
    memory_bytes: int | None = None,
    flags: Sequence[str] = (),
    log_level: str = "error",
) -> Iterator[Nodes]:
    """Starts a cluster with its data in a new directory, and stops it when the block exits. ``port`` is the
    first node's port; None picks a free one."""
    with temporary_directory(parent) as data:
        cluster = Nodes(data, port or free_node_port(count), groups, count, ["--leaders", leaders, *flags])
        cluster.log_level = log_level
        try:
            if memory_bytes is not None:
                cluster.limit_memory(memory_bytes)
            cluster.serve(*cluster.names)
            yield cluster
        finally:
            cluster.close()


# --- A node that is away, and catches up ---------------------------------------------------------------


async def put_all(url: str, count: int, value_bytes: int, keys: int) -> None:
    """Makes ``count`` puts of one entry each, as fast as possible, cycling through ``keys`` keys."""
    random, numbers = Random(1), iter(range(count))

    async with connect(url) as client, trio.open_nursery() as nursery:
        entry_map = client.map("words")

        async def put() -> None:
            for number in numbers:
                await entry_map.put(f"key-{number % keys:07}", random.randbytes(value_bytes))

        for _ in range(WRITERS):
            nursery.start_soon(put)


async def wait_for_catch_up(cluster: Nodes, max_lag: int = 0) -> int:
    """Waits until the restarted node has caught up, and returns how many snapshots it has installed. It has
    caught up when it is at most ``max_lag`` applied entries behind a node that kept running."""
    while True:
        reference_status, restarted_status = (
            await _fetch_status(cluster.url(REMAINING_NODES[0])),
            await _fetch_status(cluster.url(ABSENT_NODE)),
        )
        applied = {one["group"]: one["applied"] for one in restarted_status["groups"]}
        lag = sum(max(one["applied"] - applied.get(one["group"], 0), 0) for one in reference_status["groups"])
        if lag <= max_lag:
            return int(restarted_status["snapshots"]["installed"])
        await trio.sleep(0.1)


async def _fetch_status(url: str) -> Mapping[str, Any]:
    async with connect(url) as client:
        return await client.status()


async def compare_hashes(url: str) -> int:
    """Compares the state hashes of every group's replicas. Returns the number of replicas that did not answer
    in time. Raises RuntimeError if the hashes differ."""
    async with connect(url) as client:
        status = await client.status(hashes=True)
    hashes: dict[int, set[str]] = {}
    for replica in status["hashes"]:
        hashes.setdefault(replica["group"], set()).add(replica["hash"])
    if differing := [group for group, group_hashes in hashes.items() if len(group_hashes) > 1]:
        raise RuntimeError(f"replicas differ in groups {differing}")
    return len(status["hashes_missing"])
