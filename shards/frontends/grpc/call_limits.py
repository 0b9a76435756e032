"""Bounds the answers that one connection can make the node keep.

A call whose answer may be large holds a place from its beginning until its client has taken the answer. Calls
that find no place wait, in their order. So a client that reads gets answers of any size and number, and one
that does not read makes the node keep only a few. All other calls pass, also while these wait.

Streams pace themselves. If many of them together have too much unread, they all wait for room."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from typing import Final

import trio

from quorate.shards.frontends.grpc.link import Link
from quorate.shards.frontends.grpc.methods import Drain
from quorate.shards.frontends.grpc.wire.connection import Call

FEW_ENTRIES: Final = 4
NARROW_PLACES: Final = 256
"""For calls whose answers have up to ``FEW_ENTRIES``."""
WIDE_PLACES: Final = 16
"""For those that may have more."""
_FREE: Final = nullcontext()


class _Lane:
    """Places for calls of one kind. A ``with`` block gives up the place that was taken."""

    def __init__(self, places: int) -> None:
        self._places: Final = trio.Semaphore(places)

    async def take(self) -> None:
        if self._places.value:
            self._places.acquire_nowait()
        else:
            await self._places.acquire()

    def __enter__(self) -> None:
        return None

    def __exit__(self, *_: object) -> None:
        self._places.release()


class Lanes:
    """Those of one connection. Reads that need no leader have their own, so that an outage stops none."""

    def __init__(self, link: Link) -> None:
        self._link: Final = link
        self._lanes: Final[dict[tuple[int, bool], _Lane]] = {}
        self._room: Final = Drain()

    def crowding_bytes(self, call: Call) -> int:
        """How much the client has left unread, if a stream has to wait for that; else 0."""
        crowded = self._link.connection.crowded_bytes
        return crowded if crowded and not call.path.endswith(self._link.dialect.urgent) else 0

    async def room(self, call: Call) -> None:
        """Waits until a stream may send again."""
        if self.crowding_bytes(call):
            await self._room.wait(self._watch_crowd)

    def _watch_crowd(self) -> int:
        self._link.room = self._room.wake
        return self._link.connection.crowded_bytes

    async def enter(self, path: bytes, message: bytes) -> AbstractContextManager[None]:
        """Waits until a call may begin. Returns its place, for a ``with`` block that follows at once. Raises
        Failure if the request has too many parts, and Malformed."""
        entries, is_local = self._link.dialect.weigh(path, message)
        if not entries:
            return _FREE
        places = NARROW_PLACES if entries <= FEW_ENTRIES else WIDE_PLACES
        lane = self._lanes.get((places, is_local))
        if lane is None:
            lane = self._lanes[places, is_local] = _Lane(places)
        await lane.take()
        return lane
