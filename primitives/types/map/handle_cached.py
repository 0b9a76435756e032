"""An in-process cache of a map's entries or a group's members, kept up to date by a watch.

Only the client's thread takes events and changes the entries. It applies all changes of a write in one dict
update, so other threads never see half of a write. In that update, a removed key gets a tombstone value.
Readers take no lock, because a signal handler that interrupted a reader would then be unable to use the
client.
"""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from contextlib import suppress
from typing import Any, Final

import anyio

from quorate.primitives.errors import Deleted, PermissionDenied, QuorateError
from quorate.primitives.handles.handle import Handle
from quorate.primitives.handles.keeping import MaintainedBlock
from quorate.primitives.handles.values import V
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import BUFFER_BYTES_MAX, Watch
from quorate.primitives.process_local import ProcessLocal
from quorate.primitives.public import publish
from quorate.primitives.wire.unreadable import Unreadable

_TOMBSTONE: Final = object()
"""The tombstone of a removed key."""


class CachedMap(Mapping[Any, V]):
    """The entries of a map, or the members of a group, in this process. Any thread can read it like a dict,
    without waiting; see :meth:`Map.cached` and :meth:`Group.cached`."""

    __slots__ = (
        "_entries",
        "_error",
        "_events",
        "_get_denial",
        "_name",
        "_partitions",
        "_process",
        "_size",
        "_watch",
    )

    def __init__(self) -> None:
        self._name: str
        self._get_denial: Callable[[], str]
        self._watch: Callable[..., Watch]
        self._entries: dict[Any, Any] = {}
        self._size = 0
        """The number of entries, without tombstones."""
        self._partitions: dict[int, set[Any]] = {}
        """The cached keys of each partition. They are tracked because a partition can be cleared on its
        own."""
        self._events: Watch | None = None
        """The watch with the changes that are still to be applied. None while the entries are being
        listed."""
        self._error: Exception | None = None
        """The error that ended the cache's updates for good, or None while it is still updated."""
        self._process: Final[ProcessLocal[None]] = ProcessLocal()

    def _refresh_entries(self) -> dict[Any, V]:
        """Applies the changes that have arrived, and returns the entries. Other threads may see tombstones in
        them."""
        # Raise the error here too. Cancelling the ``async with`` block does not reach other threads, or
        # readers outside the block.
        if self._error is not None:
            raise self._error.with_traceback(None)
        if denial := self._get_denial():
            raise PermissionDenied(denial)
        if self._process.is_inherited:
            raise RuntimeError(
                f"these entries follow the map only in process {self._process.creator_pid},"
                " from which this one was forked: call cached() here"
            )
        if (events := self._events) is not None:
            try:
                if (event := events.take()) is not None:
                    self._catch_up(events, event)
            except QuorateError:
                # The watch has ended. The task that maintains the cache gets the same error.
                self._events = None
        return self._entries

    def _catch_up(self, events: Watch, event: Event | None) -> None:
        """Applies ``event`` and all events that have arrived after it, in one atomic update."""
        changes: dict[Any, Any] = {}
        # The error can be suppressed here: the watch raises it again when the cache's task asks for the next
        # event.
        with suppress(QuorateError):
            while event is not None:
                self._collect_change(event, changes)
                event = events.take()
        self._apply_changes(changes)

    def _collect_change(self, event: Event, changes: dict[Any, Any]) -> None:
        keys = self._partitions.setdefault(event.partition, set())
        if event.kind in ("put", "listed", "joined", "updated", "lost"):
            changes[event.key] = event.value
            keys.add(event.key)
        elif event.kind in ("removed", "expired", "left"):
            changes[event.key] = _TOMBSTONE
            keys.discard(event.key)
        elif event.kind == "cleared":
            changes.update(dict.fromkeys(keys, _TOMBSTONE))
            keys.clear()

    def _apply_changes(self, changes: dict[Any, Any]) -> None:
        removed_keys = [key for key, value in changes.items() if value is _TOMBSTONE]
        self._size += sum(key not in self._entries for key in changes) - len(removed_keys)
        self._entries |= changes
        for key in removed_keys:
            del self._entries[key]

    async def _maintain(self, ready: anyio.Event) -> None:
        """Opens a watch, loads its initial listing, and applies its events until it ends. The old entries
        stay visible until the listing is complete."""
        try:
            # Use the largest buffer. Events are taken as they arrive, so a small one saves no memory, and it
            # would overflow in a burst.
            async with self._watch(initial=True, progress=True, buffer_bytes=BUFFER_BYTES_MAX) as events:
                events._keep_writes_whole()
                await self._load_listing(events)
                self._events = events
                # Keep using this watch if the map is deleted. With a new watch, the client's calls would
                # return before the new listing is loaded.
                events._follow_name()
                ready.set()
                async for event in events:
                    self._catch_up(events, event)
        except Deleted:
            self._apply_changes(dict.fromkeys(self._entries, _TOMBSTONE))
            raise
        finally:
            self._events = None

    async def _load_listing(self, events: Watch) -> None:
        changes = dict.fromkeys(self._entries, _TOMBSTONE)
        self._partitions = {}
        while events.is_listing:
            self._collect_change(await anext(events), changes)
        while (event := events.take()) is not None:
            self._collect_change(event, changes)
        self._apply_changes(changes)

    def _on_end(self, error: Exception | None) -> None:
        self._error = error

    def __getitem__(self, key: Any) -> V:
        """Returns the value of ``key``. Like ``get``, raises Unreadable if the stored bytes are not a valid
        value."""
        value = self._refresh_entries()[key]
        if value is _TOMBSTONE:
            raise KeyError(key)
        if isinstance(value, Unreadable):
            what = f"the value of {key!r} in the map {self._name!r}"
            raise value.named(what, "put another value, or remove the entry")
        return value

    def __contains__(self, key: object) -> bool:
        return self._refresh_entries().get(key, _TOMBSTONE) is not _TOMBSTONE

    def __len__(self) -> int:
        self._refresh_entries()
        return self._size

    def __iter__(self) -> Iterator[Any]:
        """Iterates over a snapshot of the current keys. The entries may change meanwhile."""
        return iter(self.copy())

    def copy(self) -> dict[Any, V]:
        """Returns an atomic snapshot of the current entries as a dict. The snapshot never shows only part of
        an atomic write. As in a listing, an ``Unreadable`` stands in place of an invalid value. By contrast,
        ``dict(entries)`` is not atomic, and raises KeyError if an entry is removed meanwhile."""
        return {
            key: value for key, value in self._refresh_entries().copy().items() if value is not _TOMBSTONE
        }

    def items(self) -> ItemsView[Any, V]:
        """Returns a snapshot of the current keys and values. Later changes do not show in it."""
        return self.copy().items()

    def values(self) -> ValuesView[V]:
        """Returns a snapshot of the current values. Later changes do not show in it."""
        return self.copy().values()

    def __repr__(self) -> str:
        return f"<cached map of {self._size} entries>"


class CacheContext(MaintainedBlock[CachedMap[Any]]):
    """An async context manager that keeps a :class:`CachedMap` up to date during a block. ``watch`` is the
    ``watch`` method of the primitive's handle."""

    def __init__(self, handle: Handle, watch: Callable[..., Watch]) -> None:
        def make_cache() -> CachedMap[Any]:
            cached: CachedMap[Any] = CachedMap()
            cached._name, cached._get_denial, cached._watch = handle.name, handle._port._get_denial, watch
            return cached

        super().__init__(make_cache)


publish(CachedMap)
