"""The interface of the services' methods. It is the same for calls over gRPC and as JSON."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import trio

from quorate.shards.frontends.grpc.calls import Peer

Unary = Callable[[Peer, bytes], Awaitable[bytes]]
"""Answers one message with one. May raise ``Failure``, like all methods."""
UNREAD_BYTES_MAX: Final = 1 << 20
"""If the client of a stream leaves more than this unread, its further requests wait."""
_BATCH: Final = 128


class Exchange(Protocol):
    """A call in which both sides may send many messages."""

    @property
    def peer(self) -> Peer:
        """The caller."""

    async def receive(self) -> bytes | None:
        """Returns the client's next message; None: it sends no more."""

    def send(self, message: bytes) -> None:
        """Sends a message; never waits, and never ends the call. Senders pace themselves by
        :meth:`drained`."""

    @property
    def unsent_bytes(self) -> int:
        """Bytes that wait for the client: those of this call, or of all if the connection is congested."""

    async def drained(self) -> None:
        """Waits until the client has taken everything. Call this before sending more than a little. Any
        number of tasks may wait: they go on one at a time, in the order in which they came."""


class Drain:
    """Where the senders of one call wait for its client."""

    def __init__(self) -> None:
        self._turn: Final = trio.Lock()
        self._first: Final = trio.lowlevel.ParkingLot()

    async def wait(self, unsent_bytes: Callable[[], int]) -> None:
        """See :meth:`Exchange.drained`."""
        if unsent_bytes() or self._turn.locked():
            async with self._turn:
                if unsent_bytes():
                    await self._first.park()

    def wake(self) -> None:
        """The client has taken everything."""
        self._first.unpark()


class Pace:
    """Keeps the requests of one stream from holding the node up, and from piling up answers."""

    def __init__(self) -> None:
        self._taken = 0

    async def keep(self, exchange: Exchange) -> None:
        """Call this before taking a request."""
        self._taken += 1
        if self._taken % _BATCH == 0:
            await trio.lowlevel.checkpoint()
            if exchange.unsent_bytes > UNREAD_BYTES_MAX:
                await exchange.drained()


Streaming = Callable[[Exchange], Awaitable[None]]
"""Serves a call with many messages. The call ends when it returns."""
