"""Helpers for ``async with`` blocks that one task enters and another task may exit.

A cancel scope or task group must be exited by the task that entered it, and in reverse order. A plain ``async
with`` statement in a coroutine guarantees that. A block in an async generator or on an exit stack does not.
To cancel such a block, this module needs interpreter internals, which ``primitives/runtime/`` accesses. If
the self-check of that code fails, entering the block raises an error.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from contextvars import copy_context
from types import FrameType, TracebackType
from typing import Any, Final, Generic, Protocol, TypeVar
from weakref import ref

import anyio

from quorate.primitives.backoff import RetryDelays
from quorate.primitives.handles.callers import GIVE_UP, current_caller
from quorate.primitives.handles.handle import ClientPort, InterruptProtected
from quorate.primitives.handles.lasting import PATIENCE
from quorate.primitives.runtime.cancelling import (
    AsyncioCanceller,
    Canceller,
    create_trio_canceller,
    find_task_in,
)
from quorate.primitives.runtime.checks import (
    check_anyio,
    check_frames,
    check_generators,
    check_swallowing,
    check_trio,
    passes_check,
)
from quorate.primitives.runtime.frames import current_task, is_at_yield, origin_of_block, running_trio

T = TypeVar("T")

_PAUSE_FIRST_S: Final = 0.001
_PAUSE_MAX_S: Final = 0.05
"""The longest pause between checks of a block that was cancelled but is still open. The pauses double until
they reach this value."""

_tasks: Final[set[object]] = set()
"""Strong references to the running background tasks under asyncio. They are needed because asyncio keeps only
weak references to tasks."""


class BackgroundTask(InterruptProtected):
    """Runs a function in a detached task, outside any nursery or task group. The function must not raise."""

    __slots__ = ("_ended", "_function", "_is_cancelled", "_scope")

    def __init__(self, function: Callable[[], Awaitable[None]]) -> None:
        self._function: Callable[[], Awaitable[None]] | None = function
        """The function to run. It is set to None when the task starts, so that a finished task keeps nothing
        alive."""
        self._scope: anyio.CancelScope | None = None
        self._ended: anyio.Event | None = None
        self._is_cancelled = False

    def start(self) -> None:
        """Starts the task."""
        ended = self._ended = anyio.Event()
        trio = running_trio()
        if trio is not None:
            trio.lowlevel.spawn_system_task(self._run, ended, context=copy_context())
            return
        task = sys.modules["asyncio"].create_task(self._run(ended))
        _tasks.add(task)
        task.add_done_callback(_tasks.discard)
        task.add_done_callback(lambda _: ended.set())  # The task may be cancelled before its first step.

    async def _run(self, ended: anyio.Event) -> None:
        function, self._function = self._function, None
        GIVE_UP.set(None)  # This task's waits must not abort the call that started it.
        PATIENCE.set(True)
        try:
            with anyio.CancelScope() as self._scope:
                if function is not None and not self._is_cancelled:
                    await function()
        finally:
            ended.set()

    def cancel(self) -> None:
        """Cancels the task."""
        self._is_cancelled = True
        if self._scope is not None:
            self._scope.cancel()

    async def wait(self) -> None:
        """Waits for the end of the task, shielded from cancellation."""
        if self._ended is not None and not self._ended.is_set():
            with anyio.CancelScope(shield=True):
                await self._ended.wait()

    async def stop(self) -> None:
        """Cancels the task and waits for its end."""
        self.cancel()
        await self.wait()


class TaskKeeper:
    """Keeps the current asyncio task alive until the task ends or leaves its ``async with`` block. Otherwise
    the garbage collector could destroy the task, and so exit the block from inside some other task. That exit
    could not wait for the block's lock to be released."""

    __slots__ = ("_task",)

    def __init__(self) -> None:
        self._task: Any = None if running_trio() is not None else current_task()
        if self._task is not None:
            self._task.add_done_callback(self.drop)

    def drop(self, *_: object) -> None:
        """Drops the reference, because the task has ended or left the block."""
        task, self._task = self._task, None
        if task is not None:
            task.remove_done_callback(self.drop)


class BlockScope(Protocol):
    """Cancels a block, as a cancel scope does."""

    def cancel(self) -> None:
        """Cancels the block. May be repeated."""

    def __enter__(self) -> object:
        """Called when the block begins."""

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None, /
    ) -> bool | None:
        """Called when the block ends. Returns True if ``error`` is only this scope's own cancellation."""


def block_scope(port: ClientPort | None = None, held: object = None) -> BlockScope:
    """Returns a cancel scope for the ``async with`` block that is being entered. ``port`` is the client, and
    ``held`` is the grant, such as a lock, that the block holds. Both are used only for warnings.

    Under asyncio, the result is not an anyio scope, because that would also cancel every ``await`` in the
    block's cleanup code. Raises UnsupportedRuntime if nothing could cancel the block."""
    origin = origin_of_block(reads_bytecode=passes_check(check_frames))
    if origin.stays_in_task:
        return statement_scope(port, held)
    is_trio, task = running_trio() is not None, current_caller()
    (check_trio if is_trio else check_anyio)()
    if origin.generator is not None:
        check_generators()
    canceller = create_trio_canceller(task) if is_trio else _asyncio_canceller(task)
    return _AnyTaskScope(task, canceller, origin.generator, port, held)


def statement_scope(port: ClientPort | None, held: object) -> BlockScope:
    """Returns a cancel scope for a plain ``async with`` statement in a coroutine. Unlike :func:`block_scope`,
    it works without interpreter internals."""
    trio = running_trio()
    scope: BlockScope = _AsyncioScope(port, held) if trio is None else trio.CancelScope()
    return scope


class ReusedScope:
    """The cancel scope of blocks that one coroutine runs one after the other. It stays open between them,
    until one is cancelled or fails, since a new scope costs more than a short block. Call :meth:`close` after
    the last block."""

    __slots__ = ("_held", "_inner", "_is_cancelled", "_port")

    def __init__(self, port: ClientPort, held: object) -> None:
        self._port: Final = port
        self._held: Final = held
        self._inner: BlockScope | None = None
        self._is_cancelled = False

    def __enter__(self) -> None:
        if self._inner is None:
            self._inner = statement_scope(self._port, self._held)
            self._inner.__enter__()

    def cancel(self) -> None:
        """Cancels the running block."""
        if self._inner is not None:
            self._is_cancelled = True
            self._inner.cancel()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None, /
    ) -> bool | None:
        return self.close(error) if error is not None or self._is_cancelled else False

    def close(self, error: BaseException | None = None) -> bool | None:
        """Ends the scope, if it is open. Returns True if ``error`` is only its own cancellation."""
        inner, self._inner, self._is_cancelled = self._inner, None, False
        if inner is None:
            return False
        if error is None:
            return inner.__exit__(None, None, None)
        return inner.__exit__(type(error), error, error.__traceback__)


def _asyncio_canceller(task: object) -> Canceller:
    return AsyncioCanceller(
        task, sees_shields=passes_check(check_anyio), sees_swallowing=passes_check(check_swallowing)
    )


class _AsyncioScope:
    """The cancel scope of an ``async with`` statement under asyncio. Few blocks are ever cancelled, so the
    :class:`_AnyTaskScope` that delivers the cancellation is built lazily, in :meth:`cancel`."""

    __slots__ = ("_canceller", "_held", "_lazy_scope", "_port", "_task")

    def __init__(self, port: ClientPort | None, held: object) -> None:
        self._port: Final = port
        self._held = held
        self._task: object = None
        """The task inside the block, or None while the block is not open. Like :class:`TaskKeeper`, this
        reference protects the task from the garbage collector."""
        self._lazy_scope: _AnyTaskScope | None = None

    def __enter__(self) -> None:
        self._task = sys.modules["asyncio"].current_task()
        self._canceller = _asyncio_canceller(self._task)

    def cancel(self) -> None:
        if self._task is not None and self._lazy_scope is None:
            self._lazy_scope = _AnyTaskScope(self._task, self._canceller, None, self._port, self._held)
            self._lazy_scope.__enter__()
            self._lazy_scope.cancel()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None, /
    ) -> bool:
        self._task = self._held = None
        return self._lazy_scope is not None and self._lazy_scope.__exit__(kind, error, trace)


class _AnyTaskScope:
    """A cancel scope that any task may exit, in any order. It has no effect on any task until it is
    cancelled.

    On cancellation, it cancels the task that entered it. If the block is in a generator, it cancels whichever
    task is currently waiting inside the generator. It never cancels a consumer that is busy outside the
    generator."""

    __slots__ = (
        "_canceller",
        "_delivery_task",
        "_generator",
        "_held",
        "_is_open",
        "_is_retry_scheduled",
        "_kept",
        "_port",
        "_task",
    )

    def __init__(
        self,
        task: object,
        canceller: Canceller,
        generator: FrameType | None,
        port: ClientPort | None,
        held: object,
    ) -> None:
        self._port: Final = port
        self._held = held
        self._generator: Final = generator
        self._task = ref(task)
        """The task to cancel. The reference is weak, because a finished task's exception could otherwise keep
        the generator from being closed."""
        self._canceller: Final = canceller
        self._delivery_task: BackgroundTask | None = None
        self._is_open = False
        self._is_retry_scheduled = False
        """Whether another cancellation attempt is scheduled for after the task's next step."""

    def __enter__(self) -> None:
        self._is_open = True
        self._kept = TaskKeeper()

    def cancel(self) -> None:
        if self._is_open and self._delivery_task is None:
            self._delivery_task = BackgroundTask(self._deliver)
            self._delivery_task.start()
            if self._generator is None:
                self._cancel_once()

    async def _deliver(self) -> None:
        pauses, port = RetryDelays(_PAUSE_FIRST_S, _PAUSE_MAX_S), self._port
        cancelled_at = anyio.current_time()
        # Retry, because cancelling has no effect on a sleep that has already finished.
        while self._is_open and self._cancel_once():
            if not self._canceller.is_spent:
                cancelled_at = anyio.current_time()
            elif port is not None and anyio.current_time() >= cancelled_at + port._session_seconds():
                port._warn(f"the block of {self._held!r} goes on after its cancellation: cancelling it again")
                self._canceller.rearm()
                cancelled_at = anyio.current_time()
            await anyio.sleep(pauses.next_s())
        if self._is_open and port is not None:
            port._warn(
                f"{self._held!r} is lost, but nothing is cancelled, since the task that entered its block has"
                " ended: enter it in the task that does the work, and several locks with client.locks"
            )

    def _cancel_once(self) -> bool:
        """Cancels the task that is inside the block. Returns False if no task will ever be inside it
        again."""
        task = self._task()
        if self._generator is None:
            return task is not None and self._cancel_task(task)
        task = None if is_at_yield(self._generator) else find_task_in(self._generator, task)
        if task is None:
            self._canceller.withdraw()
        else:
            self._cancel_task(task)
        return True

    def _cancel_task(self, task: object) -> bool:
        is_alive = self._canceller.cancel(task)
        if is_alive and not self._canceller.is_spent and not self._is_retry_scheduled:
            self._is_retry_scheduled = True
            self._canceller.after_step(task, self._try_again)
        return is_alive

    def _try_again(self, *_: object) -> None:
        self._is_retry_scheduled = False
        if self._is_open:
            self._cancel_once()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None, /
    ) -> bool:
        self._is_open, self._held = False, None
        self._kept.drop()
        if self._delivery_task is None:
            return False
        self._delivery_task.cancel()
        if not self._canceller.withdraw() or error is None:
            return False
        cancelled = anyio.get_cancelled_exc_class()
        if not isinstance(error, BaseExceptionGroup):
            return isinstance(error, cancelled)
        cancellations, rest = error.split(cancelled)
        if cancellations is not None and rest is not None:
            raise rest from None
        return rest is None


def shielded_timeout(seconds: float) -> anyio.CancelScope:
    """Returns a shielded cancel scope with a timeout. Uses trio's scope directly if it can, because anyio's
    wrapper is slower."""
    scope: anyio.CancelScope = (running_trio() or anyio).move_on_after(seconds, shield=True)
    return scope


def wrap_for_any_task(manager: AbstractAsyncContextManager[T]) -> AbstractAsyncContextManager[T]:
    """Wraps ``manager`` so that any task may exit it. Use this for a manager that opens a nursery under trio.
    The manager must not suppress errors. Call this function from the block's ``__aenter__``."""
    if running_trio() is None:
        return manager
    origin = origin_of_block(reads_bytecode=passes_check(check_frames))
    if origin.stays_in_task:
        return manager
    can_cancel = passes_check(check_trio) and (origin.generator is None or passes_check(check_generators))
    return _HostedManager(manager, block_scope() if can_cancel else _NoScope())


class _NoScope:
    """A scope that cancels nothing. That is safe for the ``async with`` block of a client or a node: after a
    failure, all their calls raise, so the block ends anyway."""

    def cancel(self) -> None:
        """Does nothing. The failure is raised when the block ends."""

    def __enter__(self) -> None:
        """Does nothing."""

    def __exit__(self, *_: object) -> None:
        """Does nothing."""


class _HostedManager(InterruptProtected, Generic[T]):
    """Enters and exits a context manager in a background task. That task stays inside the manager until the
    program's own ``async with`` block ends."""

    def __init__(self, manager: AbstractAsyncContextManager[T], scope: BlockScope) -> None:
        self._manager: Final = manager
        self._scope: Final = scope
        self._host: Final = BackgroundTask(self._run)
        self._entered: Final = anyio.Event()
        self._leaving: Final = anyio.Event()
        self._values: Final[list[T]] = []
        self._block_error: Exception | None = None
        """The exception that the program's ``async with`` block raised, if any."""
        self._failure: Exception | None = None
        """The exception that the wrapped manager raised, if any."""

    async def _run(self) -> None:
        try:
            async with self._manager as value:
                self._values.append(value)
                self._entered.set()
                await self._leaving.wait()
                if self._block_error is not None:
                    raise self._block_error
        except Exception as error:
            if error is not self._block_error:
                self._failure = error
                self._scope.cancel()
        finally:
            self._entered.set()

    async def __aenter__(self) -> T:
        self._host.start()
        try:
            await self._entered.wait()
        except BaseException:
            await self._host.stop()
            raise
        if self._failure is not None:
            raise self._failure
        if not self._values:
            raise RuntimeError("the block cannot begin, because the event loop is ending")
        self._scope.__enter__()
        return self._values[0]

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._block_error = error if isinstance(error, Exception) else None
        self._leaving.set()
        try:
            self._scope.__exit__(kind, error, trace)
        finally:
            await self._host.wait()
        if self._failure is not None:
            raise self._failure
