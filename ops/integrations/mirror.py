"""A local copy of a map, for a scheduler whose loop sleeps until the map changes."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Final

from quorate.primitives.errors import Compacted, Deleted, WatchOverflow
from quorate.primitives.handles.watch import Event
from quorate.router.blocking.handles_generated import Client, Map
from quorate.router.blocking.remote import Watch


class Mirror:
    """A local copy of a map's entries, for use by one thread at a time. The copy changes only in
    :meth:`update`.

    The first call of ``update`` starts a watch on the map. The client's thread calls ``wake`` whenever
    ``update`` should be called again. Memory use is bounded by the size of the map, even if ``update`` is
    never called again.
    """

    def __init__(self, client: Client, source: Map, wake: Callable[[], object]) -> None:
        self._client: Final = client
        self._source: Final = source
        self._wake: Final = wake
        self._inbox: _Inbox | None = None
        self.entries: Final[dict[Any, Event]] = {}
        """For each key in the map: its latest event, which has the value and the revision."""
        self.arrival_times: Final[dict[Any, float]] = {}
        """For each key: the wall-clock time at which its latest event arrived."""
        self.began_at = 0.0
        """The wall-clock time at which the watch was requested."""
        self.is_listed = False
        """Whether the current watch's initial listing of the map has been applied to ``entries``."""

    def update(self) -> set[Any]:
        """Applies the changes that have arrived, and returns their keys. Does not wait for the cluster. If
        the watch has failed and listing the map again can fix that, starts a new watch. Otherwise raises the
        watch's error, and the next call starts a new watch."""
        if self._inbox is None:
            self._inbox, self.began_at = _Inbox(self._client, self._source, self._wake), time.time()
        inbox = self._inbox
        try:
            events = inbox.take()
        except Compacted, Deleted, WatchOverflow, _Cleared:
            self.close()
            return self.update()
        except Exception:
            self.close()
            raise
        if events is None:
            return set()
        changed_keys = set(events)
        if not inbox.is_applied:
            changed_keys.update(self.entries)
            self.entries.clear()
            self.arrival_times.clear()
            inbox.is_applied = self.is_listed = True
        for key, arrival in events.items():
            if arrival is None:
                del self.entries[key], self.arrival_times[key]
            else:
                self.entries[key], self.arrival_times[key] = arrival
        return changed_keys

    def close(self) -> None:
        """Ends the watch. The next update lists the map again."""
        if self._inbox is not None:
            self._inbox.close()
        self._inbox, self.is_listed = None, False


class _Cleared(Exception):
    """Raised when a partition of the map was cleared. That is rare, so the mirror simply lists the map
    again."""


class _Inbox:
    """Collects the last event of each key from one watch."""

    def __init__(self, client: Client, source: Map, wake: Callable[[], object]) -> None:
        self._client: Final = client
        self._wake: Final = wake
        self._lock: Final = threading.Lock()
        self._events: dict[Any, tuple[Event, float] | None] = {}
        """The changes that :meth:`take` has not returned yet. Maps each key to (latest event, arrival time),
        or to None if the key was removed."""
        self._mirrored_keys: Final[set[Any]] = set()
        """The keys that the mirror has."""
        self._is_listed = self._is_closed = False
        self._watch: Watch | None = None
        self._call: Future[Any] = client.submit(source.watch, initial=True, progress=True)
        self._call.add_done_callback(self._on_call_done)
        self.is_applied = False

    def take(self) -> dict[Any, tuple[Event, float] | None] | None:
        """Returns the events that have arrived since the last call. Returns None until the watch has finished
        its initial listing of the map."""
        if self._call.done():
            if self._watch is not None:
                raise self._call.exception() or _Cleared
            self._watch = watch = self._call.result()
            self._call = self._client.submit(watch.each, self._receive)
            self._call.add_done_callback(self._on_call_done)
        with self._lock:
            if not self._is_listed:
                return None
            events, self._events = self._events, {}
            self._mirrored_keys.update(events)
            self._mirrored_keys.difference_update(key for key, event in events.items() if event is None)
        return events

    def _receive(self, event: Event) -> None:
        if event.kind == "cleared":
            raise _Cleared
        with self._lock:
            had_pending_events = self._is_listed and bool(self._events)
            was_listed = self._is_listed
            if event.kind == "progress":
                self._is_listed = True
            elif event.kind in ("listed", "put"):
                self._events[event.key] = event, time.time()
            elif event.key in self._mirrored_keys:
                self._events[event.key] = None
            else:
                self._events.pop(event.key, None)
            should_wake = (
                self._is_listed and not had_pending_events and (bool(self._events) or not was_listed)
            )
        if should_wake:
            self._wake()

    def _on_call_done(self, call: Future[Any]) -> None:
        if not self._is_closed:
            self._wake()

    def close(self) -> None:
        self._is_closed = True
        self._call.cancel()
        if self._watch is not None:
            self._watch.close()
