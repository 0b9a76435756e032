"""Confines an unexpected error to one connection, one request or one run of a job, so that the node keeps
running.

Only a failed store, or an engine whose invariant is broken, stops a node. So all work for clients and peers,
and all background work, runs in an :class:`ErrorBoundary` block. Background jobs use :func:`keep_running` for
that.
"""

from __future__ import annotations

import time
import traceback
from collections.abc import Awaitable, Callable, Sequence
from types import TracebackType
from typing import Final, Self

import trio

from quorate.primitives.backoff import RetryDelays
from quorate.primitives.exception_groups import leaf_errors
from quorate.shards.logs import log
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.runtime.process.config import NodeFailed, StartError

PAUSE_S_MIN: Final = 0.5
PAUSE_S_MAX: Final = 60.0
"""The maximum pause before a failed job is restarted. The pause doubles after each failure, up to this time.
It is reset once the job has run this long without failing."""
LOG_INTERVAL_S: Final = 10.0
"""Identical errors within this many seconds are logged only once."""
_FAULTS_MAX: Final = 100


def is_fatal(error: BaseException) -> bool:
    """Whether the error must stop the node. That includes everything that is not an ``Exception``, such as
    ``InvariantViolation`` and a task's cancellation."""
    return not isinstance(error, Exception) or isinstance(
        error, (StartError, NodeFailed, StoreFailed, StoreDamaged)
    )


class ErrorBoundary:
    """A context manager that logs and suppresses unexpected errors, so that they end only the ``with`` block.
    Errors that must stop the node still propagate."""

    __slots__ = ("_cleanup", "_description", "_misuse", "has_failed")

    def __init__(
        self,
        description: str,
        end: Callable[[], object] | None = None,
        *,
        misuse: type[Exception] | None = None,
    ) -> None:
        """``description`` describes the block's work, for the log. ``end`` is called after an error, to clean
        up. ``misuse`` is an exception type that the remote side can cause. Errors of that type are logged
        only as warnings."""
        self._misuse: Final = misuse
        self._description: Final = description
        self._cleanup: Final = end
        self.has_failed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if error is None:
            return False
        fault: BaseException | None = error
        fatal_errors: BaseException | None = None
        if isinstance(error, BaseExceptionGroup):
            fault, fatal_errors = error.split(_is_recoverable)
        elif is_fatal(error):
            fault = None
        if fault is None:
            return False
        self.has_failed = True
        faults.note(
            self._description,
            fault,
            is_misuse=all(isinstance(leaf, self._misuse or ()) for leaf in leaf_errors(fault)),
        )
        if self._cleanup is not None:
            self._cleanup()
        if fatal_errors is not None:
            raise fatal_errors
        return True


def _is_recoverable(error: BaseException) -> bool:
    return not isinstance(error, BaseExceptionGroup) and not is_fatal(error)


async def keep_running(description: str, job: Callable[..., Awaitable[object]], *arguments: object) -> None:
    """Runs ``job`` until it returns, and restarts it after each failure, with exponential backoff."""
    pauses = RetryDelays(PAUSE_S_MIN, PAUSE_S_MAX)
    while True:
        started_at = trio.current_time()
        with ErrorBoundary(description) as boundary:
            await job(*arguments)
        if not boundary.has_failed:
            return
        if trio.current_time() - started_at >= PAUSE_S_MAX:
            pauses.reset()
        await trio.sleep(pauses.next_s())


async def run_contained(
    description: str,
    cleanup: Callable[[], object] | None,
    work: Callable[..., Awaitable[None]],
    arguments: Sequence[object],
) -> None:
    """Runs ``work`` as the body of a task. After an unexpected error, logs it and calls ``cleanup``, and the
    node keeps running."""
    with ErrorBoundary(description, cleanup):
        await work(*arguments)


class FaultLog:
    """Logs unexpected errors, and suppresses repeats so that a client that keeps reconnecting cannot flood
    the log."""

    def __init__(self) -> None:
        self._last_logged_at: Final[dict[str, float]] = {}
        """When each fault was last logged."""

    def note(self, description: str, error: BaseException, *, is_misuse: bool = False) -> None:
        """Logs an unexpected error with its traceback, unless the same error was just logged. With
        ``is_misuse``, the remote side caused the error, and only a warning is logged."""
        if is_misuse:
            self.log(f"{description} ended: {error!r}", is_misuse=True)
        else:
            event = f"{description} failed, and the node goes on: {error!r}"
            self.log(event, "".join(traceback.format_exception(error)))

    def log(self, event: str, trace: str = "", *, is_misuse: bool = False) -> None:
        """Logs ``event`` as an error with ``trace``, or as a warning if ``is_misuse``. Does nothing if the
        same event was logged within the last ``LOG_INTERVAL_S`` seconds."""
        now = time.monotonic()
        if now < self._last_logged_at.get(event, -LOG_INTERVAL_S) + LOG_INTERVAL_S:
            return
        if len(self._last_logged_at) >= _FAULTS_MAX:
            self._last_logged_at.clear()
        self._last_logged_at[event] = now
        if is_misuse:
            log.warning(event)
        else:
            log.error(event, trace)


faults: Final = FaultLog()
