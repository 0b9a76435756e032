"""Tasks of the client's thread that work for another thread while that one goes on: they stay in an
``async with`` block, or take items from an ``async for``."""

from __future__ import annotations

import threading
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, contextmanager, suppress
from typing import Any, Final, Self

import trio

from quorate.primitives.errors import ClientClosed, QuorateError
from quorate.primitives.handles.callers import CALLER, GIVE_UP, WAITERS, would_wait
from quorate.primitives.handles.holding import Held, Interrupted
from quorate.router.blocking.calls import CLOSED
from quorate.router.blocking.client_thread import ClientThread
from quorate.router.blocking.taskless import Milestone
from quorate.router.client.deliveries import DELIVERY, Delivery

ITEMS_MAX: Final = 64
"""How many items a feed takes in advance. One by one, each would cost a change of threads."""


class _Failed(Exception):
    """The block of the other thread raised an error."""


class Block:
    """An ``async with`` block that a task is in until another thread leaves it."""

    def __init__(self, thread: ClientThread, manager: AbstractAsyncContextManager[Any]) -> None:
        self._thread: Final = thread
        self._manager = manager
        self._leaving = trio.Event()
        self._over = Milestone()
        self._raises: type[Exception] | None = None
        """How the task's block ends."""
        self._callbacks: list[Callable[[], object]] = []
        self._is_taken_away = False
        """Whether another client has ended what the block holds."""
        self._refusal: Exception | None = None
        """The error of entering the block."""
        self.value: Any = None
        """The value that ``async with`` gave."""
        self.error: Exception | None = None
        """Why the block has ended, if it was not left; or what leaving it raised."""

    async def enter(self) -> Self:
        """Enters the block. Raises what that raises."""
        await self._thread.start_task(lambda task_status: self._run(task_status.started))
        return self._entered()

    async def guard(self) -> Self:
        """Enters the block of a grant, which does not wait for the cluster. So this cannot be cancelled, and
        needs no task."""
        if self._thread.tasks is None:
            raise ClientClosed(CLOSED)
        begun = Milestone()
        self._thread.tasks.start_soon(self._run, begun.set)
        await begun.wait(self._thread.stepper, shield=True)
        return self._entered()

    def _entered(self) -> Self:
        if self._refusal is not None:
            raise self._refusal
        return self

    async def _run(self, begun: Callable[[], object]) -> None:
        """Calls ``begun`` when the block is entered, or entering it has failed."""
        DELIVERY.set(None)  # What the block holds is the task's own.
        has_entered = False
        try:
            async with self._manager as self.value:
                has_entered = True
                begun()
                try:
                    await self._leaving.wait()
                except trio.Cancelled:
                    if isinstance(self.value, Held) and self.value._is_taken_away:
                        await self._await_caller()
                    raise
                if self._raises is not None:
                    raise self._raises
        except (_Failed, Interrupted):
            pass
        except Exception as error:
            if has_entered:
                self.error = error  # For the thread whose block it is.
            else:
                self._refusal = error
                begun()
        finally:
            self._over.set()
            self._tell()

    def give_notice(self) -> None:
        """Shows the grant as lost, so that the other thread leaves the block. It is held until then."""
        self._is_taken_away = True
        self._tell(even_if_closed=True)

    def _tell(self, *, even_if_closed: bool = False) -> None:
        if self.is_lost and (even_if_closed or not self._thread.is_closed):
            callbacks, self._callbacks = self._callbacks, []
            for callback in callbacks:
                _run_apart(callback)

    async def _await_caller(self) -> None:
        """Tells the other thread of the loss, and keeps the cancelled block from releasing anything until
        that thread leaves, or every promise of ``remaining()`` is over."""
        self._is_taken_away = True
        self._tell()
        ended, limit_s = trio.Event(), self._thread.session_timeout

        async def wait(*, task_status: trio.TaskStatus[None]) -> None:  # Closing the client cancels it.
            task_status.started()
            try:
                with trio.move_on_after(limit_s):
                    await self._leaving.wait()
            finally:
                ended.set()

        with trio.CancelScope(shield=True), suppress(ClientClosed):
            await self._thread.start_task(wait)
            await ended.wait()

    def when_lost(self, callback: Callable[[], object]) -> None:
        """Runs ``callback`` in a new thread when the block ends before it is left, or now if it has ended."""
        if self.is_lost:
            _run_apart(callback)
        elif not self._over.is_set():
            self._callbacks.append(callback)

    async def leave(self, raised: type[BaseException] | None = None) -> None:
        """Leaves the block and waits for its end. Raises the error with which it ended, unless the block of
        the other thread ``raised`` one: that goes first."""
        self.leave_soon(raised)
        await self._over.wait(self._thread.stepper)
        if self.error is not None and raised is None:
            raise self.error

    def leave_soon(self, raised: type[BaseException] | None = None) -> None:
        """Leaves the block, without waiting for its end."""
        if raised is not None and not self._leaving.is_set():
            has_failed = issubclass(raised, Exception) and raised is not Interrupted
            self._raises = _Failed if has_failed else Interrupted
        self._leaving.set()

    @property
    def is_lost(self) -> bool:
        """Whether the block has ended before it was left."""
        return (self.error is not None or self._is_taken_away) and not self._leaving.is_set()

    async def release(self) -> None:
        """Leaves a block that no thread got."""
        await self.leave(Interrupted)


def _run_apart(callback: Callable[[], object]) -> None:
    threading.Thread(target=callback, name="quorate callback", daemon=True).start()


class Feed:
    """Takes items from an asynchronous iterator for other threads: a few in advance, or each while a thread
    waits for it, if no other client could get it meanwhile."""

    def __init__(self, thread: ClientThread, source: Any) -> None:
        self._thread: Final = thread
        self._source: Final = source
        self._is_ahead: Final[bool] = getattr(source, "MAY_WAIT", True)
        """Whether items may wait for a thread."""
        self.in_work: Final[dict[Any, Any] | None] = getattr(source, "in_work", None)
        """If the source must know it: the last item of each thread, until that asks again."""
        self._delivery: Final = Delivery()
        """The call that granted the last item, unless items may wait."""
        self._waiting = 0
        """The number of threads that wait for an item."""
        self._waiters: Final[set[Any]] = set()
        """Those of their calls that ``call_timeout`` limits."""
        self._asking = trio.CancelScope()
        """Ends the wait for an item that no thread wants any more."""
        self._scope: Final = trio.CancelScope()
        self._arrived = trio.Event()
        self._wanted = trio.Event()
        self._is_idle = False
        """With ``timeout=0``: whether the source waits for other clients."""
        self.position: Any = None
        """Where the source began, if it has positions."""
        self.items: Final[dict[int, tuple[Any, Any]]] = {}
        """By number: items, each with the position of the source after it."""
        self.next = 0
        """The number of the next item. The thread that takes it adds one in the same step; see ``Call``."""
        self._last = 0
        """The number after that of the last item."""
        self.end: BaseException | None = None
        """Why no more items follow these."""

    async def start(self) -> Self:
        """Begins to take items. Raises what entering the source raises."""
        with self._waited_for():
            await self._thread.start_task(self._run)
        return self

    @contextmanager
    def _waited_for(self) -> Iterator[None]:
        """Lets ``call_timeout`` end the present call if the requests of the feed hang."""
        calls = set(WAITERS.get() or ())
        self._waiters.update(calls)
        try:
            yield
        finally:
            self._waiters.difference_update(calls)

    async def _run(self, *, task_status: trio.TaskStatus[None]) -> None:
        DELIVERY.set(None)
        WAITERS.set(self._waiters)
        if self.in_work is not None:
            CALLER.set(self)  # It asks for all threads, not for the one that has started it.
        if GIVE_UP.get() is not None:
            GIVE_UP.set(self._idle)
        self._thread.feeds.add(self)
        has_started = False
        try:
            with self._scope:
                async with AsyncExitStack() as stack:
                    if isinstance(self._source, AbstractAsyncContextManager):
                        await stack.enter_async_context(self._source)
                    if isinstance(self._source, AsyncGenerator):
                        await stack.enter_async_context(aclosing(self._source))
                    self.position = getattr(self._source, "position", None)
                    has_started = True
                    task_status.started()
                    await self._take()
            self.end = StopIteration()
            if self._scope.cancel_called:
                await self.withdraw()
        except Exception as error:
            if not has_started:
                raise
            self.end = error
        finally:
            if self.end is None:
                self.end = ClientClosed(CLOSED)
            self._thread.feeds.discard(self)
            self._arrived.set()

    async def _take(self) -> None:
        if not self._is_ahead:
            await self._take_as_asked()
            return
        async for item in self._source:
            self._add(item)
            if self._last - self.next >= ITEMS_MAX:
                self._wanted = trio.Event()
                await self._wanted.wait()

    async def _take_as_asked(self) -> None:
        source = aiter(self._source)
        while True:
            while not self._waiting or self.next != self._last:
                self._wanted = trio.Event()
                await self._wanted.wait()
            self._delivery.acknowledge()
            DELIVERY.set(self._delivery)
            with trio.CancelScope() as self._asking:
                try:
                    self._add(await anext(source))
                except StopAsyncIteration:
                    return

    def _add(self, item: Any) -> None:
        self.items[self._last] = item, getattr(self._source, "position", None)
        self._last += 1
        self._tell(is_idle=False)

    def _idle(self) -> None:
        self._tell(is_idle=True)

    def _tell(self, *, is_idle: bool) -> None:
        self._is_idle = is_idle
        self._arrived.set()
        self._arrived = trio.Event()

    async def withdraw(self) -> None:
        """Releases an item that no thread took. An item that no other client can get stays for the next
        thread."""
        while self.next < self._last:
            item, _ = self.items[self.next]
            if isinstance(item, Held):
                self.next += 1
                with suppress(QuorateError):
                    await item.release()
                self._delivery.acknowledge()
            elif not self._delivery.is_empty:
                self.next += 1
                await self._delivery.withdraw()
            else:
                return

    def interrupted(self) -> None:
        """A thread has given up, perhaps before it had the item that arrived for it."""
        if not self._is_ahead and self.next < self._last and self._thread.tasks is not None:
            self._thread.tasks.start_soon(self.withdraw)

    def first(self) -> tuple[int, tuple[Any, Any] | None]:
        """Returns the number of the next item, and the item with the position after it if there is one. It
        stays in the feed. For any thread."""
        number = self.next
        self.items.pop(number - 1, None)  # A thread has taken it.
        return number, self.items.get(number)

    async def more(self) -> None:
        """Waits until there are items, or until no more come."""
        self._waiting += 1
        try:
            while self.next == self._last and self.end is None:
                if self._is_idle:
                    would_wait()
                self._wanted.set()  # Again for each item that another thread was quicker to take.
                with self._waited_for():
                    await self._arrived.wait()
        finally:
            self._waiting -= 1
            if not self._waiting:
                self._asking.cancel()
                self._is_idle = self._is_idle and self._is_ahead

    def close_soon(self) -> None:
        """Like :meth:`close`, for any thread. A feed that has ended does not wake the client's thread."""
        if self.end is None:
            self._thread.post(self.close)

    def close(self) -> None:
        """Ends the feed and its source."""
        self._scope.cancel()

    async def release(self) -> None:
        """Ends a feed that no thread got."""
        self.close()
