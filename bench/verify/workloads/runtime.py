"""The interface between a workload and the simulator or event loop that runs it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Protocol, TypeVar

T = TypeVar("T")


class TimeLimit(Exception):
    """The call was cancelled at its timeout: it may or may not have taken effect."""


class Runtime(Protocol):
    """Provides time, randomness and concurrency to one caller, either from the simulator or from trio."""

    has_blocks: bool
    """Whether the runtime supports ``async with grant:`` blocks. Such blocks need an event loop."""
    is_upgrading: bool
    """Whether the cluster may still run at the previous release's feature level."""

    @property
    def random(self) -> Random:
        """The caller's own source of randomness."""

    def now_ms(self) -> int:
        """Returns the true time in milliseconds, which is the same for all callers."""

    async def sleep_ms(self, delay_ms: int) -> None:
        """Sleeps."""

    async def within(self, limit_ms: int, call: Callable[[], Awaitable[T]]) -> T:
        """Returns the result of ``call``. After ``limit_ms`` it cancels the call and raises TimeLimit."""

    async def together(self, calls: Sequence[Callable[[], Awaitable[None]]]) -> None:
        """Makes the calls concurrently; returns when all have ended."""


async def within(runtime: Runtime, limit_ms: int | None, call: Callable[[], Awaitable[T]]) -> T:
    """Returns the result of ``call``, or raises TimeLimit after ``limit_ms``. None means no timeout."""
    return await (call() if limit_ms is None else runtime.within(limit_ms, call))
