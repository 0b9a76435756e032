"""The sync thread: it makes written rounds durable.

A sync takes hundreds of microseconds. Running it on a separate thread lets the event loop keep working, and
costs the loop only about ten microseconds. All rounds that are written during a sync share the next sync.

Python runs one thread at a time, and compiled code holds the GIL until its next system call. If the loop
continued to apply entries for half a millisecond, the sync would begin that much later. So the loop can wait
until the sync thread has entered its system call, see :meth:`SyncRequests.begin`.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from typing import Any, Final, Protocol

BEGIN_TIMEOUT_S: Final = 0.002
"""The longest time that the event loop waits for a sync to begin. The limit is needed because, on a busy
host, the sync thread may not get a CPU."""


class SyncableStore(Protocol):
    """The part of a store that the sync thread needs."""

    def sync(self) -> None:
        """Makes everything written before the call durable. Blocks. Raises an error if it cannot."""


class EventLoop(Protocol):
    """The part of an event loop that lets other threads schedule calls on it; see
    :class:`quorate.router.links.network.Poller`."""

    def run_sync_soon(self, call: Callable[..., object], *args: Any) -> None:
        """Runs ``call`` on the loop's thread. May be called from any thread."""


class SyncRequests:
    """Hands requests for syncs from the event loop to the thread that syncs, and reports their completion
    back to the loop.

    ``on_done`` is called on the loop's thread with the highest round of each successful sync.
    """

    __slots__ = ("_begun", "_last_requested", "_loop", "_on_done", "_queue", "_should_wait")

    def __init__(self, loop: EventLoop, on_done: Callable[[int], object]) -> None:
        self._loop: Final = loop
        self._on_done: Final = on_done
        self._begun: Final = threading.Lock()
        """Released by the sync thread when a sync begins."""
        self._last_requested: int | None = None
        """The last round that was requested and is not known to be durable."""
        self._should_wait = False
        """Whether :meth:`begin` should wait for the latest sync request. It is True if no other sync was
        running when that request was made, and :meth:`begin` has not waited for the request yet."""
        self._queue: Final[queue.SimpleQueue[int | None]] = queue.SimpleQueue()

    # --- On the loop's thread -----------------------------------------------------------------------

    def request(self, round_number: int) -> None:
        """Requests a sync of everything written so far, up to ``round_number``. The ``on_done`` callback
        reports its completion, unless a sync has failed or :meth:`close` was called."""
        if self._last_requested is None:
            self._should_wait = True
            self._begun.acquire(blocking=False)
        self._last_requested = round_number
        self._queue.put(round_number)

    def begin(self) -> None:
        """Waits until the requested sync begins. That takes about 50 µs, and at most ``BEGIN_TIMEOUT_S``.
        Returns at once if another sync was running when the request was made.

        Waiting releases the GIL. Otherwise the event loop's further work would delay the start of the sync
        thread.
        """
        if self._should_wait:
            self._should_wait = False
            self._begun.acquire(timeout=BEGIN_TIMEOUT_S)

    def close(self) -> None:
        """Tells the sync thread to stop after the syncs that were already requested."""
        self._queue.put(None)

    def _finish(self, round_number: int) -> object:
        if self._last_requested == round_number:
            self._last_requested = None
        return self._on_done(round_number)

    # --- On the thread that syncs -------------------------------------------------------------------

    @property
    def requested(self) -> int | None:
        """The last round for which a sync was requested; None if that round is known to be durable."""
        return self._last_requested

    def take(self, timeout_s: float | None = None) -> int | None:
        """Waits for requests, and returns the highest requested round. Returns None after the timeout, or
        after :meth:`close`."""
        try:
            highest_round = self._queue.get(timeout=timeout_s)
        except queue.Empty:
            return None
        while highest_round is not None and not self._queue.empty():
            next_request = self._queue.get()
            if next_request is None:
                # Put the stop signal back, so that it is seen after the earlier requests are synced.
                self._queue.put(None)
                break
            highest_round = max(highest_round, next_request)
        if self._begun.locked():
            self._begun.release()
        return highest_round

    def report_synced(self, round_number: int) -> None:
        """Reports that a round which :meth:`take` returned is durable."""
        self._loop.run_sync_soon(self._finish, round_number)


class SyncThread(SyncRequests):
    """The thread that syncs a node's store to its disk on request; see
    :class:`quorate.shards.replica.interfaces.store.Syncer`.

    If a sync fails, ``on_failure`` is called once on the loop's thread with the error, and the thread makes
    no further syncs. A retry could report success although the data is lost, since the system may have
    dropped the pages that it could not write.
    """

    __slots__ = ("_on_failure", "_store", "_thread")

    def __init__(
        self,
        store: SyncableStore,
        loop: EventLoop,
        on_done: Callable[[int], object],
        on_failure: Callable[[Exception], object],
    ) -> None:
        super().__init__(loop, on_done)
        self._store: Final = store
        self._on_failure: Final = on_failure
        self._thread: Final = threading.Thread(target=self._run, name="log syncer", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Finishes the requested syncs and ends the thread. Blocks."""
        super().close()
        self._thread.join()

    def _run(self) -> None:
        while (round_number := self.take()) is not None:
            try:
                self._store.sync()
            except Exception as error:
                self._loop.run_sync_soon(self._on_failure, error)
                return
            self.report_synced(round_number)
