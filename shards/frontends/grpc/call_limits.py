"""Bounds the answers that one connection can make the node keep.

A call whose answer may be large holds a permit from its beginning until its client has taken the answer.
Calls that find no permit wait, in their order. So a client that reads gets answers of any size and number,
and one that does not read makes the node keep only a few. All other calls pass, also while these wait.

Streams pace themselves. If many of them together have too much unread, the connection is *congested*, and
they all wait."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from typing import Final

import trio

from quorate.shards.frontends.grpc.link import Link
from quorate.shards.frontends.grpc.methods import Drain
from quorate.shards.frontends.grpc.wire.connection import Call

FEW_ENTRIES: Final = 4
SMALL_READS_MAX: Final = 256
"""Permits for calls whose answers have up to ``FEW_ENTRIES``."""
LARGE_READS_MAX: Final = 16
"""Permits for calls whose answers may have more."""
_FREE: Final = nullcontext()


class _Permits:
    """A semaphore that is taken without a checkpoint if it is free. A ``with`` block returns the permit."""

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
    """The permits of one connection. Reads that need no leader have their own, so no outage stops them."""

    def __init__(self, link: Link) -> None:
        self._link: Final = link
        self._permits: Final[dict[tuple[int, bool], _Permits]] = {}
        self._room: Final = Drain()

    def blocking_bytes(self, call: Call) -> int:
        """How much the client has left unread, if a stream has to wait for that; else 0."""
        congested = self._link.connection.congested_bytes
        return congested if congested and not call.path.endswith(self._link.dialect.urgent) else 0

    async def room(self, call: Call) -> None:
        """Waits until a stream may send again."""
        if self.blocking_bytes(call):
            await self._room.wait(self._watch_congestion)

    def _watch_congestion(self) -> int:
        self._link.room = self._room.wake
        return self._link.connection.congested_bytes

    async def enter(self, path: bytes, message: bytes) -> AbstractContextManager[None]:
        """Waits until a call may begin. Returns its permit, for a ``with`` block that follows at once. Raises
        Failure if the request has too many parts, and Malformed."""
        entries, is_local = self._link.dialect.weigh(path, message)
        if not entries:
            return _FREE
        count = SMALL_READS_MAX if entries <= FEW_ENTRIES else LARGE_READS_MAX
        permits = self._permits.get((count, is_local))
        if permits is None:
            permits = self._permits[count, is_local] = _Permits(count)
        await permits.take()
        return permits
