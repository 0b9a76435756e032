"""Building blocks for ``async with`` blocks that may be exited by a different task than entered them.

Cancel scopes and task groups belong to the task that entered them, and must end in order. That holds for a
statement in a coroutine. It does not hold for a block in an async generator or on an exit stack. Cancelling
such a block needs the interpreter internals in ``primitives/runtime/``, so the block is refused if their
self-check fails.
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
from quorate.primitives.handles.callers import GIVE_UP, current_callers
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
"""A block that is still open after its cancellation is checked again, after pauses that double up to this
maximum."""

_tasks: Final[set[object]] = set()
"""Strong references to the background tasks on asyncio, which itself keeps only weak ones."""


class BackgroundTask(InterruptProtected):
    """Runs a function in a task that belongs to no other task. The function must not raise."""

    __slots__ = ("_ended", "_function", "_is_cancelled", "_scope")

    def __init__(self, function: Callable[[], Awaitable[None]]) -> None:
        self._function: Callable[[], Awaitable[None]] | None = function
        """Set to None once the task runs, so that a finished task keeps nothing alive."""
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
    """Holds a reference to the current asyncio task until it ends or leaves its block. Otherwise the garbage
    collector could exit the block inside an arbitrary task, where it could not wait for the release."""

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
    """Returns a cancel scope for the block whose ``__aenter__`` is running. ``held`` is the grant that the
    block holds through the client ``port``; both are used for warnings.

    Under asyncio the result is never an anyio scope, which would also cancel each wait of the block's
    cleanup. Raises UnsupportedRuntime if nothing could cancel the block."""
    origin = origin_of_block(reads_bytecode=passes_check(check_frames))
    if origin.stays_in_task:
        return statement_scope(port, held)
    is_trio, tasks = running_trio() is not None, current_callers()
    (check_trio if is_trio else check_anyio)()
    if origin.generator is not None:
        check_generators()
        tasks = tasks[-1:]
    cancellers = [
        (task, create_trio_canceller(task) if is_trio else _asyncio_canceller(task)) for task in tasks
    ]
    return _AnyTaskScope(cancellers, origin.generator, port, held)


def statement_scope(port: ClientPort | None, held: object) -> BlockScope:
    """Returns a cancel scope for a plain ``async with`` statement in a coroutine. Unlike :func:`block_scope`,
    it works without interpreter internals."""
    trio = running_trio()
    scope: BlockScope = _AsyncioScope(port, held) if trio is None else trio.CancelScope()
    return scope


def _asyncio_canceller(task: object) -> Canceller:
    return AsyncioCanceller(
        task, sees_shields=passes_check(check_anyio), sees_swallowing=passes_check(check_swallowing)
    )


class _AsyncioScope:
    """The cancel scope of an ``async with`` statement under asyncio. Few blocks are ever cancelled, so the
    :class:`_AnyTaskScope` that delivers the cancellation is built lazily, in :meth:`cancel`."""

    __slots__ = ("_canceller", "_held", "_loose", "_port", "_task")

    def __init__(self, port: ClientPort | None, held: object) -> None:
        self._port: Final = port
        self._held = held
        self._task: object = None
        """The task inside the block, or None while the block is not open. Like :class:`TaskKeeper`, this
        reference protects the task from the garbage collector."""
        self._loose: _AnyTaskScope | None = None

    def __enter__(self) -> None:
        self._task = sys.modules["asyncio"].current_task()
        self._canceller = _asyncio_canceller(self._task)

    def cancel(self) -> None:
        if self._task is not None and self._loose is None:
            self._loose = _AnyTaskScope([(self._task, self._canceller)], None, self._port, self._held)
            self._loose.__enter__()
            self._loose.cancel()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None, /
    ) -> bool:
        self._task = self._held = None
        return self._loose is not None and self._loose.__exit__(kind, error, trace)


class _AnyTaskScope:
    """A scope that any task may leave, in any order. It touches no task until it is cancelled.

    On cancellation, it cancels the task that entered it. For a block in a generator, it cancels the task that
    waits inside the generator, and never a consumer of the generator that is busy elsewhere."""

    __slots__ = (
        "_canceller",
        "_delivery_task",
        "_generator",
        "_held",
        "_is_open",
        "_is_retry_scheduled",
        "_kept",
        "_outer",
        "_port",
        "_task",
    )

    def __init__(
        self,
        cancellers: list[tuple[object, Canceller]],
        generator: FrameType | None,
        port: ClientPort | None,
        held: object,
    ) -> None:
        self._port: Final = port
        self._held = held
        self._generator: Final = generator
        self._task = ref(cancellers[0][0])
        """Weak, because the error of a task that has ended may keep the generator from being closed."""
        self._canceller: Canceller = cancellers[0][1]
        self._outer: Final = [(ref(task), canceller) for task, canceller in cancellers[1:]]
        """The tasks that wait for the entering task in ``asyncio.wait_for``. If that task ends first, the
        next of them takes over the block."""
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
            while task is None or not self._cancel_task(task):
                if not self._outer:
                    return False
                self._canceller.withdraw()
                self._task, self._canceller = self._outer.pop(0)
                task = self._task()
            return True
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
    """Wraps ``manager`` so that any task may exit it. The manager opens a nursery under trio and must
    suppress no error. Call this from the ``__aenter__`` of the block."""
    if running_trio() is None:
        return manager
    origin = origin_of_block(reads_bytecode=passes_check(check_frames))
    if origin.stays_in_task:
        return manager
    can_cancel = passes_check(check_trio) and (origin.generator is None or passes_check(check_generators))
    return _HostedManager(manager, block_scope() if can_cancel else _NoScope())


class _NoScope:
    """A scope that cancels nothing. This is safe for the block of a client or node, because their calls raise
    errors after a failure."""

    def cancel(self) -> None:
        """Does nothing. The failure is raised when the block ends."""

    def __enter__(self) -> None:
        """Does nothing."""

    def __exit__(self, *_: object) -> None:
        """Does nothing."""


class _HostedManager(InterruptProtected, Generic[T]):
    """Runs a context manager in a background task, which stays inside it for as long as the program's block
    lasts."""

    def __init__(self, manager: AbstractAsyncContextManager[T], scope: BlockScope) -> None:
        self._manager: Final = manager
        self._scope: Final = scope
        self._host: Final = BackgroundTask(self._run)
        self._entered: Final = anyio.Event()
        self._leaving: Final = anyio.Event()
        self._values: Final[list[T]] = []
        self._block_error: Exception | None = None
        """The error of the program's block."""
        self._failure: Exception | None = None
        """The error of the manager."""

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
