"""Cancels a block of code in a task, although the task has entered no cancel scope for that block.

trio does not offer that, so this module uses its private attributes. Only blocks in async generators and on
exit stacks depend on these attributes: see ``handles/blocks.py``. asyncio has ``Task.cancel``. On asyncio,
private attributes only serve to respect anyio's shields, and to notice a swallowed cancellation.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any, Final, Protocol
from weakref import WeakKeyDictionary

from quorate.primitives.runtime.frames import current_task, iter_await_chain, running_trio
from quorate.primitives.runtime.swallowing import after_step, is_being_cancelled, when_swallowed


class Canceller(Protocol):
    """Cancels the work that a task does inside a ``with`` block. A shielded cancel scope that the task
    entered inside the block still protects the work in that scope."""

    def cancel(self, task: Any) -> bool:
        """Cancels ``task``. Call this method again periodically. Returns False if the task has ended."""

    @property
    def is_spent(self) -> bool:
        """Whether the task has already received its single cancellation, so that further calls of
        :meth:`cancel` have no effect."""

    def rearm(self) -> None:
        """Allows :meth:`cancel` to cancel the task once more."""

    def after_step(self, task: Any, callback: Callable[..., object]) -> None:
        """Schedules ``callback`` for the next time that ``task`` suspends. Use it when the cancellation
        cannot reach the task now."""

    def withdraw(self) -> bool:
        """Stops cancelling. Returns True if this canceller has cancelled the running task, and nothing else
        has cancelled it too."""


def create_trio_canceller(task: Any) -> Canceller:
    """Returns a canceller for the block that the trio task ``task`` is entering."""
    return _TrioCanceller(task)


class _TrioCanceller:
    """Cancels a block in a trio task. It inserts a cancelled scope between the scopes that were entered
    before the block and those entered inside it."""

    is_spent = False  # A cancelled scope cancels every wait.

    def __init__(self, task: Any) -> None:
        self._outer_statuses: Final = list(_iter_cancel_statuses(task))
        self._task: Any = None
        self._inserted_status: Any = None

    def cancel(self, task: Any) -> bool:
        if task is not self._task:
            self.withdraw()
        if task._cancel_status is None:
            self.withdraw()
            return False
        if self._inserted_status is None:
            inner, outer = None, task._cancel_status
            while outer not in self._outer_statuses and outer is not task.parent_nursery._cancel_status:
                inner, outer = outer, outer.parent
            scope = sys.modules["trio"].CancelScope()
            scope.cancel()
            self._task, self._inserted_status = task, type(outer)(scope=scope, parent=outer)
            if inner is None:
                task._activate_cancel_status(self._inserted_status)
            else:
                inner.parent = self._inserted_status
        return True

    def rearm(self) -> None:
        """Does nothing: trio's cancelled scope keeps cancelling until it is withdrawn."""

    def after_step(self, task: Any, callback: Callable[..., object]) -> None:
        """Does nothing: trio itself delivers the cancellation when a shield ends."""

    def withdraw(self) -> bool:
        task, inserted, self._task, self._inserted_status = self._task, self._inserted_status, None, None
        if inserted is None:
            return False
        outer = inserted.parent
        for inner in inserted.children:
            inner.parent = outer
        for inner_task in inserted.tasks:
            inner_task._activate_cancel_status(outer)
        inserted.close()
        return task is current_task() and not task._cancel_status.effectively_cancelled


def _iter_cancel_statuses(task: Any) -> Iterator[Any]:
    """Yields the cancel statuses of the scopes around a trio task, innermost first."""
    status = task._cancel_status
    while status is not None:
        yield status
        status = status.parent


class AsyncioCanceller:
    """Cancels a block in an asyncio task once, as ``asyncio.timeout`` does. If it can detect anyio's shields,
    it waits while the task is inside a shield."""

    def __init__(self, task: Any, *, sees_shields: bool, sees_swallowing: bool) -> None:
        """Creates a canceller for the block that ``task`` is entering. If ``sees_shields`` and
        ``sees_swallowing`` are both false, the canceller uses only documented APIs."""
        self._sees_shields: Final = sees_shields
        self._sees_swallowing: Final = sees_swallowing
        self._outer_scopes: Final = list(iter_anyio_scopes(task)) if sees_shields else []
        self._task: Any = None
        self._cancel_requests = 0
        self._earlier_requests: int = task.cancelling()
        """The number of requests to cancel the task that were made before the block began."""
        self._first_task_id = id(task)
        self.is_spent = False

    def cancel(self, task: Any) -> bool:
        if task is not self._task:
            self.withdraw()
            self._task = task
        cancellers = _cancellers_by_task.setdefault(task, [])
        # The task was already cancelled for another block, and its cleanup has begun.
        if cancellers and self not in cancellers:
            cancellers.append(self)
            self.is_spent = True
        if not self.is_spent and self._can_cancel_now(task) and not task.done():
            has_other_requests = not self._cancel_requests and task.cancelling()
            if has_other_requests and self._sees_swallowing and not is_being_cancelled(task):
                self._first_task_id, self._earlier_requests = id(task), task.cancelling()
            task.cancel()
            self._cancel_requests += 1
            self.is_spent = True
            cancellers[:] = cancellers or [self]
            if self._sees_swallowing:
                self._watch_for_swallowing(task, task)
        return not task.done()

    def _watch_for_swallowing(self, task: Any, cancelled_task: Any) -> None:
        cancel_again = partial(self._cancel_again, task)
        when_swallowed(cancelled_task, lambda: task is self._task and self._cancel_requests > 0, cancel_again)

    def _cancel_again(self, task: Any, swallower: Any) -> None:
        swallower.uncancel()
        if swallower is task:
            self._cancel_requests -= 1
            self.is_spent = False
            self.cancel(task)
        elif swallower.cancel():
            self._watch_for_swallowing(task, swallower)

    def _can_cancel_now(self, task: Any) -> bool:
        """Returns whether ``task`` can safely be cancelled now. It cannot if it is the running task: it would
        get the cancellation at its next wait, which may come after the block. It also cannot if it has
        entered an anyio scope inside the block, and that scope is shielded or already cancelled. A cancelled
        scope could mistake the cancellation for its own, and swallow it."""
        scopes = iter_anyio_scopes(task) if self._sees_shields else ()
        inner_scopes = [scope for scope in scopes if scope not in self._outer_scopes]
        return task is not current_task() and not any(
            scope.shield or scope.cancel_called for scope in inner_scopes
        )

    def rearm(self) -> None:
        self.is_spent = False

    def after_step(self, task: Any, callback: Callable[..., object]) -> None:
        # Check after each step of the task. A timer could miss every gap between two shields, as in a loop
        # over anyio's `to_thread.run_sync`.
        if self._sees_shields:
            after_step(task, callback)

    def withdraw(self) -> bool:
        task, requests, self._task, self._cancel_requests = self._task, self._cancel_requests, None, 0
        self.is_spent = False
        cancellers = [] if task is None else _cancellers_by_task.get(task, [])
        if self in cancellers:
            cancellers.remove(self)
            # The cancellation continues up to the outermost block for which the task was cancelled.
            if cancellers:
                cancellers[0]._cancel_requests += requests
                return False
        for _ in range(requests):
            task.uncancel()
        earlier_requests = self._earlier_requests if id(task) == self._first_task_id else 0
        return requests > 0 and task is current_task() and task.cancelling() <= earlier_requests


_cancellers_by_task: Final[WeakKeyDictionary[Any, list[AsyncioCanceller]]] = WeakKeyDictionary()
"""Maps an asyncio task to the cancellers that have cancelled it. A canceller stays listed until the task
leaves that canceller's block."""


def iter_anyio_scopes(task: Any) -> Iterator[Any]:
    """Yields the anyio cancel scopes around an asyncio task, innermost first."""
    backend = sys.modules.get("anyio._backends._asyncio")
    state = None if backend is None else backend._task_states.get(task)
    scope = None if state is None else state.cancel_scope
    while scope is not None:
        yield scope
        scope = scope._parent_scope


def find_task_in(generator: FrameType, likely: Any) -> Any:
    """Returns the task that is waiting inside the async generator with the frame ``generator``, or None. The
    task ``likely`` is checked first."""
    if likely is not None and is_waiting_in(_coroutine_of(likely), generator):
        return likely
    trio = running_trio()
    tasks = (
        sys.modules["asyncio"].all_tasks()
        if trio is None
        else _iter_task_tree(trio.lowlevel.current_root_task())
    )
    return next((task for task in tasks if is_waiting_in(_coroutine_of(task), generator)), None)


def _iter_task_tree(root: Any) -> Iterator[Any]:
    tasks = [root]
    while tasks:
        task = tasks.pop()
        yield task
        tasks += [child for nursery in task.child_nurseries for child in nursery.child_tasks]


def _coroutine_of(task: Any) -> Any:
    return task.get_coro() if running_trio() is None else task.coro


def is_waiting_in(awaited: Any, generator: FrameType) -> bool:
    """Whether a suspended coroutine waits inside an async generator."""
    return any(getattr(awaitable, "ag_frame", None) is generator for awaitable in iter_await_chain(awaited))
