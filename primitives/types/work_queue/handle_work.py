"""``WorkQueue.work``: an iterator over the tasks of one worker."""

from __future__ import annotations

import math
from collections import deque
from contextlib import suppress
from itertools import repeat
from typing import Final

import anyio

from quorate.primitives.errors import QuorateError, SessionLost
from quorate.primitives.handles.blocks import BackgroundTask
from quorate.primitives.handles.items import Items
from quorate.primitives.handles.serving import HOLD_SECONDS
from quorate.primitives.handles.values import V
from quorate.primitives.types.work_queue.handle_serving import Take, return_tasks
from quorate.primitives.types.work_queue.handle_task import Task
from quorate.primitives.types.work_queue.machine import MANY_MAX

_CHECK_SECONDS: Final = 0.25
"""The minimum seconds between two checks for lost tasks. A worker makes these checks only while it has no
free slot."""
_VERIFY_AFTER_SECONDS: Final = (0.05, 2.0)
"""The initial and the maximum seconds that a worker waits for a free slot. After each such wait, the worker
asks the queue whether one of its tasks is still assigned to it."""
_STUCK_SECONDS: Final = 30.0
"""A worker warns once if it has waited this many seconds for a free slot, while none of its tasks is inside
an ``async with`` block."""
_SINGLY_SECONDS: Final = 60.0
"""After a loop has left tasks unstarted, its worker takes one task at a time for this long."""


class Work(Items[Task[V]]):
    """The tasks of one worker, from :meth:`WorkQueue.work`: ``async for task in queue.work():``.

    Call :meth:`close` to stop the worker, for example on SIGTERM: the worker then gets no more tasks. It
    keeps its current tasks until it has finished them.
    """

    __slots__ = (
        "_has_warned",
        "_is_expiring",
        "_max_tasks",
        "_next_check_at",
        "_pending_takes",
        "_singly_until",
        "_slot_freed",
        "_spare",
        "_take",
        "_tasks",
    )

    # Blocking clients must not prefetch a task, since other workers could not get a prefetched task.
    MAY_WAIT: Final = False
    ITEMS_AHEAD: Final = 1  # At most one task is in transit to a thread. Programs may read this.

    def __init__(self, take: Take[V], n: int) -> None:
        """The worker has at most ``n`` tasks at a time."""
        super().__init__()
        self._take: Final = take
        self._max_tasks: Final = n
        self._tasks: Final[dict[Task[V], None]] = {}
        """The tasks that occupy one of the worker's slots, in the order in which to verify them."""
        self._pending_takes = 0
        """The number of tasks that calls have asked the queue for. Each occupies a slot, too."""
        self._spare: Final[deque[tuple[float, Task[V]]]] = deque()
        """The tasks that the loop has not asked for yet, each with the time at which it returns to the queue.
        The loop gets them before the worker takes any other."""
        self._is_expiring = False
        """Whether :meth:`_expire_spare` is running."""
        self._singly_until = -math.inf
        self._next_check_at = -math.inf
        self._has_warned = False
        self._slot_freed: anyio.Event | None = None
        """The event that wakes the calls waiting for a free slot."""

    async def __anext__(self) -> Task[V]:
        """Waits for the next task."""
        if self._is_closed:
            await self._return_spare()
        return await super().__anext__()

    async def _next(self) -> Task[V]:
        """Waits until the worker has fewer than ``n`` tasks, then for the next task."""
        await self._wait_for_slot()
        task = self._spare.popleft()[1] if self._spare else await self._fill_slots()
        self._tasks[task] = None
        task._on_end = self._on_task_end
        return task

    async def _wait_for_slot(self) -> None:
        (pause, longest), waited = _VERIFY_AFTER_SECONDS, 0.0
        while not self._spare and self._pending_takes + len(self._tasks) >= self._max_tasks:
            if anyio.current_time() >= self._next_check_at:
                self._drop_lost_tasks()
                continue
            if self._slot_freed is None:
                self._slot_freed = anyio.Event()
            with anyio.move_on_after(pause) as timeout_scope:
                await self._slot_freed.wait()
            if timeout_scope.cancelled_caught:
                pause, waited = min(2 * pause, longest), waited + pause
                await self._verify_one()
                if waited > _STUCK_SECONDS:
                    self._warn_if_stuck()

    async def _fill_slots(self) -> Task[V]:
        """Takes tasks for all free slots, and returns the first. It takes only one unless the loop has shown
        that it runs several at once, by asking for a task while it has another."""
        count = 1
        if self._tasks and anyio.current_time() >= self._singly_until:
            count = min(self._max_tasks - len(self._tasks) - self._pending_takes, MANY_MAX)
        self._pending_takes += count
        try:
            task, *others = await self._take_with_retry(count)
        finally:
            self._pending_takes -= count
            self._wake()
        if others:
            self._spare.extend(zip(repeat(anyio.current_time() + HOLD_SECONDS), others))
            if not self._is_expiring:
                self._is_expiring = True
                BackgroundTask(self._expire_spare).start()
        return task

    async def _expire_spare(self) -> None:
        """Returns the tasks that the loop does not ask for in time, because it is slow or has ended."""
        while self._spare:
            if anyio.current_time() < self._spare[0][0]:
                await anyio.sleep_until(self._spare[0][0])
            else:
                self._singly_until = anyio.current_time() + _SINGLY_SECONDS
                await self._return_spare()
        self._is_expiring = False

    async def _return_spare(self) -> None:
        if tasks := [task for _, task in self._spare]:
            self._spare.clear()
            await return_tasks(tasks)

    def _drop_lost_tasks(self) -> None:
        """Frees the slots of tasks whose lease or timeout has expired. This is needed because a program does
        not have to finish a lost task. The method polls the tasks instead of waiting for notifications,
        because polling catches every way of losing a task."""
        self._next_check_at = anyio.current_time() + _CHECK_SECONDS
        for task in [task for task in self._tasks if task._is_unattended and not task.remaining()]:
            task._release_lease()

    async def _verify_one(self) -> None:
        """Asks the queue whether one of the tasks outside an ``async with`` block is still assigned to this
        worker. Each call checks the next such task. Only the queue knows whether a task was removed."""
        task = next((task for task in self._tasks if task._is_unattended), None)
        if task is not None:
            self._tasks[task] = self._tasks.pop(task)
            with suppress(QuorateError):  # If the error persists, the lease ends or the next take raises it.
                await task._verify()

    def _warn_if_stuck(self) -> None:
        """Warns once if every slot holds a task that is not inside a block. The worker cannot simply fail
        those tasks, since another part of the program may be working on them."""
        if not self._has_warned and len(self._tasks) == self._max_tasks:
            self._has_warned = all(task._is_unattended for task in self._tasks)
            if self._has_warned:
                task = next(iter(self._tasks))
                task._port._warn(
                    f"a worker gets no further task until it finishes {task!r}, which is in no block. If an"
                    " error or `continue` has skipped the block, enter it first in the loop"
                )

    async def _take_with_retry(self, count: int) -> list[Task[V]]:
        while True:
            with suppress(SessionLost):  # No task was granted. The next call gets a new lease.
                if tasks := await self._take(count, wait=True):
                    return tasks

    def _on_task_end(self, task: Task[V]) -> None:
        del self._tasks[task]
        self._wake()

    def _wake(self) -> None:
        if self._slot_freed is not None:
            self._slot_freed.set()
            self._slot_freed = None
