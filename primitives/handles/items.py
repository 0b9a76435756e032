"""Iterators that tasks share, or that a program can end from outside of their loop."""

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
    """A lock for the tasks that share an iterator: one of them at a time reads the next page. It needs an
    event loop only while tasks wait for it."""

    __slots__ = ("_ended", "_is_taken")

    def __init__(self) -> None:
        self._is_taken = False
        self._ended: anyio.Event | None = None
        """Set when the current turn ends; None if no task is waiting."""

    async def __aenter__(self) -> None:
        """Waits until no other task has its turn."""
        while self._is_taken:
            if self._ended is None:
                self._ended = anyio.Event()
            await self._ended.wait()
        self._is_taken = True

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Ends the turn."""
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
        """Ends the iteration. A loop that waits for an item ends at once, and one that works on an item ends
        after it."""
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
