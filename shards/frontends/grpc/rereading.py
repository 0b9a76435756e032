"""Limits the memory of answers that a client has not read, without limiting how many reads run.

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
"""While a client has more than this many unread bytes, large answers to its reads are dropped, and the reads
are repeated later."""
RETRIES_AT_ONCE_MAX: Final = 16
"""The maximum number of dropped reads that are repeated concurrently. With more, some of the new answers
would only be dropped again."""
RETRY_WAIT_S: Final = 0.05
"""If none of the repeated reads finishes within this many seconds, they stop counting toward
``RETRIES_AT_ONCE_MAX``, since their groups may be down."""


class ReadRepeater:
    """Runs the reads of one stream or connection. If the client has too many unread bytes, a large answer is
    dropped, and its read is repeated later."""

    def __init__(self, unread_bytes: Callable[[], int], drained: Callable[[], Awaitable[None]]) -> None:
        self._unread_bytes: Final = unread_bytes
        self._drained: Final = drained
        self._turn_lock: Final = trio.Lock()
        self._running: Final[set[object]] = set()
        self._first: Final = trio.lowlevel.ParkingLot()

    async def answer(self, read: Callable[[], Awaitable[bytes]]) -> bytes:
        """Runs ``read``, repeating it until there is room for its answer, and returns the answer. The caller
        must count the answer as unread before its next checkpoint."""
        answer = await read()
        while len(answer) > SMALL_BYTES and self._unread_bytes() > KEPT_BYTES_MAX:
            del answer
            await self._wait_for_turn()
            self._running.add(token := object())
            try:
                answer = await read()
            finally:
                self._running.discard(token)
                self._first.unpark()
        return answer

    async def _wait_for_turn(self) -> None:
        async with self._turn_lock:
            if len(self._running) >= RETRIES_AT_ONCE_MAX:
                with trio.move_on_after(RETRY_WAIT_S) as timeout:
                    await self._first.park()
                if timeout.cancelled_caught:
                    self._running.clear()
            if self._unread_bytes() > KEPT_BYTES_MAX // 2:
                await self._drained()
