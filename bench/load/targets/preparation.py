"""The calls that a load makes before its warm-up: it writes its keys, and each client makes its first calls.

On a user's cluster these calls keep to ``--rate``, where each key counts as a call. They also have a timeout,
since a client would wait forever for a cluster that has died. It runs on trio and on asyncio.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import anyio

from quorate.bench.harness.arguments import show
from quorate.bench.load.runs.progress import PROGRESS
from quorate.bench.load.runs.recording import KEY_BYTES, LoaderArguments, LoadFailed, key_names
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.workloads import DRAINS, TRANSFERS

ANSWER_SECONDS: Final = 15.0
"""The timeout of one call. It allows for a failover."""
BURST_BYTES: Final = 1 << 18
"""This much is written at once at any rate, so that the default keys cause no wait."""
TASKS_WAITING: Final = 10_000
"""Tasks that wait in a work queue all the time."""
ON_ENTRIES: Final = ("write", "read", "read-sequential", "mixed", "sessions")
"""Workloads that share the map of all entries."""
_WITH_KEYS: Final = (*ON_ENTRIES, "counter-map", "multimap", "sorted-map", "sorted-set", "kv", *TRANSFERS)


def prepared_keys(shape: Shape) -> int:
    """The number of keys or tasks that a load writes before its warm-up."""
    if shape.workload in ("work-queue", *DRAINS):
        return TASKS_WAITING
    return shape.keys if shape.workload in _WITH_KEYS else 0


def paced_seconds(shape: Shape, groups: int) -> float:
    """The longest time that the shape's rate adds to a preparation. Clients register with ``groups``."""
    if shape.rate is None:
        return 0.0
    first_calls = shape.clients * groups + shape.callers if shape.clients > 1 else 0
    return max(prepared_keys(shape) + first_calls - _burst(shape), 0) / shape.rate


def _burst(shape: Shape) -> int:
    return max(BURST_BYTES // (shape.value_bytes + KEY_BYTES), 1)


class Preparation:
    """The rate limit and the timeout for one process. By default it has neither, and prints nothing."""

    def __init__(
        self, rate: float = math.inf, burst: int = 0, timeout: float = math.inf, *, reports: bool = False
    ) -> None:
        self._rate: Final = rate
        self._burst: Final = burst
        self._timeout: Final = timeout
        self._reports: Final = reports
        self._due = -math.inf
        """When the latest call may begin."""

    @classmethod
    def of(cls, arguments: LoaderArguments) -> Preparation:
        """The preparation that a load's command line asks for."""
        shape = arguments.shape
        rate = shape.rate if shape.rate and arguments.paces_preparation else math.inf
        # The first worker prepares alone, and then all others at the same time.
        sharing = shape.processes - 1 if arguments.worker else 1
        # The harness sees its own servers exit, and may have throttled them.
        timeout = math.inf if arguments.pids else ANSWER_SECONDS
        return cls(rate / sharing, _burst(shape) // sharing, timeout, reports=True)

    @contextmanager
    def answered(self, after: float = 0.0) -> Iterator[None]:
        """Raises LoadFailed if the block outlasts ``after`` seconds and the timeout."""
        with anyio.move_on_after(after + self._timeout) as scope:
            yield
        if scope.cancelled_caught:
            raise LoadFailed(f"the cluster gave no answer for {self._timeout:g} s; check that it is up")

    async def call(self, make: Callable[[], Awaitable[object]]) -> None:
        """Makes one call when the rate allows it. Raises LoadFailed."""
        await self._wait(1)
        with self.answered():
            await make()

    async def fill(
        self, shape: Shape, write: Callable[[Sequence[str]], Awaitable[object]], most: int
    ) -> None:
        """Calls ``write`` with all keys of the shape, at most ``most`` at a time. Raises LoadFailed."""
        names, size = key_names(prepared_keys(shape)), math.ceil(min(most, self._rate))
        reported = anyio.current_time()
        for start in range(0, len(names), size):
            batch = names[start : start + size]
            await self._wait(len(batch))
            with self.answered():
                await write(batch)
            if self._reports and anyio.current_time() >= reported + 1:
                reported = anyio.current_time()
                show(f"{PROGRESS}preparing: {start + len(batch):,} of {len(names):,} keys written")

    async def _wait(self, calls: int) -> None:
        """A token bucket: even after a stall, at most the burst exceeds the rate."""
        now = anyio.current_time()
        self._due = max(self._due, now - self._burst / self._rate) + calls / self._rate
        if self._due > now:
            await anyio.sleep_until(self._due)
