"""Notices when asyncio or anyio drops the cancellation of a task, so that the program never sees it.

A task group does that if one of its tasks has failed: it raises the error instead. That is likely when a
lease ends, because that also makes pending calls fail.
A program that catches the cancellation itself has seen it, and is left alone.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from itertools import pairwise
from types import FunctionType, MethodType
from typing import Any, Final

from quorate.primitives.runtime.frames import iter_await_chain, package_of


def after_step(task: Any, callback: Callable[..., object]) -> None:
    """Calls ``callback`` right after the asyncio task has run its next step."""
    if task._fut_waiter is None:
        task.get_loop().call_soon(callback)
    else:
        task._fut_waiter.add_done_callback(callback)


def when_swallowed(task: Any, is_wanted: Callable[[], bool], callback: Callable[[Any], object]) -> None:
    """Detects when a cancellation is swallowed. Watches ``task``, which was just cancelled, and the tasks to
    which it propagates the cancellation. A task swallows the cancellation if it gets some other error
    instead, and continues. Once the task has handled that error, ``callback`` is called with the task. The
    watch ends when ``is_wanted()`` returns False."""
    if not isinstance(task, sys.modules["asyncio"].Task) or task.done():
        return
    waiter = task._fut_waiter
    for child in getattr(waiter, "_children", ()):  # The children of a `gather` future.
        when_swallowed(child, is_wanted, callback)
    if task._must_cancel or (waiter is not None and waiter.cancelled()):
        task.get_loop().call_soon(_SwallowWatcher(task, is_wanted, callback).begin)


def is_being_cancelled(task: Any) -> bool:
    """Returns whether a cancellation is currently propagating through a waiting task. ``Task.cancelling()``
    also counts a cancellation that the program has caught."""
    waiter, asyncio = task._fut_waiter, sys.modules["asyncio"]
    return bool(
        task._must_cancel
        or (waiter is not None and (waiter.cancelled() or getattr(waiter, "_cancel_requested", False)))
        or (isinstance(waiter, asyncio.Task) and waiter.cancelling())
        or any(isinstance(error, asyncio.CancelledError) for error in list_handled_errors(task))
        or any(getattr(group, "_aborting", False) for group in list_enclosing_groups(task))
    )


class _SwallowWatcher:
    def __init__(self, task: Any, is_wanted: Callable[[], bool], callback: Callable[[Any], object]) -> None:
        """Starts to watch ``task``, which has a pending cancellation that it receives in its next step."""
        self._task: Final = task
        self._is_wanted: Final = is_wanted
        self._callback: Final = callback
        self._groups: Final = [(group, _errors_of(group)) for group in list_enclosing_groups(task)]
        self._handled_errors: Final = list_handled_errors(task)
        self._is_swallowed = False

    def begin(self) -> None:
        """Checks where the cancellation went. Called after the step in which the task has received it."""
        point = _WaitPoint(self._task)
        if point.name == "_cancel_and_wait":
            when_swallowed(point.variables["fut"], self._is_wanted, self._callback)
        elif point.name in ("TaskGroup.__aexit__", "TaskGroup._aexit"):
            for child in list(point.variables["self"]._tasks):
                when_swallowed(child, self._is_wanted, self._callback)
        self._check()

    def _check(self, *_: object) -> None:
        task = self._task
        if task.done() or not self._is_wanted():
            return
        groups = list_enclosing_groups(task)
        self._is_swallowed |= any(errors and group not in groups for group, errors in self._groups)
        if self._is_swallowed and all(error in self._handled_errors for error in list_handled_errors(task)):
            self._callback(task)
        elif self._is_swallowed or any(group in groups for group, _ in self._groups):
            after_step(task, self._check)


class _WaitPoint:
    """Describes the innermost coroutine in which a task waits. If that coroutine is not part of asyncio
    itself, ``name`` is empty."""

    def __init__(self, task: Any) -> None:
        innermost = _list_coroutines(task)[-1:]
        asyncio_coroutines = [
            one for one in innermost if package_of(getattr(one, "cr_frame", None)) == "asyncio"
        ]
        self.name: Final[str] = asyncio_coroutines[0].cr_code.co_qualname if asyncio_coroutines else ""
        self.variables: Final[dict[str, Any]] = (
            dict(asyncio_coroutines[0].cr_frame.f_locals) if asyncio_coroutines else {}
        )


def _list_coroutines(task: Any) -> list[Any]:
    chain = iter_await_chain(task.get_coro())
    return [one for one in chain if getattr(one, "cr_frame", None) or getattr(one, "ag_frame", None)]


def list_handled_errors(task: Any) -> list[BaseException]:
    """Returns the exceptions that a waiting task is handling in an ``except``, a ``finally`` or an
    ``__aexit__``. CPython lists a coroutine's current exception as its last referent for the garbage
    collector."""
    last_referents = [gc.get_referents(one)[-1] for one in _list_coroutines(task)]
    return [referent for referent in last_referents if issubclass(type(referent), BaseException)]


def list_enclosing_groups(task: Any) -> list[Any]:
    """Returns the task groups whose ``async with`` blocks the waiting task is in. They are found among the
    references of the task's coroutines. A ``with`` statement holds the function ``__aexit__``, followed by
    the task group. An exit stack holds the bound method."""
    candidates = []
    for coroutine in _list_coroutines(task):
        if getattr(coroutine, "cr_frame", None) and _is_group_exit(coroutine.cr_code):
            candidates.append(coroutine.cr_frame.f_locals.get("self"))
        referents = gc.get_referents(coroutine)
        for referent, next_referent in pairwise(referents):
            if type(referent) is MethodType and _is_group_exit(getattr(referent.__func__, "__code__", None)):
                candidates.append(referent.__self__)
            elif type(referent) is FunctionType and _is_group_exit(referent.__code__):
                candidates.append(next_referent)
    return [one for one in candidates if type(one).__name__ == "TaskGroup"]


def _is_group_exit(code: Any) -> bool:
    return getattr(code, "co_qualname", None) == "TaskGroup.__aexit__"


def _errors_of(group: Any) -> list[BaseException]:
    """Returns the list in which a task group of asyncio or anyio collects the errors of its tasks."""
    errors: list[BaseException] = getattr(group, "_errors", getattr(group, "_exceptions", []))
    return errors
