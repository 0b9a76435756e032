"""etcd's service Watch: many watches on one stream."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import trio

from quorate.primitives.errors import QuorateError
from quorate.primitives.etcd_steps import Refusal
from quorate.shards.etcd.calls import Failure
from quorate.shards.etcd.changes import Revision, Wanted, encode_events
from quorate.shards.etcd.feed import RETRY_S, Feed, Follower
from quorate.shards.etcd.messages import Message, decode, encode
from quorate.shards.etcd.methods import Exchange
from quorate.shards.etcd.space import KeySpace

UNREAD_BYTES_MAX: Final = 1 << 20
"""While a client has left so much unread, its watches wait. They go on from the history."""
PROGRESS_S: Final = 600.0
"""How often a watch that asked for it is told the revision, unless it got events."""
FRAGMENT_BYTES: Final = 1_500_000
"""Longer answers are divided for watches that allow it."""
_NO_WATCH: Final = -1
"""The id in answers that concern no watch, or all."""
_NO_PUT: Final = 0
_NO_DELETE: Final = 1
_DUPLICATE: Final = "mvcc: duplicate watch ID provided on the WatchStream"
_EMPTY: Final = "mvcc: watcher range is empty"


class WatchStream:
    """The watches that one client has on one stream."""

    def __init__(self, exchange: Exchange, space: KeySpace, feed: Feed, nursery: trio.Nursery) -> None:
        self.exchange: Final = exchange
        self.space: Final = space
        self.feed: Final = feed
        self.nursery: Final = nursery
        self._watches: Final[dict[int, _Watch]] = {}
        self._next = 0
        self._seen = 0
        """The highest revision that the client has been told on this stream."""

    @property
    def watches(self) -> int:
        """How many there are."""
        return len(self._watches)

    async def run(self) -> None:
        """Serves the client's requests. Its watches go on when it has sent all."""
        self.nursery.start_soon(self._tell_progress)
        while (data := await self.exchange.receive()) is not None:
            request = decode("WatchRequest", data)
            if request.HasField("create_request"):
                await self._create(request.create_request)
            elif request.HasField("cancel_request"):
                self._cancel(request.cancel_request.watch_id)
            elif request.HasField("progress_request"):
                self._progress()
        await trio.sleep_forever()

    def has(self, watch: _Watch) -> bool:
        """Whether the watch has not ended."""
        return self._watches.get(watch.number) is watch

    def close(self) -> None:
        """Ends all watches."""
        for watch in self._watches.values():
            self.feed.leave(watch)

    # --- Requests -------------------------------------------------------------------------------------

    async def _create(self, request: Message) -> None:
        """Begins a watch. Everything that is committed by now comes before it."""
        try:
            state = await self.space.state()
        except Failure as failure:  # Perhaps the caller may not read.
            self.send(0, watch_id=_NO_WATCH, created=True, canceled=True, cancel_reason=failure.text)
            return
        number = request.watch_id
        if number and number in self._watches:
            self.send(
                state.revision, watch_id=_NO_WATCH, created=True, canceled=True, cancel_reason=_DUPLICATE
            )
            return
        if not number:
            while self._next in self._watches:
                self._next += 1
            number, self._next = self._next, self._next + 1
        key, end = request.key or b"\x00", request.range_end
        if end not in (b"", b"\x00") and end <= key:
            self.send(state.revision, watch_id=_NO_WATCH, created=True, canceled=True, cancel_reason=_EMPTY)
            return
        start = request.start_revision or state.revision + 1
        watch = self._watches[number] = _Watch(self, number, request, start, state.oldest)
        self.send(state.revision, watch_id=number, created=True)
        if start < state.oldest:
            self.ended(watch, state.oldest)
        else:
            self.nursery.start_soon(watch.follow)

    def _cancel(self, number: int) -> None:
        watch = self._watches.pop(number, None)
        if watch is not None:
            self.feed.leave(watch)
            self.send(self.feed.revision, watch_id=number, canceled=True)

    def _progress(self) -> None:
        """Tells up to which revision all watches of the stream have everything. Clients trust that, and ask
        again while some watch is behind."""
        if self.feed.revision >= self._seen and all(watch.is_live for watch in self._watches.values()):
            self.send(self.feed.revision, watch_id=_NO_WATCH)

    async def _tell_progress(self) -> None:
        while True:
            await trio.sleep(PROGRESS_S)
            for watch in self._watches.values():
                if watch.tells_progress and watch.is_live and not watch.had_events:
                    self.send(self.feed.revision, watch_id=watch.number)
                watch.had_events = False

    # --- Answers --------------------------------------------------------------------------------------

    def send(self, revision: int, events: Sequence[bytes] = (), **fields: object) -> None:
        """Sends an answer with encoded events."""
        self._seen = max(self._seen, revision)
        message = encode("WatchResponse", {"header": self.space.header(revision), **fields})
        self.exchange.send(b"".join((message, *events)))

    def send_events(self, revision: int, number: int, events: Sequence[bytes]) -> None:
        """Sends all events of a revision to a watch."""
        self._seen = max(self._seen, revision)
        self.exchange.send(encode_events(self.space.header(revision), number, events))

    def ended(self, watch: _Watch, compacted: int) -> None:
        """Tells that the history no longer has what a watch needs."""
        if self._watches.pop(watch.number, None) is not None:
            self.send(0, watch_id=watch.number, canceled=True, compact_revision=compacted)


class _Watch(Follower):
    """One watch."""

    def __init__(self, stream: WatchStream, number: int, request: Message, start: int, oldest: int) -> None:
        super().__init__(start)
        self._stream: Final = stream
        self.number: Final = number
        self._wanted: Final = Wanted(
            request.key or b"\x00", request.range_end, puts=_NO_PUT not in request.filters,
            removals=_NO_DELETE not in request.filters, previous=request.prev_kv, oldest=oldest,
        )  # fmt: skip
        self._is_divided: Final[bool] = request.fragment
        self.tells_progress: Final[bool] = request.progress_notify
        self.is_live = False
        """Whether it has everything that this node knows of."""
        self.had_events = False

    def take(self, revision: Revision) -> bool:
        """Sends the events that the watch wants."""
        if self._stream.exchange.unsent_bytes > UNREAD_BYTES_MAX:
            if self.is_live:
                self.interrupted()
            return False
        self.following = revision.number + 1
        events = self._wanted.events(revision)
        if events:
            self.had_events = True
            self._send(revision.number, events)
        return True

    def _send(self, revision: int, events: list[bytes]) -> None:
        if self._is_divided and len(events) > 1 and sum(map(len, events)) > FRAGMENT_BYTES:
            while len(events) > 1:
                size = count = 0
                while count < len(events) and (not count or size + len(events[count]) <= FRAGMENT_BYTES):
                    size += len(events[count])
                    count += 1
                if count == len(events):
                    break
                self._stream.send(revision, events[:count], watch_id=self.number, fragment=True)
                events = events[count:]
        self._stream.send_events(revision, self.number, events)

    def interrupted(self) -> None:
        self.is_live = False
        self._stream.nursery.start_soon(self.follow)

    async def follow(self) -> None:
        """Gets what the watch lacks, at the pace at which its client reads, and follows the changes."""
        stream = self._stream
        while True:
            await stream.exchange.drained()
            if not stream.has(self):
                return
            try:
                if await stream.feed.follow(self):
                    break
            except Failure as failure:
                if failure.text == Refusal.COMPACTED:
                    # If the oldest revision removed a large range, its keys are not known any more.
                    oldest = (await stream.space.state()).oldest
                    stream.ended(self, max(oldest, self.following + 1))
                    return
                await trio.sleep(RETRY_S)
            except QuorateError:
                await trio.sleep(RETRY_S)
        self.is_live = stream.has(self)
        if not self.is_live:
            stream.feed.leave(self)


async def serve_watches(
    exchange: Exchange, space: KeySpace, feed: Feed, streams: set[WatchStream]
) -> None:
    """Serves a stream of watches until it is cancelled. Meanwhile it is one of ``streams``."""
    async with feed.used(), trio.open_nursery() as nursery:
        stream = WatchStream(exchange, space, feed, nursery)
        streams.add(stream)
        try:
            await stream.run()
        finally:
            streams.remove(stream)
            stream.close()
