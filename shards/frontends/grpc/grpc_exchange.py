"""The interface through which a streaming method reads and writes its gRPC stream."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

import trio

from quorate.shards.frontends.grpc.call_limits import CallLimits
from quorate.shards.frontends.grpc.link import Link
from quorate.shards.frontends.grpc.methods import Drain, Pace
from quorate.shards.frontends.grpc.wire.connection import Call
from quorate.shards.frontends.grpc.wire.status import Status


class GrpcExchange:
    """An :class:`~quorate.shards.frontends.grpc.methods.Exchange` over gRPC."""

    def __init__(
        self, link: Link, call: Call, limits: CallLimits, allow_pause: Callable[[float], None]
    ) -> None:
        self.allow_pause: Final = allow_pause
        """A function that keeps the connection open even if its client reads nothing for the given number of
        seconds."""
        self.peer: Final = link.peer(call)
        self.call: Final = call
        self._link: Final = link
        self._limits: Final = limits
        self._received: Final[deque[bytes]] = deque()
        self._has_ended = False
        self._message_waiters: Final = trio.lowlevel.ParkingLot()
        self._pace: Final = Pace()
        self._drain: Final = Drain()
        call.take, call.on_drained, call.leave = self.take, self._drain.wake, self._leave

    async def receive(self) -> bytes | None:
        await self._pace.throttle(self)
        while not self._received:
            if self._has_ended:
                return None
            await self._message_waiters.park()
        message = self._received.popleft()
        self._link.connection.mark_taken(self.call, message)
        self._link.flush()
        if (check := self._link.dialect.check) is not None:
            check(self.call.path, message)
        return message

    def send(self, message: bytes) -> None:
        """Sends a message; never waits."""
        self._link.connection.send(self.call, message)
        self._link.flush()

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes that are waiting to be sent because the client has not read far enough."""
        return self._limits.blocking_bytes(self.call) or self.call.unsent_bytes

    async def wait_drained(self) -> None:
        """Waits until all queued messages have been sent to the client, and the connection is not
        congested."""
        await self._drain.wait(lambda: self.call.unsent_bytes)
        await self._limits.wait_for_room(self.call)

    async def ping(self) -> None:
        """Waits for a round trip to the client, which shows that its process still runs and is reachable."""
        answered, connection = trio.Event(), self._link.connection
        key = connection.ping(answered.set)
        try:
            self._link.flush()
            await answered.wait()
        finally:
            connection.ping_callbacks.pop(key, None)

    def take(self, message: bytes | None, is_end: bool) -> None:
        """Queues a message from the client for :meth:`receive`. ``is_end`` says that the client will send no
        more."""
        if message is not None:
            self._received.append(message)
        self._has_ended = self._has_ended or is_end
        self._message_waiters.unpark_all()

    def on_leave(self, leave: Callable[[], None] | None) -> None:
        """Registers ``leave`` to be called when the node stops, instead of ending this call at once. The call
        is then served for up to ``Dialect.leave_s``."""
        self.call.leave = leave

    def _leave(self) -> None:
        self._link.connection.fail(self.call, Status.UNAVAILABLE, self._link.dialect.stopped)
        if self.call.cancel is not None:
            self.call.cancel()
