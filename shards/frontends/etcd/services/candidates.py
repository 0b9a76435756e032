"""Tracks the candidates of a lock or an election (the keys under ``name/``), for the calls that wait for
their turn.

The keys are read once, and then kept up to date by the change feed. So the total cost grows only linearly
with the number of candidates.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import OrderedDict
from functools import partial
from itertools import count
from typing import Final

import trio

from quorate.primitives.types.etcd.wire import EtcdEntry, EtcdFlag, EtcdRange
from quorate.shards.frontends.etcd.space import FIRST_REVISION, KeySpace
from quorate.shards.frontends.etcd.watching.changes import Batch
from quorate.shards.frontends.etcd.watching.cursors import Subscriber
from quorate.shards.frontends.etcd.watching.feed import Feed, retry_read
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.frontends.etcd.wire.translation import encode_entry
from quorate.shards.frontends.grpc.methods import UNREAD_BYTES_MAX, Exchange


def prefix_range(name: bytes) -> tuple[bytes, bytes]:
    """Returns the start and end of the key range with the prefix ``name/``."""
    return name + b"/", name + b"0"  # "0" is the byte after "/".


def created_at(entry: EtcdEntry) -> int:
    """Returns the entry's create revision, by which candidates are ordered."""
    return entry.create_revision


class _Candidates(Subscriber):
    """A cached copy of the candidates of a lock or an election: the entries under its name, oldest first."""

    def __init__(self, name: bytes, feed: Feed) -> None:
        super().__init__(*prefix_range(name), 0)
        self._feed: Final = feed
        self._entries: OrderedDict[bytes, EtcdEntry] = OrderedDict()
        self._revision = 0
        """The revision that ``_entries`` reflects; 0 if the entries must be read from the key space."""

    @property
    def _first(self) -> EtcdEntry | None:
        return next(iter(self._entries.values()), None)

    async def _load(self, space: KeySpace, flags: int = 0) -> None:
        result = await retry_read(partial(space.range, EtcdRange(self.start, self.end, flags=flags)))
        self._feed.unsubscribe(self)
        entries = sorted(result.page.entries, key=created_at)
        self._entries = OrderedDict((entry.key, entry) for entry in entries)
        self._revision = result.revision
        self.following = result.revision + 1

    def _subscribe(self) -> None:
        if self.cursor is None:
            self._feed.begin(self._revision)
            self._feed.subscribe(self)

    def _apply(self, batch: Batch) -> None:
        for entry, is_removed, _ in batch.changes:
            if is_removed:
                self._entries.pop(entry.key, None)
            else:
                self._entries[entry.key] = entry
        self._revision = batch.revision


class _WaitQueue(_Candidates):
    """The calls at this node that wait for one lock or election. A change wakes only the first call. When
    that call ends, it wakes the next call."""

    def __init__(self, name: bytes, feed: Feed) -> None:
        super().__init__(name, feed)
        self.calls = 0
        self._reading: Final = trio.Lock()
        self._waiting: Final[list[tuple[int, int, trio.lowlevel.ParkingLot]]] = []
        """The waiting calls, sorted. Each is (the create revision of the caller's key, a serial number, the
        parking lot in which it waits)."""
        self._serial: Final = count()
        self._deleted_up_to = 0
        """If a caller's key was created at or before this revision, it belonged to a key space that has since
        been deleted."""

    def take(self, batch: Batch) -> bool:
        """Applies a batch of added and removed candidates. Wakes the first waiting call if its turn has come.
        Always returns True."""
        self._apply(batch)
        self._wake()
        return True

    def on_compacted(self, oldest: int) -> None:
        """Handles a gap in the event history: marks the cached candidates as stale, so that the first waiting
        call reads them again."""
        self._revision = 0
        self._wake()

    def _is_turn(self, create_revision: int) -> bool:
        if create_revision <= self._deleted_up_to:
            return True
        first = self._first
        return self._revision >= create_revision and (
            first is None or first.create_revision >= create_revision
        )

    def _wake(self) -> None:
        if self._waiting:
            created, _, lot = self._waiting[0]
            if not self._revision or self._is_turn(created):
                lot.unpark()

    async def _ensure_loaded(self, space: KeySpace, created: int) -> None:
        """Reads the candidates from the key space if the cached copy may be out of date. No read is needed if
        the change feed keeps the copy current, or if the copy already includes the revision ``created``."""
        async with self._reading:
            if self.cursor is None and self._revision < created:
                newest = max(created, self._waiting[-1][0] if self._waiting else 0)
                await self._load(space, EtcdFlag.KEYS_ONLY)
                if self._revision == FIRST_REVISION:
                    self._deleted_up_to = max(self._deleted_up_to, newest)
                if self._waiting:
                    self._subscribe()
                    self._wake()

    async def wait(self, space: KeySpace, created: int) -> None:
        """Waits until no candidate is older than the revision ``created``. See :meth:`WaitQueues.wait` for
        the errors."""
        await self._ensure_loaded(space, created)
        if self._is_turn(created):
            return
        with self._feed.source.require_events(), self._feed.usage.count_waiter(len(self.start)):
            lot = trio.lowlevel.ParkingLot()
            waiter = created, next(self._serial), lot
            insort(self._waiting, waiter)
            try:
                while not self._is_turn(created):
                    if self._revision:
                        self._subscribe()
                        await lot.park()
                    else:
                        await self._ensure_loaded(space, created)
            finally:
                del self._waiting[bisect_left(self._waiting, waiter[:2])]
                self._wake()


class WaitQueues:
    """The calls at this node that wait for locks and leaderships of one key space."""

    def __init__(self, feed: Feed) -> None:
        self.feed: Final = feed
        self._queues: Final[dict[bytes, _WaitQueue]] = {}

    async def wait(self, space: KeySpace, name: bytes, created: int) -> None:
        """Waits until no key under ``name/`` is older than the revision ``created``. The wait continues
        through periods without a leader. The caller's own key may be gone by the end. Raises Failure if too
        many calls are waiting, if this node cannot get events, or if the caller may not read ``space``."""
        queue = self._queues.get(name)
        if queue is None:
            queue = self._queues[name] = _WaitQueue(name, self.feed)
        queue.calls += 1
        try:
            await queue.wait(space, created)
        finally:
            queue.calls -= 1
            if not queue.calls:
                del self._queues[name]
                self.feed.unsubscribe(queue)


class Observer(_Candidates):
    """Serves one ``Observe`` stream: sends the client an election's current leader, each later leader, and
    each value that a leader proclaims."""

    def __init__(self, name: bytes, feed: Feed, exchange: Exchange) -> None:
        super().__init__(name, feed)
        self._exchange: Final = exchange
        self._last_sent: tuple[bytes, int] | None = None
        self._wakeup: Final = trio.lowlevel.ParkingLot()

    def take(self, batch: Batch) -> bool:
        """Applies a batch of changes, and tells the client if the leader or its value has changed. Returns
        False, without applying the batch, if the client has too many unread responses."""
        if self._exchange.unsent_bytes > UNREAD_BYTES_MAX:
            self._wakeup.unpark()
            return False
        self._apply(batch)
        self._send_leader()
        return True

    def on_compacted(self, oldest: int) -> None:
        """Handles a gap in the event history. It marks the cached candidates as stale, so that the stream
        reads them again and continues with the current leader."""
        self._revision = 0
        self._wakeup.unpark()

    def _send_leader(self) -> None:
        leader = self._first
        if leader is not None and (leader.key, leader.mod_revision) != self._last_sent:
            self._last_sent = leader.key, leader.mod_revision
            answer = {"header": self._feed.space.header(self._revision), "kv": encode_entry(leader)}
            self._exchange.send(encode("LeaderResponse", answer))

    async def run(self, space: KeySpace) -> None:
        """Serves the client until cancelled. Raises Failure like :meth:`WaitQueues.wait`."""
        self._feed.usage.add_watch(len(self.start))
        try:
            with self._feed.source.require_contact():
                while True:
                    if not self._revision:
                        await self._load(space)
                        self._send_leader()
                    self._subscribe()
                    await self._wakeup.park()
                    await self._exchange.wait_drained()
        finally:
            self._feed.unsubscribe(self)
            self._feed.usage.remove_watch(len(self.start))
