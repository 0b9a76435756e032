"""A uniform interface for JSON requests, whether they arrive over HTTP/1, HTTP/2 or a WebSocket."""

from __future__ import annotations

from typing import Final

import trio

from quorate.shards.frontends.etcd.wire.json_messages import JsonReader
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.link import Link
from quorate.shards.frontends.grpc.methods import Drain
from quorate.shards.frontends.grpc.plain_http import JSON_CONTENT_TYPE
from quorate.shards.frontends.grpc.wire.connection import BODY_BYTES_MAX, Call


class PlainRequest:
    """One HTTP request with a JSON body. It reads the body on demand, and writes the response."""

    def __init__(self, link: Link, call: Call) -> None:
        self.peer: Final = link.peer(call)
        self.call: Final = call
        self._link: Final = link
        self._carrier: Final = link.carrier
        self._reader: Final = JsonReader()
        self._has_ended = False
        self._refusal: Failure | None = None
        """The error for a body that is too large for an unauthenticated client; otherwise None."""
        self._data_waiters: Final = trio.lowlevel.ParkingLot()
        self._drain: Final = Drain()
        call.take, call.on_drained = self.take, self._drain.wake

    def take(self, piece: bytes | None, is_end: bool) -> None:
        """Buffers a received piece of the request body, and wakes the reader. ``is_end`` marks the last
        piece."""
        self._refusal = self._refusal or self._link.refusal_of_body(self.call)
        self._reader.unread.extend(piece or b"")
        self._has_ended = is_end
        self._data_waiters.unpark_all()

    async def receive(self, kind: str) -> bytes | None:
        """Returns the next JSON object of the body as an encoded message of type ``kind``, or None at the end
        of the body. Raises Failure. The object counts toward the connection's limits until the next call of
        this method."""
        reader = self._reader
        self._mark_consumed(self.call.held - len(reader.unread))
        while self._refusal is None:
            if (message := reader.step(kind)) is not None:
                return message
            if reader.has_work:
                await trio.lowlevel.checkpoint()
            elif self._has_ended:
                reader.end()
                return None
            else:
                self._mark_consumed(self.call.held - len(reader.unread))  # Release skipped white space.
                await self._data_waiters.park()
        raise self._refusal

    async def discard_body(self) -> None:
        """Discards the rest of the body. Many clients do not read a response before they have sent their
        whole request."""
        unread = self._reader.unread
        while True:
            kept = self.call.held - len(unread)
            self._mark_consumed(self.call.held if kept > BODY_BYTES_MAX else len(unread))
            unread.clear()
            if self._has_ended or self.call.is_socket:
                return
            await self._data_waiters.park()

    def _mark_consumed(self, size: int) -> None:
        if size > 0:
            self._carrier.mark_consumed(self.call, size)
            self._link.flush()

    def reply(self, status: int, parts: list[bytes]) -> None:
        """Sends a complete, non-streaming response."""
        self._carrier.begin_reply(self.call, status, JSON_CONTENT_TYPE, sum(map(len, parts)))
        self._carrier.write(self.call, parts)
        self._link.flush()

    def send_object(self, parts: list[bytes], status: int = 200) -> None:
        """Sends one JSON object of a streaming response. ``status`` applies only to the first object."""
        if not self.call.has_begun:
            self._carrier.begin_reply(self.call, status, JSON_CONTENT_TYPE, -1)
        if not self.call.is_socket:
            parts = [*parts, b"\n"]
        if len(parts) <= 4:  # Few parts usually mean a small object that fits one frame.
            parts = [b"".join(parts)]
        self._carrier.write(self.call, parts)
        self._link.flush()

    async def drained(self) -> None:
        """Waits until all buffered response data has been sent to the client."""
        await self._drain.wait(lambda: self.call.unsent_bytes)

    def end(self) -> None:
        """Ends the answer."""
        self._carrier.end(self.call)
        self._link.flush()
