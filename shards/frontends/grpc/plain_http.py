"""Serves HTTP/1 on a gRPC port: pages such as ``/health``, etcd's interface as JSON, and WebSockets.

This module turns requests into the same calls and events as the HTTP/2 parser does."""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable
from typing import Any, Final

import h11

from quorate.shards.frontends.grpc.websocket import WebSocket, accept, frame_head, token_of, wants_socket
from quorate.shards.frontends.grpc.wire.connection import BODY_BYTES_MAX, READY_BYTES, Call, Event
from quorate.shards.frontends.grpc.wire.headers import reply_fields
from quorate.shards.frontends.grpc.wire.requests import PLAIN_PREFIX, Request

HEAD_BYTES_MAX: Final = 16 * 1024
EARLY_BYTES_MAX: Final = 64 * 1024
"""A limit on the received bytes that cannot be handled yet, such as pipelined requests. Above it, the node
stops reading from the connection."""
STEPS_PER_SLICE: Final = 128
"""The number of chunks, frames and other parser events that are handled before the node does other work."""
_FED_BYTES: Final = 8 * 1024
_PASSED_HEADERS: Final = (b"authorization", b"host", b"origin")
_ORIGIN: Final = re.compile(rb"\Ahttps?://[^/?]*/?", re.IGNORECASE)
"""Matches the scheme and host at the start of a request target in absolute form, which proxies send."""

Http = Callable[[str], tuple[int, bytes] | None]
"""A function that answers a GET request, given its path and query. It returns the status and the body, or
None if there is no such page. The body is a JSON object or plain text."""
JSON_CONTENT_TYPE: Final = b"application/json"


def answer_plain(http: Http | None, method: str, path: str) -> tuple[int, bytes]:
    """Answers a request other than POST with the page that ``http`` serves. Returns the status and the
    body."""
    if method != "GET":
        return 405, b'{"error":"only GET and POST are served"}'
    page = None if http is None else http(path)
    return (404, b'{"error":"not found"}') if page is None else page


def content_type_of(body: bytes) -> bytes:
    """Returns the content type for a response body: JSON or plain text."""
    return JSON_CONTENT_TYPE if body[:1] in (b"{", b"") else b"text/plain; charset=utf-8"


def _new_parser() -> h11.Connection:
    return h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)


class PlainHttp:
    """One connection of HTTP/1, without input or output. It is a
    :class:`~quorate.shards.frontends.grpc.link.Carrier`.
    """

    def __init__(self, may_upgrade: Callable[[Request], bool] | None = None) -> None:
        """``may_upgrade`` says whether a request may open a WebSocket; by default, each may. Other requests
        for a WebSocket become plain calls, which the caller must refuse."""
        self._may_upgrade: Final = may_upgrade
        self._http = _new_parser()
        self._is_before_request = True
        """Whether the parser has received no part of the next request yet."""
        self._socket: WebSocket | None = None
        self._in: Final = bytearray()
        self._out: Final[deque[bytes]] = deque()
        self._out_bytes = 0
        self.call: Call | None = None
        """The request that is being read or answered. Later requests wait for it."""
        self.is_open = True
        """Whether the connection stays open after all output is sent."""
        self.has_request = False
        """Whether the headers of at least one request have arrived."""
        self.has_work = False
        """Whether :meth:`advance` may make progress without more data."""

    @property
    def is_full(self) -> bool:
        """Whether the input buffer is full, so that the node should stop reading from the socket for now."""
        return len(self._in) > EARLY_BYTES_MAX

    @property
    def buffered_bytes(self) -> int:
        """The number of buffered bytes: input that is not handled yet, plus output that is not sent yet."""
        return len(self._in) + self._out_bytes

    def active_calls(self) -> list[Call]:
        """Returns the calls in progress. With HTTP/1 there is at most one."""
        return [] if self.call is None or self.call.is_over else [self.call]

    def abandon(self) -> list[Call]:
        """Stops reading and answering on this connection. Returns the calls that were in progress."""
        calls = self.active_calls()
        for call in calls:
            call.is_over = True
        self.is_open = False
        return calls

    # --- What comes in --------------------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        """Buffers received bytes for :meth:`advance`."""
        if self.is_open:
            self._in.extend(data)

    def advance(self) -> list[Event]:
        """Parses a bounded amount of the received data, and returns the resulting events."""
        events: list[Event] = []
        self.has_work = False
        try:
            for _ in range(STEPS_PER_SLICE):
                if self._out_bytes > READY_BYTES:
                    break
                if not (self.is_open and self._step(events)):
                    return events
            self.has_work = True
        except h11.RemoteProtocolError as error:
            self._refuse(error.error_status_hint, str(error))
            self._abort_calls(events)
        return events

    def _abort_calls(self, events: list[Event]) -> None:
        for call in self.abandon():
            events.append((call, None, False))

    def _refuse(self, status: int, text: str) -> None:
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            body = json.dumps({"error": text}).encode()
            headers = [(b"content-type", JSON_CONTENT_TYPE), (b"content-length", b"%d" % len(body))]
            self._send(h11.Response(status_code=status, headers=headers))
            if self.call is None or self.call.request.method != b"HEAD":
                self._send(h11.Data(body))

    def _step(self, events: list[Event]) -> bool:
        """Handles one event. Returns False if there is none for now."""
        call = self.call
        if call is not None and not call.is_over and (call.has_ended or call.held > BODY_BYTES_MAX):
            return False
        if call is not None and self._socket is not None:
            return self._step_socket(call, self._socket, events)
        event = self._http.next_event()
        if isinstance(event, h11.Request):
            self._begin(event, events)
        elif call is not None and isinstance(event, h11.Data):
            self._emit_body_piece(call, bytes(event.data), events)
        elif call is not None and isinstance(event, h11.EndOfMessage):
            call.has_ended = True
            self._emit_body_piece(call, b"", events)
            if call.is_over:
                self._end_cycle()
        elif self._in:
            self._feed(self._next_piece())
        else:
            return False
        return True

    def _feed(self, piece: bytes) -> None:
        if self._is_before_request:  # h11 rejects empty lines here, but RFC 9112, section 2.2, allows them.
            piece = piece.lstrip(b"\r\n")
        if piece:
            self._is_before_request = False
            self._http.receive_data(piece)

    def _next_piece(self) -> bytes:
        piece = bytes(self._in[:_FED_BYTES])
        del self._in[:_FED_BYTES]
        return piece

    @staticmethod
    def _emit_body_piece(call: Call, piece: bytes, events: list[Event]) -> None:
        if not call.is_over:  # The rest of a request that was answered is dropped.
            call.held += len(piece)
            events.append((call, piece, call.has_ended))

    def _begin(self, request: h11.Request, events: list[Event]) -> None:
        request_headers: dict[bytes, bytes] = dict(request.headers)
        if b"content-length" in request_headers and b"transfer-encoding" in request_headers:
            # A proxy in front of the node might disagree about where the request ends (RFC 9112, section
            # 6.1).
            raise h11.RemoteProtocolError(
                "the request has Content-Length and Transfer-Encoding: send only one"
            )
        request_headers[b"connection"] = b",".join(
            value for name, value in request.headers if name == b"connection"
        )
        path = _ORIGIN.sub(b"/", request.target)
        is_socket = request.method == b"GET" and path.startswith(b"/v3") and wants_socket(request_headers)
        headers = [
            (b":method", b"POST" if is_socket else request.method),
            (b":scheme", b"http"),
            (b":path", path),
        ]
        if is_socket:
            headers.append((b"authorization", token_of(request_headers)))
        for name, value in request_headers.items():
            if name in _PASSED_HEADERS or name.startswith(PLAIN_PREFIX):
                headers.append((name, value))
        call = Call(0, Request(headers))
        self.call, self.has_request = call, True
        if is_socket and (self._may_upgrade is None or self._may_upgrade(call.request)):
            self._upgrade(call, request_headers, events)
        elif self._http.they_are_waiting_for_100_continue:
            self._send(h11.InformationalResponse(status_code=100, headers=[]))

    def _upgrade(self, call: Call, request_headers: dict[bytes, bytes], events: list[Event]) -> None:
        headers = accept(request_headers)
        if headers is None or not isinstance(self._http.next_event(), h11.EndOfMessage):
            raise h11.RemoteProtocolError(
                "a WebSocket needs 'Connection: Upgrade', version 13, a key, and no body"
            )
        self._send(h11.InformationalResponse(status_code=101, headers=headers, reason=b"Switching Protocols"))
        call.is_socket = True
        self._socket = WebSocket()
        self._socket.receive(self._http.trailing_data[0])
        events.append((call, b"", False))

    def _step_socket(self, call: Call, socket: WebSocket, events: list[Event]) -> bool:
        result = socket.next()
        if result is None:
            if not self._in:
                return False
            socket.receive(self._next_piece())
            return True
        piece, reply = result
        self._put(reply)
        if piece:
            self._emit_body_piece(call, piece, events)
        if not socket.is_open:
            self._abort_calls(events)
        return True

    def mark_consumed(self, call: Call, size: int) -> None:
        call.held -= size

    def _end_cycle(self) -> None:
        self.call = None
        self.is_open = self._http.our_state is h11.DONE and self._http.their_state is h11.DONE
        if self.is_open:
            self._in[:0] = self._http.trailing_data[0]  # It may begin with an empty line.
            self._http, self._is_before_request = _new_parser(), True
            self.has_work = bool(self._in)

    # --- What goes out --------------------------------------------------------------------------------------

    def take(self) -> bytes:
        """Returns the next bytes to send. There may be more, so call this again until it returns no bytes."""
        parts: list[bytes] = []
        size = 0
        while self._out and size < READY_BYTES:
            parts.append(self._out.popleft())
            size += len(parts[-1])
        self._out_bytes -= size
        call = self.call
        if call is not None and call.unsent_bytes > self._out_bytes:
            call.unsent_bytes = self._out_bytes
            if not self._out and call.on_drained is not None:
                call.on_drained()
        return b"".join(parts)

    def begin_reply(self, call: Call, status: int, kind: bytes, length: int) -> None:
        call.has_begun = True
        if not call.is_over and self._socket is None:
            size = (b"transfer-encoding", b"chunked") if length < 0 else (b"content-length", b"%d" % length)
            self._send(h11.Response(status_code=status, headers=[*reply_fields(status, kind), size]))

    def write(self, call: Call, parts: list[bytes]) -> None:
        """Sends one message of the answer, as one chunk or frame: some clients parse each chunk or frame
        separately."""
        size = sum([len(part) for part in parts])
        if call.is_over or not size:
            return
        stand_in: Any = range(size)  # h11 only asks for its length.
        framed: list[Any] = [frame_head(size), stand_in]
        if self._socket is None:
            framed = self._http.send_with_data_passthrough(h11.Data(stand_in)) or []
        for piece in framed:
            if piece is stand_in:
                for part in parts:
                    self._put(part)
            else:
                self._put(piece)
        call.unsent_bytes = self._out_bytes

    def end(self, call: Call) -> None:
        if call.is_over:
            return
        call.is_over = True
        if self._socket is not None:
            self._put(self._socket.close())
            self.is_open = False
            return
        self._send(h11.EndOfMessage())
        if call.has_ended:
            self._end_cycle()

    def _send(self, event: h11.Event) -> None:
        self._put(self._http.send(event) or b"")

    def _put(self, data: bytes) -> None:
        if data:
            self._out.append(data)
            self._out_bytes += len(data)
