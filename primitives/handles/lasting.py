"""Lets loops that run for a program's lifetime survive every outage that their client survives.

A call fails if the cluster is silent for ``call_timeout``, or refuses a token whose file may still get a new
one. A loop waits instead. ``PATIENCE`` tells the client which of the two a request or a watch belongs to.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar, Token
from typing import Any, Final, TypeVar

import anyio

from quorate.primitives.errors import (
    DiskFull,
    QuorateError,
    QuotaExceeded,
    SessionClosing,
    Unavailable,
    is_awaiting_token,
)

T = TypeVar("T")

PAUSE_SECONDS: Final = 1.0
"""The pause before another attempt, after the cluster has refused one."""
_TRANSIENT_ERRORS: Final = (DiskFull, QuotaExceeded, SessionClosing, Unavailable)
"""Errors that go away by themselves. Their subclasses, such as ClientClosed, do not count."""
PATIENCE: Final[ContextVar[bool | None]] = ContextVar("quorate patience", default=None)
"""Whether requests and watches wait through outages: True in a long-running loop, False in a single call that
waits with a watch. With None, a request fails like a call, and the wait for a watch's next event continues
like a loop."""


class Patience:
    """Sets ``PATIENCE`` for a ``with`` block."""

    __slots__ = ("_is_patient", "_token")

    def __init__(self, is_patient: bool) -> None:
        self._is_patient: Final = is_patient
        self._token: Token[bool | None]

    def __enter__(self) -> None:
        self._token = PATIENCE.set(self._is_patient)

    def __exit__(self, *_: object) -> None:
        with suppress(ValueError):  # Python closes an abandoned coroutine in another task.
            PATIENCE.reset(self._token)


def is_transient(error: QuorateError) -> bool:
    """Whether the error's cause goes away without a change to the program."""
    return is_awaiting_token(error) or type(error) in _TRANSIENT_ERRORS


async def retry_transient(attempt: Callable[[], Awaitable[T]]) -> T:
    """Returns the result of ``attempt``, which waits for a loop's next item. Retries after transient
    errors."""
    with Patience(True):
        while True:
            try:
                return await attempt()
            except QuorateError as error:
                if not is_transient(error):
                    raise
            await anyio.sleep(PAUSE_SECONDS)


class ResumableGenerator(AsyncGenerator[T, None]):
    """An async generator that stays usable if a wait for its next item is cancelled.

    The cancellation ends the generator that ``begin`` has returned, so nothing is left to close. The next
    wait calls ``begin`` again, which must continue after the last item."""

    __slots__ = ("_begin", "_items")

    def __init__(self, begin: Callable[[], AsyncGenerator[T, None]]) -> None:
        self._begin: Callable[[], AsyncGenerator[T, None]] | None = begin
        """Creates the underlying generator. None once the iteration has ended."""
        self._items: AsyncGenerator[T, None] | None = None

    async def asend(self, value: None) -> T:
        """Waits for the next item."""
        try:
            return await retry_transient(self._take)
        except Exception:
            self._begin = None
            raise

    async def _take(self) -> T:
        if self._begin is None:
            raise StopAsyncIteration
        items = self._items = self._items or self._begin()
        try:
            return await anext(items)
        except BaseException:
            self._items = None
            raise

    async def athrow(self, kind: Any, value: Any = None, trace: Any = None, /) -> T:
        """Ends the iteration, and raises the error."""
        await self.aclose()
        raise value or kind

    async def aclose(self) -> None:
        """Ends the iteration."""
        self._begin = None
        if self._items is not None:
            await self._items.aclose()
