"""The preparation phase before a load's warm-up, in which the load writes its keys and each client makes its
first calls.

On a user's cluster, ``--rate`` limits these calls, and each key written counts as one call. The calls also
have a timeout, since a client would wait forever for a cluster that has died. This module runs on trio and on
asyncio.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import anyio

from quorate.bench.harness.arguments import show
from quorate.bench.load.runs.progress import PROGRESS_PREFIX
from quorate.bench.load.runs.recording import KEY_BYTES, LoaderArguments, LoadFailed, key_names
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.workloads import BALANCE_WORKLOADS, DRAINS, SESSION_WORKLOADS

ANSWER_SECONDS: Final = 15.0
"""The timeout of one call. It allows for a failover."""
BURST_BYTES: Final = 1 << 18
"""The burst allowance of the rate limit, in bytes. It is large enough to write the default number of keys
without waiting."""
TASKS_WAITING: Final = 10_000
"""The number of tasks that the work-queue workloads keep waiting in their queue."""
ENTRY_WORKLOADS: Final = ("write", "read", "read-sequential", "mixed", "cached", *SESSION_WORKLOADS)
"""The workloads that all use the same map of entries."""
_WORKLOADS_WITH_KEYS: Final = (
    *ENTRY_WORKLOADS,
    "counter-map",
    "multimap",
    "sorted-map",
    "sorted-set",
    "kv",
    *BALANCE_WORKLOADS,
)


def prepared_keys(shape: Shape) -> int:
    """The number of keys or tasks that a load writes before its warm-up."""
    if shape.workload in ("work-queue", *DRAINS):
        return TASKS_WAITING
    return shape.keys if shape.workload in _WORKLOADS_WITH_KEYS else 0


def preparation_delay_s(shape: Shape, groups: int) -> float:
    """Returns an upper bound on the seconds that the shape's rate limit adds to the preparation. ``groups``
    is the number of groups with which each client registers."""
    if shape.rate is None:
        return 0.0
    first_calls = shape.clients * groups + shape.callers if shape.clients > 1 else 0
    return max(prepared_keys(shape) + first_calls - _burst_calls(shape), 0) / shape.rate


def _burst_calls(shape: Shape) -> int:
    return max(BURST_BYTES // (shape.value_bytes + KEY_BYTES), 1)


class Preparation:
    """Applies a rate limit and a timeout to the calls that one process makes before its warm-up. By default,
    there is no rate limit, no timeout and no progress output."""

    def __init__(
        self, rate: float = math.inf, burst: int = 0, timeout: float = math.inf, *, reports: bool = False
    ) -> None:
        self._rate: Final = rate
        self._burst: Final = burst
        self._timeout: Final = timeout
        self._reports: Final = reports
        self._next_allowed_at = -math.inf
        """The earliest time at which the most recently requested call may begin under the rate limit."""

    @classmethod
    def from_arguments(cls, arguments: LoaderArguments) -> Preparation:
        """The preparation that a load's command line asks for."""
        shape = arguments.shape
        rate = shape.rate if shape.rate and arguments.paces_preparation else math.inf
        # The first worker prepares alone, so it gets the whole rate. The other workers then prepare at the
        # same time, and share it.
        sharing_workers = shape.processes - 1 if arguments.worker else 1
        # No timeout is needed for servers that the harness started. The harness notices when they exit, and
        # they may be slow because it has throttled them.
        timeout = math.inf if arguments.pids else ANSWER_SECONDS
        return cls(rate / sharing_workers, _burst_calls(shape) // sharing_workers, timeout, reports=True)

    @contextmanager
    def expect_answer(self, after: float = 0.0) -> Iterator[None]:
        """Cancels the block and raises LoadFailed if it takes longer than ``after`` seconds plus the
        timeout."""
        with anyio.move_on_after(after + self._timeout) as scope:
            yield
        if scope.cancelled_caught:
            raise LoadFailed(f"the cluster gave no answer for {self._timeout:g} s; check that it is up")

    async def call(self, operation: Callable[[], Awaitable[object]]) -> None:
        """Makes one call when the rate allows it. Raises LoadFailed."""
        await self._throttle(1)
        with self.expect_answer():
            await operation()

    async def fill(
        self, shape: Shape, write: Callable[[Sequence[str]], Awaitable[object]], batch_max: int
    ) -> None:
        """Calls ``write`` with all keys of the shape, at most ``batch_max`` at a time. Raises LoadFailed."""
        names, size = key_names(prepared_keys(shape)), math.ceil(min(batch_max, self._rate))
        reported_at = anyio.current_time()
        for start in range(0, len(names), size):
            batch = names[start : start + size]
            await self._throttle(len(batch))
            with self.expect_answer():
                await write(batch)
            if self._reports and anyio.current_time() >= reported_at + 1:
                reported_at = anyio.current_time()
                show(f"{PROGRESS_PREFIX}preparing: {start + len(batch):,} of {len(names):,} keys written")

    async def _throttle(self, calls: int) -> None:
        """Waits until the rate limit allows ``calls`` more calls. The limit is a token bucket, so even after
        a stall, the calls exceed the rate by at most the burst allowance."""
        now = anyio.current_time()
        self._next_allowed_at = (
            max(self._next_allowed_at, now - self._burst / self._rate) + calls / self._rate
        )
        if self._next_allowed_at > now:
            await anyio.sleep_until(self._next_allowed_at)
