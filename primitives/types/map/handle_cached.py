"""A map's entries or a group's members in this process, kept true by a watch.

Only the client's thread takes events and changes the entries. It applies whole writes with one update of the
dict, in which removals are tombstones, so other threads never see half of a write. Readers take no lock: a
signal handler that interrupted one could not use the client.
"""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from contextlib import suppress
from typing import Any, Final

import anyio

from quorate.primitives.errors import Deleted, PermissionDenied, QuorateError
from quorate.primitives.handles.handle import Handle
from quorate.primitives.handles.keeping import Keeping
from quorate.primitives.handles.values import V
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import BUFFER_BYTES_MAX, Watch
from quorate.primitives.process_local import ProcessLocal
from quorate.primitives.public import publish
from quorate.primitives.wire.unreadable import Unreadable

_GONE: Final = object()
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
        """The keys of each partition, which may be cleared by itself."""
        self._events: Watch | None = None
        """The watch with the changes that are still to be applied. None while the entries are being
        listed."""
        self._error: Exception | None = None
        """Why no change will arrive any more."""
        self._process: Final[ProcessLocal[None]] = ProcessLocal()

    def _current(self) -> dict[Any, V]:
        """The entries, with all changes that have arrived. Other threads may find tombstones in them."""
        if self._error is not None:  # Nothing cancels the block of a thread, or a reader outside the block.
            raise self._error.with_traceback(None)
        if denial := self._get_denial():
            raise PermissionDenied(denial)
        if self._process.is_inherited:
            raise RuntimeError(
                f"these entries follow the map only in process {self._process.creator}, from which this one"
                " was forked: call cached() here"
            )
        if (events := self._events) is not None:
            try:
                if (event := events.take()) is not None:
                    self._catch_up(events, event)
            except QuorateError:
                self._events = None  # The watch has ended. It tells the task that keeps the cache, too.
        return self._entries

    def _catch_up(self, events: Watch, event: Event | None) -> None:
        """Applies ``event`` and all that have arrived after it, in one step."""
        changes: dict[Any, Any] = {}
        with suppress(QuorateError):  # The watch raises it again when the task asks for the next event.
            while event is not None:
                self._note(event, changes)
                event = events.take()
        self._publish(changes)

    def _note(self, event: Event, changes: dict[Any, Any]) -> None:
        keys = self._partitions.setdefault(event.partition, set())
        if event.kind in ("put", "listed", "joined", "updated", "lost"):
            changes[event.key] = event.value
            keys.add(event.key)
        elif event.kind in ("removed", "expired", "left"):
            changes[event.key] = _GONE
            keys.discard(event.key)
        elif event.kind == "cleared":
            changes.update(dict.fromkeys(keys, _GONE))
            keys.clear()

    def _publish(self, changes: dict[Any, Any]) -> None:
        gone = [key for key, value in changes.items() if value is _GONE]
        self._size += sum(key not in self._entries for key in changes) - len(gone)
        self._entries |= changes
        for key in gone:
            del self._entries[key]

    async def _keep(self, ready: anyio.Event) -> None:
        """Follows one watch. The entries stay as they are until its listing is complete."""
        try:
            # Events are taken as they arrive, so a small buffer saves no memory. It overflows in a burst.
            async with self._watch(initial=True, progress=True, buffer_bytes=BUFFER_BYTES_MAX) as events:
                events._keep_writes_whole()
                await self._list(events)
                self._events = events
                events._follow_name()  # Answers would not wait for a new watch and its listing.
                ready.set()
                async for event in events:
                    self._catch_up(events, event)
        except Deleted:
            self._publish(dict.fromkeys(self._entries, _GONE))
            raise
        finally:
            self._events = None

    async def _list(self, events: Watch) -> None:
        changes = dict.fromkeys(self._entries, _GONE)
        self._partitions = {}
        while events.is_listing:
            self._note(await anext(events), changes)
        while (event := events.take()) is not None:
            self._note(event, changes)
        self._publish(changes)

    def _end(self, error: Exception | None) -> None:
        self._error = error

    def __getitem__(self, key: Any) -> V:
        """Returns the value of ``key``. Like ``get``, it raises Unreadable if that is not a valid value."""
        value = self._current()[key]
        if value is _GONE:
            raise KeyError(key)
        if isinstance(value, Unreadable):
            what = f"the value of {key!r} in the map {self._name!r}"
            raise value.named(what, "put another value, or remove the entry")
        return value

    def __contains__(self, key: object) -> bool:
        return self._current().get(key, _GONE) is not _GONE

    def __len__(self) -> int:
        self._current()
        return self._size

    def __iter__(self) -> Iterator[Any]:
        """Iterates over the present keys. The entries may change meanwhile."""
        return iter(self.copy())

    def copy(self) -> dict[Any, V]:
        """Returns the current entries as a dict, with all of an atomic write or none of it. Like a listing,
        it has an ``Unreadable`` in place of an invalid value. ``dict(entries)`` is not atomic, and raises
        KeyError if an entry is removed meanwhile."""
        return {key: value for key, value in self._current().copy().items() if value is not _GONE}

    def items(self) -> ItemsView[Any, V]:
        """The current keys and values. Later changes do not show in them."""
        return self.copy().items()

    def values(self) -> ValuesView[V]:
        """The current values. Later changes do not show in them."""
        return self.copy().values()

    def __repr__(self) -> str:
        return f"<cached map of {self._size} entries>"


class Caching(Keeping[CachedMap[Any]]):
    """Keeps a :class:`CachedMap` for a block. ``watch`` is that method of the primitive's handle."""

    def __init__(self, handle: Handle, watch: Callable[..., Watch]) -> None:
        def make() -> CachedMap[Any]:
            cached: CachedMap[Any] = CachedMap()
            cached._name, cached._get_denial, cached._watch = handle.name, handle._port._get_denial, watch
            return cached

        super().__init__(make)


publish(CachedMap)
