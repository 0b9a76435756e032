"""Bounds the unread answers of reads, without a bound on the reads that run.

A read may wait for a group that is down, for any time. If it held a permit meanwhile, a few such reads would
stop those of all other groups. So every read begins at once. If its answer finds no room, the answer is
dropped, and the read is made again when the client has caught up.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from quorate.shards.frontends.grpc.wire.connection import SMALL_BYTES

KEPT_BYTES_MAX: Final = 64 << 20
"""With so much unread, only small answers are kept."""
AGAIN_MAX: Final = 16
"""Reads that are made again at a time. More would only be dropped again."""
PATIENCE_S: Final = 0.05
"""If none of them ends in this time, they no longer count, since their groups may have failed."""


class Rereading:
    """The reads of one stream or connection."""

    def __init__(self, unread_bytes: Callable[[], int], drained: Callable[[], Awaitable[None]]) -> None:
        self._unread_bytes: Final = unread_bytes
        self._drained: Final = drained
        self._line: Final = trio.Lock()
        self._running: Final[set[object]] = set()
        self._first: Final = trio.lowlevel.ParkingLot()

    async def answer(self, read: Callable[[], Awaitable[bytes]]) -> bytes:
        """Returns an answer for which there is room. Count it as unread before the next checkpoint."""
        answer = await read()
        while len(answer) > SMALL_BYTES and self._unread_bytes() > KEPT_BYTES_MAX:
            del answer
            await self._turn()
            self._running.add(token := object())
            try:
                answer = await read()
            finally:
                self._running.discard(token)
                self._first.unpark()
        return answer

    async def _turn(self) -> None:
        async with self._line:
            if len(self._running) >= AGAIN_MAX:
                with trio.move_on_after(PATIENCE_S) as patience:
                    await self._first.park()
                if patience.cancelled_caught:
                    self._running.clear()
            if self._unread_bytes() > KEPT_BYTES_MAX // 2:
                await self._drained()
