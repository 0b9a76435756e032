"""Support for long-running loops, which must wait through an outage instead of failing.

An ordinary call fails if the cluster does not answer within ``call_timeout``. It also fails if the cluster
refuses the client's token, even though the token file may soon get a new token. A long-running loop keeps
waiting in both cases. ``PATIENCE`` tells the client whether a request or a watch belongs to an ordinary call
or to such a loop.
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
"""The pause before a retry, after the cluster has refused a request."""
_TRANSIENT_ERRORS: Final = (DiskFull, QuotaExceeded, SessionClosing, Unavailable)
"""Errors whose cause goes away by itself. Only these exact classes count, and not subclasses such as
ClientClosed."""
PATIENCE: Final[ContextVar[bool | None]] = ContextVar("quorate patience", default=None)
"""Whether requests and watches wait through an outage instead of failing. It is True in a long-running loop.
It is False in a single call that uses a watch to wait. With the default of None, requests fail in an outage,
but a wait for a watch's next event continues."""


class Patience:
    """Sets ``PATIENCE`` for a ``with`` block."""

    __slots__ = ("_is_patient", "_token")

    def __init__(self, is_patient: bool) -> None:
        self._is_patient: Final = is_patient
        self._token: Token[bool | None]

    def __enter__(self) -> None:
        self._token = PATIENCE.set(self._is_patient)

    def __exit__(self, *_: object) -> None:
        with suppress(ValueError):  # Python may close an abandoned coroutine in another task.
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


class ResumableGenerator(AsyncGenerator[T]):
    """An async generator that stays usable if a wait for its next item is cancelled.

    It wraps an ordinary generator, which the function ``begin`` creates. A cancellation ends that inner
    generator, so it needs no closing. The next wait calls ``begin`` again, and the new generator must
    continue after the last item."""

    __slots__ = ("_begin", "_items")

    def __init__(self, begin: Callable[[], AsyncGenerator[T]]) -> None:
        self._begin: Callable[[], AsyncGenerator[T]] | None = begin
        """Creates the underlying generator. None once the iteration has ended."""
        self._items: AsyncGenerator[T] | None = None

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
