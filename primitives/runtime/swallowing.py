"""Notices when asyncio or anyio drops the cancellation of a task, so that the program never sees it.

A task group does that if one of its tasks has failed: it raises the error instead. ``asyncio.wait_for`` of
Python 3.11 does it if its own task is done. Both are likely when a lease ends, because that also makes
pending calls fail. A program that catches the cancellation itself has seen it, and is left alone.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from itertools import pairwise
from types import FunctionType, MethodType
from typing import Any, Final

from quorate.primitives.runtime.frames import awaited_by, package_of


def after_step(task: Any, call: Callable[..., object]) -> None:
    """Calls ``call`` right after the asyncio task has run its next step."""
    if task._fut_waiter is None:
        task.get_loop().call_soon(call)
    else:
        task._fut_waiter.add_done_callback(call)


def when_swallowed(task: Any, is_wanted: Callable[[], bool], call: Callable[[Any], object]) -> None:
    """Watches a task that was just cancelled, and the tasks to which it propagates the cancellation, as long
    as ``is_wanted()`` is true. Calls ``call`` with each task that continues without having seen the
    cancellation, once that task has handled the error that it got instead."""
    if not isinstance(task, sys.modules["asyncio"].Task) or task.done():
        return
    waiter = task._fut_waiter
    for child in getattr(waiter, "_children", ()):  # The children of a `gather` future.
        when_swallowed(child, is_wanted, call)
    if task._must_cancel or (waiter is not None and waiter.cancelled()):
        task.get_loop().call_soon(_Follower(task, is_wanted, call).begin)


def is_being_cancelled(task: Any) -> bool:
    """Returns whether a cancellation is currently propagating through a waiting task. ``Task.cancelling()``
    is unreliable for this: before Python 3.13, a task group with a failed task leaves that count too high."""
    waiter, asyncio = task._fut_waiter, sys.modules["asyncio"]
    return bool(
        task._must_cancel
        or (waiter is not None and (waiter.cancelled() or getattr(waiter, "_cancel_requested", False)))
        or (isinstance(waiter, asyncio.Task) and waiter.cancelling())
        or any(isinstance(error, asyncio.CancelledError) for error in handled_by(task))
        or any(getattr(group, "_aborting", False) for group in groups_around(task))
    )


class _Follower:
    def __init__(self, task: Any, is_wanted: Callable[[], bool], call: Callable[[Any], object]) -> None:
        """Starts to watch ``task``, which has a pending cancellation that it receives in its next step."""
        self._task: Final = task
        self._is_wanted: Final = is_wanted
        self._call: Final = call
        self._place: Final = _Place(task)
        self._groups: Final = [(group, _errors_of(group)) for group in groups_around(task)]
        self._handled: Final = handled_by(task)
        self._is_swallowed = False

    def begin(self) -> None:
        """Checks where the cancellation went. Called after the step in which the task has received it."""
        before, now = self._place, _Place(self._task)
        if before.name == "wait_for" and sys.version_info < (3, 12) and before.coroutine.cr_frame is None:
            inner = before.variables["fut"]
            self._is_swallowed = hasattr(inner, "cancelled") and inner.done() and not inner.cancelled()
        if now.name == "_cancel_and_wait":
            when_swallowed(now.variables["fut"], self._is_wanted, self._call)
        elif now.name in ("TaskGroup.__aexit__", "TaskGroup._aexit"):
            for child in list(now.variables["self"]._tasks):
                when_swallowed(child, self._is_wanted, self._call)
        self._look()

    def _look(self, *_: object) -> None:
        task = self._task
        if task.done() or not self._is_wanted():
            return
        groups = groups_around(task)
        self._is_swallowed |= any(errors and group not in groups for group, errors in self._groups)
        if self._is_swallowed and all(error in self._handled for error in handled_by(task)):
            self._call(task)
        elif self._is_swallowed or any(group in groups for group, _ in self._groups):
            after_step(task, self._look)


class _Place:
    """The innermost coroutine in which a task waits, if that belongs to asyncio itself. Otherwise ``name`` is
    empty."""

    def __init__(self, task: Any) -> None:
        last = _coroutines(task)[-1:]
        found = [one for one in last if package_of(getattr(one, "cr_frame", None)) == "asyncio"]
        self.coroutine: Final[Any] = found[0] if found else None
        self.name: Final[str] = found[0].cr_code.co_qualname if found else ""
        self.variables: Final[dict[str, Any]] = dict(found[0].cr_frame.f_locals) if found else {}


def _coroutines(task: Any) -> list[Any]:
    chain = awaited_by(task.get_coro())
    return [one for one in chain if getattr(one, "cr_frame", None) or getattr(one, "ag_frame", None)]


def handled_by(task: Any) -> list[BaseException]:
    """Returns the exceptions that a waiting task is handling in an ``except``, a ``finally`` or an
    ``__aexit__``. CPython lists a coroutine's current exception as its last referent for the garbage
    collector."""
    last = [gc.get_referents(one)[-1] for one in _coroutines(task)]
    return [one for one in last if issubclass(type(one), BaseException)]


def groups_around(task: Any) -> list[Any]:
    """Returns the task groups in whose blocks the task waits. A ``with`` statement keeps the bound
    ``__aexit__``, or from Python 3.14 on the function and then the object."""
    found = []
    for coroutine in _coroutines(task):
        if getattr(coroutine, "cr_frame", None) and _is_exit(coroutine.cr_code):
            found.append(coroutine.cr_frame.f_locals.get("self"))
        parts = gc.get_referents(coroutine)
        for part, following in pairwise(parts):
            if type(part) is MethodType and _is_exit(getattr(part.__func__, "__code__", None)):
                found.append(part.__self__)
            elif type(part) is FunctionType and _is_exit(part.__code__):
                found.append(following)
    return [one for one in found if type(one).__name__ == "TaskGroup"]


def _is_exit(code: Any) -> bool:
    return getattr(code, "co_qualname", None) == "TaskGroup.__aexit__"


def _errors_of(group: Any) -> list[BaseException]:
    """Returns the list in which a task group of asyncio or anyio collects the errors of its tasks."""
    errors: list[BaseException] = getattr(group, "_errors", getattr(group, "_exceptions", []))
    return errors
