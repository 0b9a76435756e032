"""Async iterators that several tasks can share, or that a program can stop from outside the loop."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Any, Final, Generic, Self, TypeVar

import anyio

from quorate.primitives.handles.handle import InterruptProtected
from quorate.primitives.handles.lasting import retry_transient

T = TypeVar("T")


class TurnLock:
    """A lock for the tasks that share an iterator, so that only one of them reads the next page. The lock
    uses the event loop only if a task has to wait for it."""

    __slots__ = ("_ended", "_is_taken")

    def __init__(self) -> None:
        self._is_taken = False
        self._ended: anyio.Event | None = None
        """The event that is set when the lock is released. None if no task is waiting."""

    async def __aenter__(self) -> None:
        """Waits until the lock is free, and takes it."""
        while self._is_taken:
            if self._ended is None:
                self._ended = anyio.Event()
            await self._ended.wait()
        self._is_taken = True

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Releases the lock."""
        self._is_taken = False
        if self._ended is not None:
            self._ended.set()
            self._ended = None


class PagedIterator(AsyncIterator[T]):
    """Iterates over rows that a subclass reads page by page. It needs no closing. Each page waits for the
    cluster and may raise ``QuorateError``. Tasks may share it: each item goes to only one task."""

    __slots__ = ("_page_lock", "_rows")

    def __init__(self) -> None:
        self._rows: Final[deque[Any]] = deque()
        self._page_lock: Final = TurnLock()

    async def __anext__(self) -> T:
        while not self._rows:
            async with self._page_lock:
                if not self._rows:  # Another task may have read the page meanwhile.
                    await self._fetch_page()
        return self._row_to_item(self._rows.popleft())

    @property
    def has_fetched_items(self) -> bool:
        """Whether the next item needs no request."""
        return bool(self._rows)

    async def _fetch_page(self) -> None:
        """Adds the next page, which may be empty, to ``_rows``. Raises StopAsyncIteration after the last."""
        raise NotImplementedError

    def _row_to_item(self, row: Any) -> T:
        return row  # type: ignore[no-any-return]  # Unless a subclass decodes them, the rows are the items.


class Items(InterruptProtected, Generic[T]):
    """Items for an ``async for`` loop, until :meth:`close` is called. Several tasks may share it."""

    __slots__ = ("_is_closed", "_waiting")

    def __init__(self) -> None:
        self._is_closed = False
        self._waiting: Final[set[anyio.CancelScope]] = set()
        """A scope for each call that waits for an item."""

    def close(self) -> None:
        """Ends the iteration. If a loop is waiting for an item, it ends at once. If a loop is processing an
        item, it ends after that item."""
        self._is_closed = True
        for scope in self._waiting:
            scope.cancel()

    def __aiter__(self) -> Self:
        """Returns itself."""
        return self

    async def __anext__(self) -> T:
        """Waits for the next item."""
        if not self._is_closed:
            with anyio.CancelScope() as scope:
                self._waiting.add(scope)
                try:
                    return await retry_transient(self._next)
                finally:
                    self._waiting.discard(scope)
        raise StopAsyncIteration

    async def _next(self) -> T:
        """Waits for the next item. Leaves nothing behind if it is cancelled."""
        raise NotImplementedError
