"""A map's entries in this process, kept true by a watch."""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from functools import partial
from types import TracebackType
from typing import Any, Final

import anyio

from quorate.primitives.errors import Compacted, Deleted, QuorateError, WatchOverflow
from quorate.primitives.handles.blocks import Background, BlockScope, block_scope
from quorate.primitives.handles.values import V
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import Watch
from quorate.primitives.process_local import ProcessLocal
from quorate.primitives.public import publish


class CachedMap(Mapping[Any, V]):
    """The entries of a map in this process, to be read like a dict, without waiting; see
    :meth:`Map.cached`."""

    __slots__ = ("_entries", "_error", "_events", "_partitions", "_process")

    def __init__(self) -> None:
        self._entries: dict[Any, Any] = {}
        self._partitions: dict[int, set[Any]] = {}
        """The keys of each partition, which may be cleared by itself."""
        self._events: Watch | None = None
        """The watch with the changes that are still to be applied. None while the entries are being
        listed."""
        self._error: Exception | None = None
        """Why no change will arrive any more."""
        self._process: Final[ProcessLocal[None]] = ProcessLocal()

    def _current(self) -> dict[Any, V]:
        """The entries, with all changes that have arrived."""
        if self._error is not None:  # Nothing cancels the block of a thread, or a reader outside the block.
            raise self._error.with_traceback(None)
        if self._process.is_inherited:
            raise RuntimeError(
                f"these entries follow the map only in process {self._process.creator}, from which this one"
                " was forked: call cached() here"
            )
        if self._events is not None:
            try:
                while (event := self._events.take()) is not None:
                    self._apply(event)
            except QuorateError:
                self._events = None  # The watch has ended. It tells the task that keeps the cache, too.
        return self._entries

    def _apply(self, event: Event) -> None:
        if event.kind in ("put", "listed"):
            self._entries[event.key] = event.value
            self._partitions.setdefault(event.partition, set()).add(event.key)
        elif event.kind == "cleared":
            for key in self._partitions.pop(event.partition, ()):
                del self._entries[key]
        elif event.kind in ("removed", "expired") and event.key in self._entries:
            del self._entries[event.key]
            self._partitions[event.partition].remove(event.key)

    async def _follow(self, watch: Callable[[], Watch], ready: anyio.Event) -> None:
        """Keeps the entries up to date. If a watch ends, begins another one."""
        while True:
            try:
                async with watch() as events:
                    listed = CachedMap()
                    while events.is_listing:
                        listed._apply(await anext(events))
                    self._entries, self._partitions = listed._entries, listed._partitions
                    self._events = events
                    events._follow_name()  # Answers would not wait for a new watch and its listing.
                    ready.set()
                    async for event in events:
                        self._apply(event)
            except Deleted:
                self._entries, self._partitions = {}, {}
            except (Compacted, WatchOverflow):
                pass  # The entries stay as they are until the next listing is complete.
            finally:
                self._events = None

    def __getitem__(self, key: Any) -> V:
        return self._current()[key]

    def __contains__(self, key: object) -> bool:
        return key in self._current()

    def __len__(self) -> int:
        return len(self._current())

    def __iter__(self) -> Iterator[Any]:
        """Iterates over the present keys. The entries may change meanwhile."""
        return iter(list(self._current()))

    def copy(self) -> dict[Any, V]:
        """Returns the current entries as a dict. ``dict(entries)`` raises KeyError if one is removed
        meanwhile."""
        return self._current().copy()

    def items(self) -> ItemsView[Any, V]:
        """The current keys and values. Later changes do not show in them."""
        return self.copy().items()

    def values(self) -> ValuesView[V]:
        """The current values. Later changes do not show in them."""
        return self.copy().values()

    def __repr__(self) -> str:
        return f"<cached map of {len(self._entries)} entries>"


class Caching:
    """Keeps a :class:`CachedMap` for a block. ``watch`` begins a watch with an initial listing that ends with
    a ``progress`` event."""

    def __init__(self, watch: Callable[[], Watch]) -> None:
        self._watch: Final = watch
        self._scope: BlockScope
        self._following: Background
        self._error: Exception | None = None

    async def __aenter__(self) -> CachedMap:
        """Waits until all entries are there."""
        cached, listed = CachedMap(), anyio.Event()
        self._scope = block_scope()
        self._scope.__enter__()
        self._following = Background(partial(self._run, cached, listed))
        try:
            self._following.start()
            await listed.wait()
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise
        return cached

    async def _run(self, cached: CachedMap, listed: anyio.Event) -> None:
        try:
            await cached._follow(self._watch, listed)
        except Exception as error:
            self._error = cached._error = error  # For the block, which ends now.
            self._scope.cancel()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        """Ends the cache. Raises the reason if it has ended before, unless the block raised another error."""
        try:
            is_over = bool(self._scope.__exit__(kind, error, trace))
        finally:
            await self._following.stop()
        if self._error is not None and (error is None or is_over):
            raise self._error
        return is_over


publish(CachedMap)
