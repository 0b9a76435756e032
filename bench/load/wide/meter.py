"""Times jobs in CPU time: that of this process with its finished children, and that of the nodes."""

from __future__ import annotations

import resource
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec
import trio

from quorate.bench.load.runs.sampling import exact_cpu_seconds

_LOOK_SECONDS: Final = 0.25
_LOOKS_MAX: Final = 120
_IDLE_CPUS_MAX: Final = 0.05
"""Nodes that use less than this share of a CPU have no background work."""


class Cost(msgspec.Struct, frozen=True):
    """The CPU time of one operation, in microseconds."""

    client: float
    nodes: float

    @property
    def total(self) -> float:
        """The time of all processes."""
        return self.client + self.nodes


def _own_seconds() -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


class Meter:
    """Times jobs on the nodes with the process ids ``pids``."""

    def __init__(self, pids: Sequence[int], seconds: float) -> None:
        """``seconds`` is the CPU time for which :meth:`repeat` runs a job."""
        self._pids: Final = pids
        self._seconds: Final = seconds
        self._idle_cpus = 0.0

    def _node_seconds(self) -> float:
        return sum(map(exact_cpu_seconds, self._pids))

    async def settle(self) -> None:
        """Waits for flushes and compactions, which would count in the next job, for at most half a minute.
        Notes what idle nodes use."""
        for _ in range(_LOOKS_MAX):
            used, began = self._node_seconds(), time.monotonic()
            await trio.sleep(_LOOK_SECONDS)
            cpus = (self._node_seconds() - used) / (time.monotonic() - began)
            if cpus < _IDLE_CPUS_MAX:
                self._idle_cpus = cpus
                return

    async def measure(self, job: Callable[[], Awaitable[int]], seconds: float = 0) -> tuple[Cost, float]:
        """Runs a job at least once, until it has used ``seconds`` of CPU time. Returns the cost of an
        operation, and the CPU seconds of all."""
        own_before, nodes_before, began = _own_seconds(), self._node_seconds(), time.monotonic()
        operations = 0
        while True:
            operations += await job()
            own, nodes = _own_seconds() - own_before, self._node_seconds() - nodes_before
            if own + nodes >= seconds:
                busy = max(nodes - self._idle_cpus * (time.monotonic() - began), 0)
                return Cost(own / operations * 1e6, busy / operations * 1e6), own + nodes

    async def repeat(self, job: Callable[[], Awaitable[int]]) -> Cost:
        """Returns the cost of a job's operation, as the median of three samples. That leaves out a cold
        start, and the background work of earlier jobs. A long job runs only once."""
        first, used = await self.measure(job, self._seconds / 3)
        if used > 3 * self._seconds:
            return first
        samples = [first, *[(await self.measure(job, self._seconds / 3))[0] for _ in range(2)]]
        return sorted(samples, key=lambda cost: cost.total)[1]
