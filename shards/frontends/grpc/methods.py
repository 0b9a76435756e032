"""The interface of the services' methods. It is the same for calls over gRPC and as JSON."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import trio

from quorate.shards.frontends.grpc.calls import Peer

Unary = Callable[[Peer, bytes], Awaitable[bytes]]
"""The handler of a unary method: it takes one request and returns one response. Like all handlers, it may
raise ``Failure``."""
UNREAD_BYTES_MAX: Final = 1 << 20
"""If the client of a stream leaves more than this many bytes of responses unread, its further requests
wait."""
_REQUESTS_PER_CHECKPOINT: Final = 128


class Exchange(Protocol):
    """A call in which both sides may send many messages."""

    @property
    def peer(self) -> Peer:
        """The caller."""

    async def receive(self) -> bytes | None:
        """Returns the client's next message, or None once the client has finished sending."""

    def send(self, message: bytes) -> None:
        """Sends a message; never waits, and never ends the call. Senders pace themselves by
        :meth:`wait_drained`."""

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes that are waiting to be sent to the client. Normally only this call's bytes
        count. If the connection is congested, the bytes of all its calls count."""

    async def wait_drained(self) -> None:
        """Waits until all queued messages have been sent to the client. Call this before sending more than a
        little. Any number of tasks may wait; they continue one at a time, in order of arrival."""


class Drain:
    """Lets the tasks that send on one call wait, in order, until its output has drained."""

    def __init__(self) -> None:
        self._turn: Final = trio.Lock()
        self._first: Final = trio.lowlevel.ParkingLot()

    async def wait(self, unsent_bytes: Callable[[], int]) -> None:
        """Waits until ``unsent_bytes`` returns 0 or :meth:`wake` is called. Waiting tasks continue one at a
        time, in order of arrival."""
        if unsent_bytes() or self._turn.locked():
            async with self._turn:
                if unsent_bytes():
                    await self._first.park()

    def wake(self) -> None:
        """Wakes the first waiting task. Call it when all output has been sent to the client."""
        self._first.unpark()


class Pace:
    """Paces the requests of one stream, so that they neither block the node's other tasks nor pile up
    answers."""

    def __init__(self) -> None:
        self._taken = 0

    async def throttle(self, exchange: Exchange) -> None:
        """Periodically lets other tasks run, and waits if the client has too many unread responses. Call it
        before handling each request."""
        self._taken += 1
        if self._taken % _REQUESTS_PER_CHECKPOINT == 0:
            await trio.lowlevel.checkpoint()
            if exchange.unsent_bytes > UNREAD_BYTES_MAX:
                await exchange.wait_drained()


Streaming = Callable[[Exchange], Awaitable[None]]
"""The handler of a streaming method. The call ends when the handler returns."""
