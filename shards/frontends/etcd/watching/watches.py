"""Implements etcd's Watch service, which multiplexes many watches on one stream."""

from __future__ import annotations

from typing import Final

import trio

from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.etcd.space import KeySpace, State
from quorate.shards.frontends.etcd.watching.backlog import Backlog
from quorate.shards.frontends.etcd.watching.changes import PREVIOUS, PUTS, REMOVALS, Batch
from quorate.shards.frontends.etcd.watching.cursors import Subscriber
from quorate.shards.frontends.etcd.watching.feed import Feed
from quorate.shards.frontends.etcd.watching.spans import end_of
from quorate.shards.frontends.etcd.wire.messages import Message, decode
from quorate.shards.frontends.etcd.wire.refusals import TOO_MANY_REQUESTS
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.methods import Exchange

WATCHES_MAX: Final = 100_000
"""The maximum number of watches on one stream."""
REQUESTS_MAX: Final = 1000
REQUESTS_BYTES_MAX: Final = 256 << 10
"""The limits on the number and size of requests that a stream reads ahead. Requests that arrive together
share one read of the current revision."""
PROGRESS_WAIT_S: Final = 1.0
"""The seconds that a progress request waits for the feed to reach the current revision."""
_REQUEST_STEPS: Final = 5
_NO_WATCH: Final = -1
"""The watch id for a response that belongs to no single watch, such as a refusal or a progress report for the
whole stream."""
_NO_PUT: Final = 0
_NO_DELETE: Final = 1
_DUPLICATE: Final = "mvcc: duplicate watch ID provided on the WatchStream"
_EMPTY: Final = "mvcc: watcher range is empty"


class _Watch(Subscriber):
    """One watch of an etcd client."""

    __slots__ = ("_allows_fragments", "_oldest", "_stream", "_wanted", "had_events", "key_bytes", "number")

    def __init__(self, stream: _Stream, watch_id: int, request: Message, start: int, oldest: int) -> None:
        """``start`` is the first revision to send. ``oldest`` is the revision to which the history was
        compacted. As in etcd, the events of the revision ``oldest`` carry no previous entries."""
        key = request.key or b"\x00"
        super().__init__(key, end_of(key, request.range_end), start, wants_previous=request.prev_kv)
        self._stream: Final = stream
        self.number: Final = watch_id
        self.key_bytes: Final = len(key) + len(request.range_end)
        filters = request.filters
        self._wanted: Final = PUTS * (_NO_PUT not in filters) + REMOVALS * (_NO_DELETE not in filters)
        self._oldest: Final = oldest
        self._allows_fragments: Final[bool] = request.fragment
        self.had_events = False
        """Whether the watch has had events since the last periodic progress notification."""

    def take(self, batch: Batch) -> bool:
        """Sends or queues the events of ``batch`` that the watch wants. Returns False if the stream is closed
        or its backlog is full."""
        stream, wanted = self._stream, self._wanted
        if stream.is_closed:
            return False
        if self.wants_previous and batch.revision > self._oldest:
            wanted += PREVIOUS
        if not stream.backlog.offer(batch, self.number, wanted, is_divided=self._allows_fragments):
            stream.defer(self)
            return False
        first = batch.changes[0]
        self.had_events |= len(batch.changes) > 1 or wanted & (REMOVALS if first.is_removed else PUTS) != 0
        return True

    def on_compacted(self, oldest: int) -> None:
        """Ends the watch as compacted."""
        stream = self._stream
        if not stream.is_closed:
            stream.remove(self)
            stream.backlog.send_without_events(
                0, watch_id=self.number, canceled=True, compact_revision=oldest
            )


class _Stream:
    """The watches that one client has on one stream."""

    def __init__(
        self, exchange: Exchange, space: KeySpace, feed: Feed, nursery: trio.Nursery, progress_s: float
    ) -> None:
        self._exchange: Final = exchange
        self._space: Final = space
        self._feed: Final = feed
        self._nursery: Final = nursery
        self._progress_s: Final = progress_s
        self.backlog: Final = Backlog(exchange, feed, nursery)
        self.is_closed = False
        self._watches: Final[dict[int, _Watch]] = {}
        self._deferred: dict[_Watch, None] = {}
        """Watches that wait for room in the backlog."""
        self._progress_watches: Final[dict[_Watch, None]] = {}
        """Watches that have asked for progress notices."""
        self._is_notifying = self._is_answering = self._is_resuming = False
        self._next_id = 0
        self._max_created_revision = 0
        """The highest revision at which a watch was created."""
        self._requests: list[Message] = []
        self._requests_bytes = 0
        self._receiving: Final = trio.lowlevel.ParkingLot()

    async def run(self) -> None:
        """Receives the client's requests. Keeps running after the client has half-closed the stream, so that
        its watches continue."""
        while (data := await self._exchange.receive()) is not None:
            self._requests.append(decode("WatchRequest", data))
            self._requests_bytes += len(data)
            if not self._is_answering:
                self._is_answering = True
                self._nursery.start_soon(self._answer_requests)
            if len(self._requests) >= REQUESTS_MAX or self._requests_bytes >= REQUESTS_BYTES_MAX:
                await self._receiving.park()
            await self._feed.slices.spend()
        await trio.sleep_forever()

    def remove(self, watch: _Watch) -> None:
        """Ends a watch."""
        del self._watches[watch.number]
        self._deferred.pop(watch, None)
        self._progress_watches.pop(watch, None)
        self._feed.unsubscribe(watch)
        self._feed.usage.remove_watch(watch.key_bytes)

    async def close(self) -> None:
        """Ends all watches. Call it only after the nursery has exited."""
        self.backlog.close()
        with trio.CancelScope(shield=True):
            for watch in list(self._watches.values()):
                await self._feed.slices.spend()
                self.remove(watch)

    # --- Requests -------------------------------------------------------------------------------------

    async def _answer_requests(self) -> None:
        """Answers the queued requests, in order."""
        while self._requests:
            requests, self._requests, self._requests_bytes = self._requests, [], 0
            self._receiving.unpark()
            state: State | Failure | None = None
            for request in requests:
                await self.backlog.wait_for_room()
                await self._feed.slices.spend(_REQUEST_STEPS)
                if request.HasField("create_request"):
                    state = state or await self._read_state()
                    self._create(request.create_request, state)
                elif request.HasField("cancel_request"):
                    self._cancel(request.cancel_request.watch_id)
                elif request.HasField("progress_request") and self._watches:
                    state = state or await self._read_state()
                    await self._report_progress(state.revision if isinstance(state, State) else 0)
        self._is_answering = False

    async def _read_state(self) -> State | Failure:
        """Returns the key space's current state, or the Failure that says why the caller may not read it."""
        try:
            return await self._feed.state(self._space)
        except Failure as failure:
            return failure

    def _create(self, request: Message, state: State | Failure) -> None:
        """Creates a watch. If the request has no start revision, the watch starts after all changes that were
        committed when the request arrived."""
        if isinstance(state, Failure):
            self._refuse(0, state.text)
            return
        feed = self._feed
        feed.begin(state.revision)
        revision = max(state.revision, feed.latest)
        refusal_text = self._refusal_reason(request)
        if refusal_text:
            self._refuse(revision, refusal_text)
            return
        watch_id = request.watch_id
        if not watch_id:
            watch_id = self._next_id
            while watch_id in self._watches:
                watch_id += 1
        watch = _Watch(self, watch_id, request, request.start_revision or revision + 1, state.oldest)
        try:
            feed.usage.add_watch(watch.key_bytes, is_resumed=request.start_revision != 0)
        except Failure as failure:
            self._refuse(revision, failure.text)
            return
        if not request.watch_id:
            self._next_id = watch_id + 1
        self._watches[watch_id] = watch
        self._max_created_revision = max(self._max_created_revision, revision)
        self.backlog.send_without_events(revision, watch_id=watch_id, created=True)
        if watch.following < state.oldest:
            watch.on_compacted(state.oldest)
            return
        feed.subscribe(watch)
        if request.progress_notify:
            self._progress_watches[watch] = None
            if not self._is_notifying:
                self._is_notifying = True
                self._nursery.start_soon(self._notify_regularly)

    def _refusal_reason(self, request: Message) -> str:
        """Returns why the requested watch cannot be created on this stream, or an empty string if it can."""
        if request.start_revision < 0:
            return Refusal.COMPACTED
        if request.range_end not in (b"", b"\x00") and request.range_end <= (request.key or b"\x00"):
            return _EMPTY
        if request.watch_id and request.watch_id in self._watches:
            return _DUPLICATE
        return TOO_MANY_REQUESTS if len(self._watches) >= WATCHES_MAX else ""

    def _refuse(self, revision: int, reason: str) -> None:
        self.backlog.send_without_events(
            revision, watch_id=_NO_WATCH, created=True, canceled=True, cancel_reason=reason
        )

    def _cancel(self, watch_id: int) -> None:
        watch = self._watches.get(watch_id)
        if watch is not None:
            self.remove(watch)
            self.backlog.send_without_events(
                max(self._max_created_revision, self._feed.latest), watch_id=watch_id, canceled=True
            )

    # --- Progress -------------------------------------------------------------------------------------

    async def _report_progress(self, current_revision: int) -> None:
        """Answers a progress request. The answer is the revision up to which all watches of the stream have
        received their events. Clients rely on that revision, so nothing is sent while any watch is behind.
        The client then asks again."""
        feed = self._feed
        await feed.slices.spend(len(self._watches) // 10)
        with trio.move_on_after(PROGRESS_WAIT_S):
            await feed.wait_for_revision(max(current_revision, feed.latest))
        if feed.revision >= self._max_created_revision and all(map(feed.is_current, self._watches.values())):
            self.backlog.send_without_events(feed.revision, watch_id=_NO_WATCH)

    async def _notify_regularly(self) -> None:
        """Periodically sends the current revision to each watch that asked for progress notifications and has
        had no events since the last period."""
        feed = self._feed
        while True:
            await trio.sleep(self._progress_s)
            for watch in list(self._progress_watches):
                await self.backlog.wait_for_room()
                await feed.slices.spend()
                if not watch.had_events and feed.is_current(watch):
                    self.backlog.send_without_events(feed.revision, watch_id=watch.number)
                watch.had_events = False

    # --- Slow clients ---------------------------------------------------------------------------------

    def defer(self, watch: _Watch) -> None:
        """Pauses a watch until the client has read the responses that are now in the backlog."""
        self._deferred[watch] = None
        if not self._is_resuming:
            self._is_resuming = True
            self.backlog.enqueue(self._resume)

    async def _resume(self) -> None:
        self._is_resuming = False
        for watch in list(self._deferred):
            await self._feed.slices.spend()
            if watch in self._deferred:
                del self._deferred[watch]
                self._feed.subscribe(watch)


async def serve_watches(exchange: Exchange, space: KeySpace, feed: Feed, progress_s: float) -> None:
    """Serves a stream of watches until it is cancelled. ``space`` has the caller's rights. ``progress_s`` is
    the interval of progress notices."""
    stream: _Stream | None = None
    try:
        async with trio.open_nursery() as nursery:
            stream = _Stream(exchange, space, feed, nursery, progress_s)
            try:
                with feed.source.require_contact():
                    await stream.run()
            finally:
                stream.is_closed = True
    finally:
        if stream is not None:
            await stream.close()
