"""A key space in memory, and clients of the watches that a real feed serves from it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, nullcontext
from typing import Any

import trio

from quorate.primitives.errors import Compacted, Unavailable
from quorate.primitives.handles.watch import StreamEvent
from quorate.primitives.replicated.versions import RANGE_REMOVED
from quorate.primitives.types.etcd.wire import (
    END,
    HEAD,
    PUT_PART,
    EtcdEntry,
    EtcdFlag,
    EtcdPage,
    EtcdRange,
    Refusal,
)
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.records import U32
from quorate.shards.frontends.etcd.client_limits import ClientUsage
from quorate.shards.frontends.etcd.space import REQUEST_TIMEOUT_S, RangeResult, State
from quorate.shards.frontends.etcd.watching.feed import Feed
from quorate.shards.frontends.etcd.watching.watches import serve_watches
from quorate.shards.frontends.etcd.wire.messages import Message, decode, encode
from quorate.shards.frontends.etcd.wire.refusals import TIMED_OUT, refusal
from quorate.shards.frontends.grpc.methods import Drain

PROGRESS_S = 100.0
"""The interval of progress notices."""


async def settle() -> None:
    """Lets everything happen that needs no client. The clock has to jump."""
    await trio.sleep(10)


def _row(entry: EtcdEntry) -> bytes:
    return HEAD.pack(entry.mod_revision, entry.create_revision, entry.version, entry.lease) + entry.value


class Space:
    """Stands in for ``KeySpace`` and ``Source``. A compaction keeps nothing."""

    def __init__(self) -> None:
        self.revision, self.oldest = 1, 0
        self.has_leader = True
        self.history: dict[int, list[StreamEvent]] = {}
        self.entries: dict[bytes, EtcdEntry] = {}
        self.before: dict[int, dict[bytes, EtcdEntry]] = {}
        """The entries at each revision before the removal of a range."""
        self.changed = trio.lowlevel.ParkingLot()
        self.breaks = 0
        """Raising it ends the open watches with an error."""
        self.states = self.watches = self.events_read = self.entries_read = 0

    def _commit(self, events: list[StreamEvent]) -> int:
        self.revision += 1
        self.history[self.revision] = events
        self.changed.unpark_all()
        return self.revision

    def _end(self) -> StreamEvent:
        return StreamEvent(0, 0, 0, END, b"", HEAD.pack(self.revision + 1, 0, 0, 0))

    def _put(self, key: bytes, value: bytes, kind: int) -> StreamEvent:
        former, number = self.entries.get(key), self.revision + 1
        entry = self.entries[key] = EtcdEntry(
            key, value, number, former.create_revision if former else number, 1, 0
        )
        return StreamEvent(0, 0, 0, kind, key, _row(entry), former and _row(former))

    def put(self, key: bytes, value: bytes = b"") -> int:
        return self._commit([self._put(key, value, EventKind.PUT)])

    def put_all(self, keys: Iterable[bytes], value: bytes = b"") -> int:
        return self._commit([*(self._put(key, value, PUT_PART) for key in keys), self._end()])

    def delete(self, key: bytes) -> int:
        gone, former = HEAD.pack(self.revision + 1, 0, 0, 0), _row(self.entries.pop(key))
        return self._commit([StreamEvent(0, 0, 0, EventKind.REMOVED, key, gone, former)])

    def delete_range(self, start: bytes, end: bytes) -> int:
        self.before[self.revision] = self.entries
        self.entries = {key: entry for key, entry in self.entries.items() if not start <= key < end}
        value = HEAD.pack(self.revision + 1, 0, 0, 0) + U32.pack(len(start)) + start + end
        return self._commit([StreamEvent(0, 0, 0, RANGE_REMOVED, b"", value), self._end()])

    def compact(self) -> None:
        self.oldest = self.revision

    def break_watches(self) -> None:
        self.breaks += 1
        self.changed.unpark_all()

    async def _ask_leader(self) -> None:
        await trio.sleep(0.001 if self.has_leader else REQUEST_TIMEOUT_S)
        if not self.has_leader:
            raise refusal(TIMED_OUT)

    def header(self, revision: int) -> bytes:
        return encode("ResponseHeader", {"revision": revision})

    async def state(self, *, is_local: bool = False) -> State:
        self.states += 1
        if not is_local:
            await self._ask_leader()
        return State(self.revision, self.oldest)

    async def range(self, asked: EtcdRange, *, is_kept: bool = False) -> RangeResult:
        await self._ask_leader()
        if 0 < asked.revision < self.oldest:
            raise refusal(Refusal.COMPACTED)
        entries = self.before[asked.revision] if asked.revision else self.entries
        found = [entries[key] for key in sorted(entries) if asked.key <= key < asked.range_end]
        if asked.flags & EtcdFlag.KEYS_ONLY:
            found = [entry._replace(value=b"") for entry in found]
        self.entries_read += len(found)
        return RangeResult(self.revision, EtcdPage(tuple(found), len(found), True, b""))

    @asynccontextmanager
    async def events(self, after: int) -> AsyncIterator[_Events]:
        await self._ask_leader()
        if after < self.oldest - 1:
            raise refusal(Refusal.COMPACTED)
        self.watches += 1
        yield _Events(self, max(after, 1))

    def require_events(self) -> nullcontext[None]:
        return nullcontext()

    require_contact = require_events

    async def run(self) -> None:
        await trio.sleep_forever()


class _Events:
    """A watch of the whole key space."""

    def __init__(self, space: Space, after: int) -> None:
        self._space, self._revision, self._at, self._breaks = space, after + 1, 0, space.breaks

    async def next(self) -> StreamEvent:
        space = self._space
        if space.events_read % 16 == 0:
            await trio.lowlevel.checkpoint()
        while self._revision > space.revision and self._breaks == space.breaks:
            await space.changed.park()
        if self._breaks != space.breaks:
            raise Unavailable("the replica has left")
        if self._revision < space.oldest:
            raise Compacted("gone")
        events = space.history[self._revision]
        event = events[self._at]
        self._at += 1
        if self._at == len(events):
            self._revision, self._at = self._revision + 1, 0
        space.events_read += 1
        return event


class Client:
    """The exchange of one stream. It reads everything at once, unless it is paused."""

    peer: Any = None

    def __init__(self) -> None:
        self._ask, self._asked = trio.open_memory_channel[bytes](1_000_000)
        self._drain = Drain()
        self.messages: list[bytes] = []
        self.is_paused = False
        self.unsent_bytes = self.unsent_max = 0
        self.scope = trio.CancelScope()

    async def receive(self) -> bytes | None:
        try:
            return self._asked.receive_nowait()
        except trio.WouldBlock:
            return await self._asked.receive()

    def send(self, message: bytes) -> None:
        self.messages.append(message)
        if self.is_paused:
            self.unsent_bytes += len(message)
            self.unsent_max = max(self.unsent_max, self.unsent_bytes)

    async def wait_drained(self) -> None:
        await self._drain.wait(lambda: self.unsent_bytes)

    def read(self, *, goes_on: bool = True) -> None:
        """Takes what was sent so far."""
        self.is_paused, self.unsent_bytes = not goes_on, 0
        self._drain.wake()

    def ask(self, **request: Any) -> None:
        self._ask.send_nowait(encode("WatchRequest", request))

    def watch(self, key: bytes, end: bytes = b"", **more: Any) -> None:
        self.ask(create_request={"key": key, "range_end": end, **more})

    @property
    def answers(self) -> list[Message]:
        return [decode("WatchResponse", message) for message in self.messages]

    def events(self) -> dict[int, list[tuple[int, bytes]]]:
        """The revision and the key of each event, by watch."""
        found: dict[int, list[tuple[int, bytes]]] = {}
        for answer in self.answers:
            for event in answer.events:
                found.setdefault(answer.watch_id, []).append((event.kv.mod_revision, event.kv.key))
        return found

    def ended(self) -> list[tuple[int, int, str]]:
        """The id, the compacted revision and the reason of each watch that has ended or was refused."""
        ends = [one for one in self.answers if one.canceled]
        return [(one.watch_id, one.compact_revision, one.cancel_reason) for one in ends]


class Stage:
    """A key space with its feed."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self.space: Any = Space()
        self.settings: dict[str, Any] = {}
        usage = ClientUsage("", lambda: self.settings)
        self.feed = Feed(self.space, self.space, usage, lambda: self.space.has_leader)

    def client(self) -> Client:
        """Opens a stream of watches."""
        client = Client()

        async def serve() -> None:
            with client.scope:
                await serve_watches(client, self.space, self.feed, PROGRESS_S)

        self.nursery.start_soon(serve)
        return client

    async def longest_turn(self, work: Callable[[], int]) -> int:
        """The most by which ``work`` grows between two turns of another task, until it stops growing."""
        longest = quiet = 0
        while quiet < 100:
            before = work()
            await trio.lowlevel.checkpoint()
            longest, quiet = max(longest, work() - before), quiet + 1 if work() == before else 0
        return longest


@asynccontextmanager
async def staged() -> AsyncIterator[Stage]:
    """A running stage. Afterwards, nothing may be counted any more."""
    async with trio.open_nursery() as nursery:
        stage = Stage(nursery)
        nursery.start_soon(stage.feed.run)
        yield stage
        nursery.cancel_scope.cancel()
    usage = stage.feed.usage
    assert (usage.watches, usage.waiting, usage.backlog_bytes, stage.feed.internal_watches) == (0, 0, 0, 0)
