"""The runtime of workloads that run on trio."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Final, TypeVar

import trio

from quorate.bench.verify.workloads.runtime import TimeLimit
from quorate.primitives.exception_groups import first_leaf_error

T = TypeVar("T")


class TrioRuntime:
    """Implements :class:`~quorate.bench.verify.workloads.runtime.Runtime` on trio. All callers must be in one
    process, because they share its monotonic clock. If ``has_limits`` is false, timeouts are ignored."""

    has_blocks = True

    def __init__(self, random: Random, *, has_limits: bool = True, is_upgrading: bool = False) -> None:
        self.random: Final = random
        self.is_upgrading = is_upgrading
        self._has_limits: Final = has_limits

    def now_ms(self) -> int:
        return time.monotonic_ns() // 1_000_000

    async def sleep_ms(self, delay_ms: int) -> None:
        await trio.sleep(delay_ms / 1000)

    async def within(self, limit_ms: int, call: Callable[[], Awaitable[T]]) -> T:
        with trio.move_on_after(limit_ms / 1000 if self._has_limits else math.inf):
            return await call()
        raise TimeLimit

    async def together(self, calls: Sequence[Callable[[], Awaitable[None]]]) -> None:
        try:
            async with trio.open_nursery() as nursery:
                for call in calls:
                    nursery.start_soon(call)
        # Workloads expect plain exceptions, not groups, as in the ``world`` simulator.
        except ExceptionGroup as group:
            raise first_leaf_error(group) from None
