"""Limits the memory that the unread answers of one connection can occupy in the node.

A call whose answer may be large holds a permit from its beginning until its client has taken the answer.
If no permit is free, calls wait in order of arrival. So a client that keeps reading can get answers of any
size and number. For a client that does not read, the node keeps only a few answers. Calls with small answers
need no permit, and run even while others wait.

Permits suit the etcd API, whose reads all wait for one leader. Calls of the gRPC API go to many groups,
and some may be down. So each of these calls begins at once or is refused, and ``rereading`` bounds the
answers.

Streams pace themselves. If a connection's streams together have too many unread bytes, the connection is
*congested*, and they all wait."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Final

import trio

from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.link import Link
from quorate.shards.frontends.grpc.methods import Drain
from quorate.shards.frontends.grpc.rereading import KEPT_BYTES_MAX, ReadRepeater
from quorate.shards.frontends.grpc.wire.connection import HELD_BYTES_MAX, SMALL_BYTES, Call
from quorate.shards.frontends.grpc.wire.status import Status

FEW_ENTRIES: Final = 4
SMALL_READS_MAX: Final = 256
"""The number of permits, per connection, for calls whose answers have up to ``FEW_ENTRIES`` entries."""
LARGE_READS_MAX: Final = 16
"""The number of permits, per connection, for calls whose answers may have more than ``FEW_ENTRIES``
entries."""
_NO_PERMIT: Final = nullcontext()


class _Permits:
    """A semaphore that skips trio's checkpoint when a permit is free. Leaving a ``with`` block releases the
    permit."""

    def __init__(self, count: int) -> None:
        self._free: Final = trio.Semaphore(count)

    async def take(self) -> None:
        if self._free.value:
            self._free.acquire_nowait()
        else:
            await self._free.acquire()

    def __enter__(self) -> None:
        return None

    def __exit__(self, *_: object) -> None:
        self._free.release()


class CallLimits:
    """Limits how many calls with potentially large answers run at once on one connection. Reads that need no
    leader have separate permits, so that an outage does not block them."""

    def __init__(self, link: Link) -> None:
        self._link: Final = link
        self._permits: Final[dict[tuple[int, bool], _Permits]] = {}
        self._room: Final = Drain()
        self._batch: Call | None = None
        self._request_bytes = self._unread_bytes = 0
        """Two totals over the unary calls in progress: the size of their requests, and the size of their
        unread answers."""
        self._reader: Final = Drain()
        self._reads: Final = ReadRepeater(lambda: self._unread_bytes, self._wait_for_reader)

    def blocking_bytes(self, call: Call) -> int:
        """Returns how many unread bytes block the stream ``call``. That is the connection's total if the
        connection is congested and this stream must wait. Otherwise it is 0."""
        congested, dialect = self._link.connection.congested_bytes, self._link.dialect
        if not congested or call.path.endswith(dialect.urgent):
            return 0
        if call.path == dialect.batch and (self._batch is None or self._batch.is_over):
            # Exempt one batch stream: a program may need an answer from it before it continues to read its
            # watches and listings.
            self._batch = call
        return 0 if call is self._batch else congested

    async def wait_for_room(self, call: Call) -> None:
        """Waits until a stream may send again."""
        if self.blocking_bytes(call):
            await self._room.wait(self._watch_congestion)

    def _watch_congestion(self) -> int:
        self._link.on_uncongested = self._room.wake
        return self._link.connection.congested_bytes

    async def enter(self, path: bytes, message: bytes) -> AbstractContextManager[None]:
        """Waits until a call may begin. Returns the call's permit, which the caller must use at once in a
        ``with`` block. Raises Failure if the request has too many parts, and Malformed if it cannot be
        parsed."""
        weigh = self._link.dialect.weigh
        entries, is_local = (0, False) if weigh is None else weigh(path, message)
        if not entries:
            return _NO_PERMIT
        count = SMALL_READS_MAX if entries <= FEW_ENTRIES else LARGE_READS_MAX
        permits = self._permits.get((count, is_local))
        if permits is None:
            permits = self._permits[count, is_local] = _Permits(count)
        await permits.take()
        return permits

    async def serve(self, call: Call, message: bytes, answer: Callable[[], Awaitable[bytes]]) -> None:
        """Answers a unary call, and waits until its client has taken the answer. Raises Failure."""
        link, size = self._link, len(message)
        if link.dialect.weigh is not None:
            with await self.enter(call.path, message):
                await self._deliver(call, await answer())
            return
        if size > SMALL_BYTES and self._request_bytes > HELD_BYTES_MAX:
            raise Failure(Status.RESOURCE_EXHAUSTED, link.dialect.overloaded)
        if size > SMALL_BYTES and link.is_admitted:  # Free the window for other large requests.
            link.connection.mark_taken(call, message)
            link.flush()
        self._request_bytes += size
        try:
            is_read = link.dialect.is_read(call.path)
            await self._deliver(call, await (self._reads.answer(answer) if is_read else answer()))
        finally:
            self._request_bytes -= size

    async def _deliver(self, call: Call, answer: bytes) -> None:
        self._link.connection.answer(call, answer)
        del answer  # The connection has its own copy.
        if unread := call.unsent_bytes:
            drain = Drain()
            call.on_drained = drain.wake
            self._link.flush()
            self._unread_bytes += unread
            try:
                await drain.wait(lambda: call.unsent_bytes)
            finally:
                self._unread_bytes -= unread
                if not self._excess_bytes():
                    self._reader.wake()

    def _excess_bytes(self) -> int:
        return max(0, self._unread_bytes - KEPT_BYTES_MAX // 2)

    async def _wait_for_reader(self) -> None:
        await self._reader.wait(self._excess_bytes)
