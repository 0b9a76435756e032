"""Waits for task results by watching only the map entries of the awaited tasks."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import Future
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, Final, Self

from quorate.ops.integrations.celery.results.following import follow, read_or_follow
from quorate.ops.integrations.celery.results.retries import is_transient, logger
from quorate.primitives.errors import BadPosition, Compacted, Deleted, WatchOverflow
from quorate.primitives.handles.moments import EACH_KEY
from quorate.router.blocking.calls import Call
from quorate.router.blocking.handles_generated import Client, Map

PAUSE_SECONDS: Final = 0.5
"""After a read or a watch has failed, no new read or watch starts for this many seconds."""

KeyValues = list[tuple[str, Any]]
"""A list of (key, value) pairs."""


class KeyWatcher:
    """Reports the values of keys until the caller marks each key as finished, with :meth:`mark_finished`.

    It reads all keys once. Then it watches up to ``window`` unfinished keys at a time. As those keys finish,
    it watches the next ones. It reads each batch of keys before it watches them, so an already finished task
    needs no watch. The read of the last unfinished key continues as a watch if the key is missing.

    Only the caller's thread changes this object. The client's thread puts callbacks (steps) into the inbox,
    and the caller's thread runs them."""

    def __init__(self, client: Client, entries: Map, keys: Iterable[str], window: int) -> None:
        self._client: Final = client
        self._entries: Final = entries
        self._window: Final = window
        self._inbox: Final[SimpleQueue[Callable[[], KeyValues]]] = SimpleQueue()
        self._unwatched: Final = deque(keys)
        self._unfinished: Final = set(self._unwatched)
        self._watches: Final[dict[str, Future[None]]] = {}
        self._reported: Final[dict[str, Any]] = {}
        self._pending_read: Future[Any] | None = None
        self._read_ahead = len(self._unwatched)
        """The number of extra keys that the next read fetches, beyond those that fit in the watch window. It
        grows while reads keep finding finished tasks. A caller that lags behind the workers thus catches up
        in few round trips."""
        self._paused_until = 0.0
        self.has_read = False
        """Whether the cluster has answered the first read."""

    @property
    def is_finished(self) -> bool:
        """Whether all keys are finished."""
        return not self._unfinished

    def mark_finished(self, key: str) -> None:
        """Stops following a key."""
        self._unfinished.discard(key)
        self._reported.pop(key, None)
        self._unwatch(key)

    def changes(self, seconds: float) -> Iterator[tuple[str, Any]]:
        """Waits at most ``seconds`` for a read result or a watch event. Yields (key, value) for each key that
        changed, if any. Raises a ``QuorateError`` if retrying would not help."""
        pause = self._paused_until - time.monotonic()
        if pause <= 0:
            self._read_next()
        try:
            step = self._inbox.get(timeout=min(seconds, pause) if pause > 0 else seconds)
        except Empty:
            return
        for key, value in step():
            # Skip duplicates: a watch starts with the value that the preceding read already found.
            if key in self._unfinished and self._reported.get(key) != value:
                self._reported[key] = value
                yield key, value

    def _read_next(self) -> None:
        """Starts to read the next batch of keys, if at most half of the allowed watches are in use."""
        if self._pending_read is None and self._unwatched and len(self._watches) <= self._window // 2:
            count = self._window - len(self._watches) + self._read_ahead
            keys: list[str] = []
            while self._unwatched and len(keys) < count:
                if (key := self._unwatched.popleft()) in self._unfinished:
                    keys.append(key)
            if len(self._unfinished) == len(keys) == 1:
                self._pending_read = self._start(read_or_follow, keys[0])
            else:
                self._pending_read = self._client.submit(self._entries.get_many, keys, read=EACH_KEY)
            self._when_done(self._pending_read, partial(self._on_read, keys))

    def _on_read(self, keys: list[str], read_future: Future[Any]) -> KeyValues:
        if self._check_failure(read_future):
            self._pending_read = None
            self._unwatched.extendleft(reversed(keys))
            return []
        self.has_read = True
        # Start the watches in a later step, after the caller has marked which of these keys are finished.
        self._inbox.put(partial(self._watch, keys))
        return list(read_future.result().items())

    def _watch(self, keys: list[str]) -> KeyValues:
        self._pending_read = None
        count = len(keys)
        keys = [key for key in keys if key in self._unfinished]
        self._read_ahead = 2 * (count - len(keys))
        room = self._window - len(self._watches)
        self._unwatched.extendleft(reversed(keys[room:]))
        for key in keys[:room]:
            self._watches[key] = self._start(follow, key)
            self._when_done(self._watches[key], partial(self._on_end, key))
        return []

    def _start(self, function: Callable[..., Awaitable[Any]], key: str) -> Future[Any]:
        """Runs a function of ``following.py`` in the client's thread."""
        arguments = self._entries._resolve(), key, self._post_values
        return self._entries._thread.submit(Call(function, arguments, outlasts_outages=True))

    def _post_values(self, values: dict[str, Any]) -> None:
        self._inbox.put(partial(self._on_values, values))

    def _on_values(self, values: dict[str, Any]) -> KeyValues:
        self.has_read = True
        return list(values.items())

    def _on_end(self, key: str, watch_future: Future[None]) -> KeyValues:
        if key in self._watches:
            self._check_failure(watch_future)
            self._unwatch(key)
            self._unwatched.appendleft(key)
        return []

    def _unwatch(self, key: str) -> None:
        if (watch_future := self._watches.pop(key, None)) is not None:
            watch_future.cancel()

    def _when_done(self, future: Future[Any], step: Callable[[Future[Any]], KeyValues]) -> None:
        future.add_done_callback(lambda done: self._inbox.put(partial(step, done)))

    def _check_failure(self, future: Future[Any]) -> bool:
        """Returns whether the call failed and must be retried, and if so starts a pause. Raises the call's
        error if a retry would not help."""
        error = future.exception()
        if error is None:
            return False
        if not is_transient(error) and not isinstance(
            error, BadPosition | Compacted | Deleted | WatchOverflow
        ):
            raise error
        if self._paused_until < time.monotonic():
            logger.warning("the result backend watches results again in %.1f s: %s", PAUSE_SECONDS, error)
            self._paused_until = time.monotonic() + PAUSE_SECONDS
        return True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Ends all watches, without waiting for the cluster."""
        if self._pending_read is not None:
            self._pending_read.cancel()
        for key in list(self._watches):
            self._unwatch(key)
