"""Cancels a task that has entered no cancel scope for it.

Neither trio nor anyio offers that, so this module uses their private attributes. Only blocks in async
generators and on exit stacks depend on it: see ``blocks.py``.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any, Final, Protocol

from quorate.primitives.handles.callers import current_task, running_trio


class Canceller(Protocol):
    """Cancels what a task does inside a block. Shields that the task entered inside the block hold."""

    def cancel(self, task: Any) -> bool:
        """Cancels ``task``. Call it again from time to time. Returns False if the task has ended."""

    def withdraw(self) -> bool:
        """Stops cancelling. Returns whether the running task was cancelled, and by nothing else."""


def canceller(task: Any) -> Canceller:
    """Returns a canceller for the block that ``task`` enters now."""
    return _OnAsyncio(task) if running_trio() is None else _OnTrio(task)


class _OnTrio:
    """Inserts a cancelled scope between the scopes that are older than the block and those that are newer."""

    def __init__(self, task: Any) -> None:
        self._older: Final = list(_statuses(task))
        self._task: Any = None
        self._inserted: Any = None

    def cancel(self, task: Any) -> bool:
        if task is not self._task:
            self.withdraw()
        if task._cancel_status is None:
            self.withdraw()
            return False
        if self._inserted is None:
            inner, outer = None, task._cancel_status
            while outer not in self._older and outer is not task.parent_nursery._cancel_status:
                inner, outer = outer, outer.parent
            scope = sys.modules["trio"].CancelScope()
            scope.cancel()
            self._task, self._inserted = task, type(outer)(scope=scope, parent=outer)
            if inner is None:
                task._activate_cancel_status(self._inserted)
            else:
                inner.parent = self._inserted
        return True

    def withdraw(self) -> bool:
        task, inserted, self._task, self._inserted = self._task, self._inserted, None, None
        if inserted is None:
            return False
        outer = inserted.parent
        for inner in inserted.children:
            inner.parent = outer
        for inside in inserted.tasks:
            inside._activate_cancel_status(outer)
        inserted.close()
        return task is current_task() and not task._cancel_status.effectively_cancelled


def _statuses(task: Any) -> Iterator[Any]:
    """The states of the cancel scopes around a task of trio, from the innermost on."""
    status = task._cancel_status
    while status is not None:
        yield status
        status = status.parent


class _OnAsyncio:
    """Cancels as ``asyncio.timeout`` does, but again and again, and not inside a shield of anyio."""

    def __init__(self, task: Any) -> None:
        self._older: Final = list(_scopes(task))
        self._task: Any = None
        self._requests = 0
        self._others: int = task.cancelling()
        """The requests to cancel the task that are older than the block."""
        self._first: Final = id(task)

    def cancel(self, task: Any) -> bool:
        if task is not self._task:
            self.withdraw()
            self._task = task
        is_shielded = any(scope.shield and scope not in self._older for scope in _scopes(task))
        # The running task would get the cancellation at its next wait, which may come after the block.
        if not is_shielded and task is not current_task() and task.cancel():
            self._requests += 1
        return not task.done()

    def withdraw(self) -> bool:
        task, requests, self._task, self._requests = self._task, self._requests, None, 0
        for _ in range(requests):
            task.uncancel()
        others = self._others if id(task) == self._first else 0
        return requests > 0 and task is current_task() and task.cancelling() <= others


def _scopes(task: Any) -> Iterator[Any]:
    """The cancel scopes of anyio around a task of asyncio, from the innermost on."""
    backend = sys.modules.get("anyio._backends._asyncio")
    state = None if backend is None else backend._task_states.get(task)
    scope = None if state is None else state.cancel_scope
    while scope is not None:
        yield scope
        scope = scope._parent_scope


def task_in(generator: FrameType, likely: Any) -> Any:
    """Returns the task that waits inside an async generator, or None. It tries ``likely`` first."""
    if likely is not None and _waits_in(likely, generator):
        return likely
    trio = running_trio()
    tasks = sys.modules["asyncio"].all_tasks() if trio is None else _tree(trio.lowlevel.current_root_task())
    return next((task for task in tasks if _waits_in(task, generator)), None)


def _tree(root: Any) -> Iterator[Any]:
    tasks = [root]
    while tasks:
        task = tasks.pop()
        yield task
        tasks += [child for nursery in task.child_nurseries for child in nursery.child_tasks]


def _waits_in(task: Any, generator: FrameType) -> bool:
    awaited = task.get_coro() if running_trio() is None else task.coro
    while awaited is not None:
        if hasattr(awaited, "ag_frame"):
            if awaited.ag_frame is generator:
                return True
            awaited = awaited.ag_await
        elif hasattr(awaited, "cr_await"):
            awaited = awaited.cr_await
        elif hasattr(awaited, "gi_yieldfrom"):
            awaited = awaited.gi_yieldfrom
        elif type(awaited).__name__ in _WRAPPERS:
            awaited = gc.get_referents(awaited)[0]
        else:
            break
    return False


_WRAPPERS: Final = ("async_generator_asend", "async_generator_athrow", "anext_awaitable", "coroutine_wrapper")
"""Python's awaitables that have no attribute for what they wrap."""
