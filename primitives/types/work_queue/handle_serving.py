"""``WorkQueue.serve``: runs a handler on many tasks, and takes and completes them in batches.

One coroutine, the *feeder*, takes all tasks. The completions of finished tasks leave with its next take.
*Runners* pass the tasks to the handler.

Short tasks would leave the runners idle during each round trip, so the feeder takes some tasks *ahead*:

- It takes only as many as the handlers will start in ``AHEAD_SECONDS``, judged by their recent durations.
- It takes ahead only from a backlog, and never waits in the queue's line for such tasks. So idle workers go
  first.
- It takes nothing ahead under a limit, which must hold for the handlers' starts. Nor does it once it has seen
  a lane, because one tenant's tasks would then start before another tenant's turn.
- It returns tasks that have not started after ``HOLD_SECONDS``. They keep their places and their attempts.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import batched, repeat
from math import inf
from operator import attrgetter
from traceback import format_exception
from typing import TYPE_CHECKING, Final, Generic, Protocol

import anyio
from anyio.abc import TaskGroup
from anyio.lowlevel import checkpoint

from quorate.primitives.errors import QuorateError, SessionLost
from quorate.primitives.handles.blocks import BlockScope, ReusedScope, shielded_timeout, statement_scope
from quorate.primitives.handles.handle import ClientPort, run_concurrently
from quorate.primitives.handles.holding import RELEASE_SECONDS, Interrupted
from quorate.primitives.handles.lasting import Patience, retry_transient
from quorate.primitives.handles.serving import AHEAD_SECONDS, HOLD_SECONDS
from quorate.primitives.handles.values import V
from quorate.primitives.types.work_queue.machine import MANY_MAX

if TYPE_CHECKING:
    from quorate.primitives.types.work_queue.handle_task import Task

AHEAD_MAX: Final = 6 * MANY_MAX
_SHORT_TIMEOUT_MS: Final = 1000
"""Tasks with a shorter timeout are not taken ahead, since they would spend much of it waiting."""
_SMOOTHING: Final = 8


class Take(Protocol[V]):
    """Takes up to ``max_tasks`` tasks in one command."""

    def __call__(self, max_tasks: int, *, wait: bool) -> Awaitable[list[Task[V]]]: ...


def check_concurrency(count: int) -> int:
    """Validates the number of tasks that a worker may have at a time."""
    if type(count) is not int or count < 1:
        raise ValueError(f"a worker has at least 1 task at a time, not {count!r}")
    return count


async def return_tasks(tasks: Iterable[Task[V]]) -> None:
    """Returns unstarted tasks to their queue. Like the exit of a cancelled block, it waits at most
    ``RELEASE_SECONDS``, and leaves a task to the end of its lease if the cluster refuses."""

    async def give_back(task: Task[V]) -> None:
        try:
            with suppress(QuorateError):
                await task.release()
        finally:
            task._release_lease()

    with shielded_timeout(RELEASE_SECONDS), Patience(True):
        await run_concurrently([partial(give_back, task) for task in tasks])


class Server(Generic[V]):
    """One call of :meth:`WorkQueue.serve`."""

    def __init__(
        self,
        port: ClientPort,
        take: Take[V],
        complete: Callable[[Sequence[Task[V]]], Awaitable[list[bool]]],
        handler: Callable[[Task[V]], Awaitable[object]],
        *,
        concurrency: int,
        limit_ms: int,
    ) -> None:
        self._port: Final = port
        self._take: Final = take
        self._complete: Final = complete
        self._handler: Final = handler
        self._concurrency: Final = concurrency
        self._free = concurrency
        """The number of runners that have no task."""
        self._waiting: Final[deque[tuple[float, Task[V]]]] = deque()
        """The tasks that have not started, each with the time of its arrival."""
        self._finished: Final[list[Task[V]]] = []
        """The tasks whose completions are not sent yet."""
        self._ahead = 0
        """How many tasks may wait for a runner."""
        self._may_take_ahead = not 0 < limit_ms < _SHORT_TIMEOUT_MS
        self._task_seconds = 0.0
        """The recent duration of a task, or 0 before the first one."""
        self._yield_at = 0.0
        self._sleepers: Final[list[anyio.Event]] = []
        self._has_room: anyio.Event | None = None
        """Wakes the feeder. None unless the feeder waits for room."""
        self._is_feeder_away = False
        """Whether the feeder waits in the queue's line, or has ended, and so sends no completions."""
        self._is_send_due = False
        self._senders: TaskGroup
        self._feeder_scope: Final = anyio.CancelScope()
        self._scopes: Final[list[BlockScope]] = []
        """The scopes that cancel the runners."""
        self._is_stopping = False
        self._aborted: Final = anyio.Event()
        self._error: BaseException | None = None

    # --- Starting and stopping ------------------------------------------------------------------------

    async def run(self, until: Callable[[], Awaitable[object]] | None) -> None:
        """The work runs in another task, because asyncio's ``cancel`` ignores shields in this one."""
        ended = anyio.Event()
        async with anyio.create_task_group() as group:
            group.start_soon(self._work, ended)
            if until is not None:
                group.start_soon(self._or_abort, partial(self._stop_after, until))
            try:
                await ended.wait()
            finally:
                self._abort()
            group.cancel_scope.cancel()
        if self._error is not None:
            raise self._error

    async def _work(self, ended: anyio.Event) -> None:
        async def limit_sending() -> None:
            await self._aborted.wait()
            self._senders.cancel_scope.deadline = anyio.current_time() + RELEASE_SECONDS

        try:
            async with anyio.create_task_group() as group:
                group.cancel_scope.shield = True
                async with anyio.create_task_group() as self._senders:
                    await self._run_until_stopped()
                    group.start_soon(limit_sending)
                group.cancel_scope.cancel()
        finally:
            ended.set()

    async def _run_until_stopped(self) -> None:
        async with anyio.create_task_group() as runners:
            for _ in range(self._concurrency):
                runners.start_soon(self._run_tasks)
            with self._feeder_scope:
                await self._or_abort(self._feed)
            self._is_feeder_away = True
            self._wake(len(self._sleepers))
            self._send_completions()
            await self._return_waiting(keep=0)

    async def _stop_after(self, until: Callable[[], Awaitable[object]]) -> None:
        await until()
        self._stop()

    def _stop(self) -> None:
        """Starts no further task."""
        self._is_stopping = True
        self._feeder_scope.cancel()

    def _abort(self, error: BaseException | None = None) -> None:
        """Also cancels the running handlers. :meth:`run` raises the first ``error``."""
        self._error = self._error or error
        self._stop()
        self._aborted.set()
        while self._scopes:
            self._scopes.pop().cancel()

    async def _or_abort(self, function: Callable[[], Awaitable[object]]) -> None:
        try:
            await function()
        except Exception as error:
            self._abort(error)

    # --- The feeder -----------------------------------------------------------------------------------

    def _count_wanted(self) -> int:
        """How many tasks to take now. Half of those ahead must have started, so that batches stay large."""
        if len(self._waiting) - self._free > self._ahead // 2:
            return 0
        return min(self._free + self._ahead - len(self._waiting), AHEAD_MAX if self._ahead else MANY_MAX)

    async def _feed(self) -> None:
        while True:
            await checkpoint()  # New tasks start before the next take is prepared.
            self._send_completions()
            if len(self._waiting) > self._free and anyio.current_time() > self._waiting[0][0] + HOLD_SECONDS:
                await self._return_waiting(keep=self._free)
            elif (wanted := self._count_wanted()) > 0:
                await self._refill(wanted)
            else:
                self._has_room = anyio.Event()
                with anyio.move_on_after(AHEAD_SECONDS if self._waiting else inf):
                    await self._has_room.wait()
                self._has_room = None

    async def _refill(self, wanted: int) -> None:
        """Takes up to ``wanted`` tasks in one round trip, and decides how many to take ahead next."""
        tasks: list[Task[V]] = []
        wait = self._is_feeder_away = not self._ahead

        async def take(most: int) -> None:
            with suppress(SessionLost):  # No task was granted. The next call gets a new lease.
                tasks.extend(await retry_transient(partial(self._take, most, wait=wait)))

        try:
            await run_concurrently(
                [partial(take, min(left, MANY_MAX)) for left in range(wanted, 0, -MANY_MAX)]
            )
        finally:  # After a cancellation, these tasks must be returned.
            tasks.sort(key=attrgetter("token"))  # The calls may return in any order.
            self._waiting.extend(zip(repeat(anyio.current_time()), tasks))
        self._is_feeder_away = False
        self._wake(1)
        if any(map(attrgetter("lane"), tasks)):
            self._may_take_ahead = False
        if not self._may_take_ahead or any(map(attrgetter("is_limited"), tasks)):
            await self._return_waiting(keep=self._free)
        elif len(tasks) < wanted or not self._task_seconds:
            self._ahead = 0
        else:
            soon_started = int(self._concurrency * AHEAD_SECONDS / self._task_seconds)
            self._ahead = min(soon_started, 2 * self._ahead + 1, AHEAD_MAX)

    async def _return_waiting(self, *, keep: int) -> None:
        """Returns the tasks that have not started to the queue, except for the first ``keep``."""
        self._ahead = 0
        if tasks := [self._waiting.pop()[1] for _ in range(len(self._waiting) - keep)]:
            await return_tasks(tasks)

    def _send_completions(self) -> None:
        if self._finished and not self._is_send_due:
            self._is_send_due = True
            self._senders.start_soon(self._or_abort, self._complete_finished)

    async def _complete_finished(self) -> None:
        batches = list(batched(self._finished, MANY_MAX, strict=False))
        self._finished.clear()
        self._is_send_due = False
        await run_concurrently([partial(self._complete_batch, batch) for batch in batches])

    async def _complete_batch(self, tasks: tuple[Task[V], ...]) -> None:
        completed = [False] * len(tasks)
        try:
            # In an outage, wait only until the newest lease is lost.
            with anyio.CancelScope() as scope, max(tasks, key=attrgetter("token"))._lease.guard(scope):
                completed = await retry_transient(partial(self._complete, tasks))
        finally:
            if not all(completed):
                ids = [task.id for task, is_done in zip(tasks, completed, strict=True) if not is_done]
                self._port._warn(f"the queue has not confirmed these completions; they may run again: {ids}")
                for task in tasks:
                    task._release_lease()

    # --- The runners ----------------------------------------------------------------------------------

    def _wake(self, count: int) -> None:
        for _ in range(min(count, len(self._sleepers))):
            self._sleepers.pop().set()

    async def _run_tasks(self) -> None:
        try:
            # Under asyncio, this scope cancels a handler only once. anyio's would also cancel its cleanup.
            scope = statement_scope(self._port, self._handler)
            with scope, closing(ReusedScope(self._port, self._handler)) as task_scope:
                self._scopes.append(scope)
                while not self._is_stopping:
                    if self._waiting:
                        await self._run_task(self._waiting.popleft()[1], task_scope)
                        continue
                    self._sleepers.append(anyio.Event())
                    await self._sleepers[-1].wait()
                    # Runners wake each other. If the handler never waits, one runner does all the work.
                    self._wake(min(2, len(self._waiting) - 1))
        except BaseException as error:  # Such as SystemExit, which a task group would wrap.
            self._abort(error)

    def _call_handler(self, task: Task[V]) -> Awaitable[object]:
        pending = self._handler(task)
        if not hasattr(pending, "__await__"):
            self._abort(TypeError(f"the handler {self._handler!r} must be `async def`"))
            raise Interrupted
        return pending

    async def _run_task(self, task: Task[V], scope: BlockScope) -> None:
        self._free -= 1
        start = self._port._read_stopwatch()
        try:
            if task.remaining():
                await task._serve(self._call_handler, scope, self._finished.append)
            else:  # It was lost or removed while it waited.
                await return_tasks([task])
        except Interrupted:
            pass  # The block has returned the task, and the worker is ending.
        except Exception as error:
            if not (task._is_removed and isinstance(error, SessionLost)):  # A removal is no failure.
                self._port._warn(f"{task!r} has failed:\n{''.join(format_exception(error)).rstrip()}")
        self._free += 1
        end, mean = self._port._read_stopwatch(), self._task_seconds
        # A single slow task, or a pause of the process, must not shrink the batches.
        self._task_seconds = mean + (min(end - start, 4 * mean) - mean) / _SMOOTHING if mean else end - start
        if self._is_feeder_away:
            self._send_completions()
        elif self._has_room is not None and self._count_wanted() > 0:
            self._has_room.set()
        if end > self._yield_at:  # Handlers that never wait must not keep the lease from being renewed.
            self._yield_at = end + AHEAD_SECONDS
            await checkpoint()
