"""``async with`` blocks whose value is kept up to date by a background task, even across outages and lost
sessions."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import TracebackType
from typing import Final, Generic, Protocol, TypeVar

import anyio
import anyio.lowlevel

from quorate.primitives.errors import (
    Compacted,
    Deleted,
    OutcomeUnknown,
    QuorateError,
    Retry,
    SessionClosing,
    SessionLost,
    WatchOverflow,
)
from quorate.primitives.handles.blocks import BackgroundTask, BlockScope, block_scope
from quorate.primitives.handles.lasting import PAUSE_SECONDS, is_transient

_INTERRUPTIONS: Final = (Compacted, Deleted, OutcomeUnknown, SessionLost, WatchOverflow)


class MaintainedValue(Protocol):
    """The value of a :class:`MaintainedBlock` block."""

    async def _maintain(self, ready: anyio.Event) -> None:
        """Keeps the value up to date until an error occurs; the caller then retries. Sets ``ready`` once the
        value is usable, so that the block may begin."""

    def _on_end(self, error: Exception | None) -> None:
        """Called when the value is no longer maintained. ``error`` is the reason, or None if the block has
        ended."""


K = TypeVar("K", bound=MaintainedValue)


class MaintainedBlock(Generic[K]):
    """A context manager that creates a value with ``make``, and keeps it up to date in the background while
    the block runs. If an error occurs that retrying cannot fix, the block is cancelled and raises that
    error."""

    def __init__(self, make: Callable[[], K]) -> None:
        self._make: Final = make
        self._scope: BlockScope
        self._task: BackgroundTask
        self._error: Exception | None = None

    async def __aenter__(self) -> K:
        """Waits until the value is ready. It keeps waiting during an outage instead of failing, because a web
        server stops all its workers if one of them fails to start."""
        value, ready = self._make(), anyio.Event()
        self._error = None
        self._scope = block_scope()
        self._scope.__enter__()
        self._task = BackgroundTask(partial(self._run, value, ready))
        try:
            self._task.start()
            await ready.wait()
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise
        return value

    async def _run(self, value: K, ready: anyio.Event) -> None:
        try:
            while True:
                await _attempt(value, ready)
        except Exception as error:
            self._error = error  # ``__aexit__`` raises it once the block is cancelled.
            self._scope.cancel()
        finally:
            value._on_end(self._error)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        """Stops the background task. If the task had failed, raises its error, unless the block raised
        another error."""
        try:
            was_cancelled = bool(self._scope.__exit__(kind, error, trace))
        finally:
            await self._task.stop()
        if self._error is not None and (error is None or was_cancelled):
            raise self._error
        return was_cancelled


async def _attempt(value: MaintainedValue, ready: anyio.Event) -> None:
    """Runs ``value._maintain`` once, and returns when it is time to retry. Raises errors that must not be
    retried. Before the value is first ready, that includes refusals such as an exceeded quota."""
    try:
        await value._maintain(ready)
    except _INTERRUPTIONS:
        await anyio.lowlevel.checkpoint()
    except QuorateError as error:
        should_retry = ready.is_set() and (error.retry == Retry.SAFE or is_transient(error))
        if not should_retry and not isinstance(error, SessionClosing):
            raise
        await anyio.sleep(PAUSE_SECONDS)
