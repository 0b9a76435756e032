"""Confines an unexpected error to one connection, one request or one run of a job, so that the node keeps
running.

Only a failed store, or an engine whose invariant is broken, stops a node. So all work for clients and peers,
and all background work, runs in a :class:`Contained` block. Background jobs use :func:`keep_running` for
that.
"""

from __future__ import annotations

import time
import traceback
from collections.abc import Awaitable, Callable, Sequence
from types import TracebackType
from typing import Final, Self

import trio

from quorate.primitives.backoff import Pauses
from quorate.shards.logs import log
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.runtime.process.config import NodeFailed, StartError

PAUSE_S_MIN: Final = 0.5
PAUSE_S_MAX: Final = 60.0
"""The pause before a failed job is restarted doubles up to this time. It is reset once the job has run this
long without failing."""
SILENT_S: Final = 10.0
"""Identical errors within this many seconds are logged only once."""
_FAULTS_MAX: Final = 100


def ends_node(error: BaseException) -> bool:
    """Whether the error must stop the node. That includes everything that is not an ``Exception``, such as
    ``InvariantViolation`` and a task's cancellation."""
    return not isinstance(error, Exception) or isinstance(
        error, (StartError, NodeFailed, StoreFailed, StoreDamaged)
    )


class Contained:
    """A context manager that logs and suppresses unexpected errors, so that they end only the ``with`` block.
    Errors that must stop the node still propagate."""

    __slots__ = ("_end", "_misuse", "_what", "has_failed")

    def __init__(
        self, what: str, end: Callable[[], object] | None = None, *, misuse: type[Exception] | None = None
    ) -> None:
        """``what`` describes the block's work, for the log. ``end`` is called after an error, to clean up.
        ``misuse`` is the type of errors that the remote side causes; they are logged only as warnings."""
        self._misuse: Final = misuse
        self._what: Final = what
        self._end: Final = end
        self.has_failed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if error is None:
            return False
        fault: BaseException | None = error
        rest: BaseException | None = None
        if isinstance(error, BaseExceptionGroup):
            fault, rest = error.split(_is_fault)
        elif ends_node(error):
            fault = None
        if fault is None:
            return False
        self.has_failed = True
        faults.note(self._what, fault, is_misuse=self._misuse is not None and _are_all(fault, self._misuse))
        if self._end is not None:
            self._end()
        if rest is not None:
            raise rest
        return True


def _is_fault(error: BaseException) -> bool:
    return not isinstance(error, BaseExceptionGroup) and not ends_node(error)


def _are_all(error: BaseException, kind: type[Exception]) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(_are_all(one, kind) for one in error.exceptions)
    return isinstance(error, kind)


async def keep_running(what: str, job: Callable[..., Awaitable[object]], *arguments: object) -> None:
    """Runs ``job`` until it returns, and restarts it after each failure, with exponential backoff."""
    pauses = Pauses(PAUSE_S_MIN, PAUSE_S_MAX)
    while True:
        began = trio.current_time()
        with Contained(what) as run:
            await job(*arguments)
        if not run.has_failed:
            return
        if trio.current_time() - began >= PAUSE_S_MAX:
            pauses.reset()
        await trio.sleep(pauses.next_s())


async def run_contained(
    what: str,
    end: Callable[[], object] | None,
    work: Callable[..., Awaitable[None]],
    arguments: Sequence[object],
) -> None:
    """Runs ``work`` as the body of a task. After an unexpected error, logs it and calls ``end``, and the node
    keeps running."""
    with Contained(what, end):
        await work(*arguments)


class Faults:
    """Logs unexpected errors, and suppresses repeats so that a client that keeps reconnecting cannot flood
    the log."""

    def __init__(self) -> None:
        self._logged: Final[dict[str, float]] = {}
        """When each fault was last logged."""

    def note(self, what: str, error: BaseException, *, is_misuse: bool = False) -> None:
        """Logs an unexpected error with its traceback, unless the same error was just logged. With
        ``is_misuse``, the remote side caused the error, and only a warning is logged."""
        if is_misuse:
            self.log(f"{what} ended: {error!r}", is_misuse=True)
        else:
            event = f"{what} failed, and the node goes on: {error!r}"
            self.log(event, "".join(traceback.format_exception(error)))

    def log(self, event: str, trace: str = "", *, is_misuse: bool = False) -> None:
        """Logs ``event`` as an error with ``trace``, or as a warning if ``is_misuse``. Does nothing if the
        same event was logged within the last ``SILENT_S`` seconds."""
        now = time.monotonic()
        if now < self._logged.get(event, -SILENT_S) + SILENT_S:
            return
        if len(self._logged) >= _FAULTS_MAX:
            self._logged.clear()
        self._logged[event] = now
        if is_misuse:
            log.warning(event)
        else:
            log.error(event, trace)


faults: Final = Faults()
