"""Implements the watch that a client gives to handles. One task reads its events, and sleeps while there are
none."""

from __future__ import annotations

from threading import get_ident
from types import TracebackType
from typing import Any, Final

from quorate.primitives.errors import ClientClosed
from quorate.primitives.handles.callers import WAITERS, give_up_if_nonblocking
from quorate.primitives.handles.lasting import PATIENCE
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import StreamEvent
from quorate.primitives.wire.position import Position
from quorate.router.client.driver import IN_CALL, ClientDriver
from quorate.router.interrupts import uninterrupted
from quorate.router.session.watching.streams import SessionWatch
from quorate.router.slots import slot_of_name

_BATCH_MAX: Final = 64
"""The maximum number of events that a watch delivers in a row before it lets other tasks run."""


@uninterrupted
class ClientWatch:
    """Implements ``quorate.primitives.handles.watch.WatchPort``."""

    __slots__ = (
        "_closed",
        "_driver",
        "_events_in_row",
        "_interruption",
        "_is_in_call",
        "_options",
        "_ref",
        "_sleeper",
        "_thread",
        "_watch",
        "waiters",
    )

    def __init__(self, driver: ClientDriver, ref: Reference, **options: Any) -> None:
        """``options`` are those of ``ClientPort.watch``."""
        self._driver: Final = driver
        self._ref: Final = ref
        self._options: Final = options
        self._watch: SessionWatch | None = None
        self._sleeper: Final = driver.make_sleeper()
        self._events_in_row = 0
        self._closed = False
        self._is_in_call = False
        """True if the current wait belongs to a single call, which can be interrupted. False if it belongs to
        an ``async for`` loop."""
        self._interruption: Exception | None = None
        self._thread: Final = get_ident()
        self.waiters: set[Any] | None = None
        """The blocking client's calls on whose behalf a task is waiting for this watch. None while no task
        waits."""

    def slots(self) -> list[int]:
        """Returns the slots whose groups the watch depends on; an empty list until the watch has started."""
        watch, shard_map = self._watch, self._driver.core.shard_map
        if watch is None or shard_map is None or not watch.is_live:
            return []
        return [stream.slot for stream in watch.streams] or [slot_of_name(shard_map.salt, *watch.name)]

    @property
    def existed(self) -> bool:
        return self._watch is not None and self._watch.existed

    @property
    def is_in_client_thread(self) -> bool:
        return get_ident() == self._thread

    @property
    def position(self) -> Position | None:
        return None if self._watch is None else self._watch.position

    async def __aenter__(self) -> ClientWatch:
        driver = self._driver
        if self._watch is not None:
            raise RuntimeError("a watch is for one block: call watch() again for another one")
        driver.add_watcher(self)
        watch = self._watch = driver.core.watches.begin(
            driver.begin(), self._ref, token=self, **self._options
        )
        driver.wake()
        try:
            await driver.checkpoint()
            while not watch.is_live and watch.error is None:
                await self._park(is_in_call=not PATIENCE.get())
            if not watch.is_live and watch.error is not None:
                raise watch.error
        except BaseException:
            self._end(watch)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._watch is not None:
            self._end(self._watch)

    def _end(self, watch: SessionWatch) -> None:
        driver = self._driver
        driver.core.watches.end(driver.clock(), watch)
        driver.remove_watcher(self)
        driver.wake()

    def keep_writes_whole(self) -> None:
        if self._watch is not None:
            self._watch.keeps_writes_whole = True

    def follow_name(self) -> None:
        if self._watch is not None:
            self._watch.follows_name = True

    def pop(self) -> StreamEvent | None:
        watch = self._watch
        if watch is None:
            raise RuntimeError(
                "the watch has not begun: write `async with x.watch() as events:` around `async for`"
            )
        watches = self._driver.core.watches
        event = watches.pop(watch)
        if watches.has_work:
            self._driver.wake()
        return event

    async def next(self) -> StreamEvent:
        self._events_in_row += 1
        if self._events_in_row > _BATCH_MAX:
            self._events_in_row = 0
            await self._driver.checkpoint()
        else:
            await self._driver.checkpoint_if_cancelled()
        while (event := self.pop()) is None:
            give_up_if_nonblocking()
            await self._park(is_in_call=PATIENCE.get() is False)
        return event

    async def _park(self, *, is_in_call: bool) -> None:
        if self._closed:
            raise ClientClosed("the client is closed")
        if self._sleeper.is_asleep:
            raise RuntimeError(
                "another task waits for this watch's events, which are for one task: call watch() for each"
            )
        self._is_in_call, self._interruption = is_in_call, None
        self.waiters = (
            IN_CALL if is_in_call and self._driver.expire_overdue_requests is not None else WAITERS.get()
        )
        try:
            await self._sleeper.sleep()
        finally:
            self.waiters, self._is_in_call = None, False
        if self._interruption is not None:
            raise self._interruption

    def interrupt(self, error: Exception) -> None:
        """Raises ``error`` in a call that waits for the watch. An ``async for`` loop over the watch keeps
        waiting."""
        if self._is_in_call:
            self._interruption = error
            self.wake()

    def wake(self) -> None:
        """Wakes the task that waits for events."""
        self._sleeper.wake()

    def close(self) -> None:
        """Ends the watch because the client was closed. A waiting task gets ``ClientClosed``."""
        self._closed = True
        self.wake()
