"""Runs coroutines on the event heap instead of an event loop. Callers can thus use the same handles as on
trio.

A coroutine awaits a :class:`Future` until the future is resumed. Cancelling the coroutine raises
:class:`Cancelled` at that ``await``, and the coroutine may clean up before it ends.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from contextvars import copy_context
from random import Random
from typing import Any, Generic, Protocol, TypeVar

from quorate.bench.verify.workloads.runtime import TimeLimit
from quorate.bench.verify.world.clock import Heap
from quorate.primitives.errors import InvariantViolation

T = TypeVar("T")


class Cancelled(BaseException):
    """The task was cancelled."""


class Future:
    """A result that a task can await. :meth:`resume` supplies a value or an error. Only the first call of
    :meth:`resume` counts, and it may come before the task awaits."""

    __slots__ = ("_error", "_resumed", "_task", "_value")

    def __init__(self) -> None:
        self._task: Task[Any] | None = None
        self._resumed = False
        self._value: Any = None
        self._error: BaseException | None = None

    def resume(self, value: Any = None, error: BaseException | None = None) -> None:
        """Resumes the task with ``value``, or raises ``error`` in it."""
        if self._resumed:
            return
        self._resumed = True
        self._value, self._error = value, error
        if self._task is not None:
            self._task.resume_from(self)

    def __await__(self) -> Generator[Future, None, Any]:
        if not self._resumed:
            yield self
        if self._error is not None:
            raise self._error
        return self._value

    def set_waiter(self, task: Task[Any]) -> None:
        """Registers the task that awaits this future."""
        self._task = task


class Task(Generic[T]):
    """A running coroutine. When the coroutine returns or raises, ``ended`` is called once with this task."""

    __slots__ = ("_awaited", "_context", "_coroutine", "_ended", "dropped", "error", "is_done", "result")

    def __init__(self, coroutine: Coroutine[Future, None, T], ended: Callable[[Task[T]], None]) -> None:
        self._coroutine = coroutine
        self._context = copy_context()
        """As on an event loop, a task's context variables reach neither other tasks nor the caller."""
        self._ended = ended
        self._awaited: Future | None = None
        self.dropped = False
        self.is_done = False
        self.result: T | None = None
        self.error: BaseException | None = None

    def start(self) -> None:
        """Runs the coroutine up to its first suspension."""
        self._advance(None)

    def resume_from(self, future: Future) -> None:
        """Continues the task, if it still awaits ``future``."""
        if future is self._awaited and not self.dropped:
            self._advance(None)

    def cancel(self) -> None:
        """Raises Cancelled in the task, unless it has ended."""
        if not self.is_done and not self.dropped:
            if self._awaited is None:
                raise InvariantViolation("a task cancels itself")
            self._advance(Cancelled())

    def drop(self) -> None:
        """Stops the task permanently, without cleanup, because its process has died."""
        self.dropped = True

    def _advance(self, error: BaseException | None) -> None:
        self._awaited = None
        run, coroutine = self._context.run, self._coroutine
        try:
            future = run(coroutine.send, None) if error is None else run(coroutine.throw, error)
        except StopIteration as stop:
            self.result = stop.value
        except (Cancelled, Exception) as raised:
            self.error = raised
        else:
            self._awaited = future
            future.set_waiter(self)
            return
        self.is_done = True
        self._ended(self)


class Process(Protocol):
    """The client's process that a task belongs to."""

    def after(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Runs an action in the process after ``delay_ms``. If the process is paused at that time, the action
        runs when it resumes."""

    def track(self, task: Task[Any]) -> None:
        """Registers a task to be dropped when the process dies."""

    def run_batched(self, action: Callable[[], None]) -> None:
        """Runs an action in the process. All calls that the action makes are sent together."""


class SimRuntime:
    """The :class:`~quorate.bench.verify.workloads.runtime.Runtime` of one caller, under simulated time."""

    has_blocks = False

    def __init__(self, heap: Heap, random: Random, process: Process, *, is_upgrading: bool = False) -> None:
        self.is_upgrading = is_upgrading
        self._heap = heap
        self._process = process
        self.random = random

    def now_ms(self) -> int:
        return self._heap.now_ms

    async def sleep_ms(self, delay_ms: int) -> None:
        pause = Future()
        self._process.after(delay_ms, pause.resume)
        await pause

    async def within(self, limit_ms: int, call: Callable[[], Awaitable[T]]) -> T:
        ended = Future()
        task: Task[T] = Task(_as_coroutine(call), lambda task: ended.resume(task.result, task.error))
        self._process.track(task)
        task.start()
        self._process.after(limit_ms, task.cancel)
        try:
            result: T = await ended
        except Cancelled:
            if not task.is_done:
                task.cancel()
                raise
            raise TimeLimit from None
        return result

    async def together(self, calls: Sequence[Callable[[], Awaitable[None]]]) -> None:
        if not calls:
            return
        all_ended = Future()
        tasks: list[Task[None]] = []

        def on_task_ended(_: Task[None]) -> None:
            if all(task.is_done for task in tasks):
                all_ended.resume()

        def start() -> None:
            for task in tasks:
                task.start()

        tasks += [Task(_as_coroutine(call), on_task_ended) for call in calls]
        for task in tasks:
            self._process.track(task)
        self._process.run_batched(start)
        try:
            await all_ended
        except Cancelled:
            for task in tasks:
                task.cancel()
            raise
        for task in tasks:
            if task.error is not None:
                raise task.error


async def _as_coroutine(call: Callable[[], Awaitable[T]]) -> T:
    return await call()
