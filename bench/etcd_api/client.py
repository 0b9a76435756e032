"""A plain client of etcd's gRPC interface: one call at a time on a connection, and nothing hidden."""

from __future__ import annotations

import math
import select
import socket
import ssl
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Final, NamedTuple, Self
from urllib.parse import unquote
from weakref import WeakValueDictionary

import h2.config
import h2.connection
import h2.events

_READ_BYTES: Final = 1 << 16


class Answer(NamedTuple):
    """How a call ended."""

    status: int
    """0: it succeeded."""
    text: str
    """Why it failed."""
    message: bytes


class Connection:
    """A connection to one server."""

    def __init__(
        self, address: str, seconds: float = 10.0, *, tls: ssl.SSLContext | None = None, token: str = ""
    ) -> None:
        """``seconds``: the longest time without news. ``token``: what ``Authenticate`` has answered."""
        host, _, port = address.rpartition(":")
        self._authority: Final = address
        self._token: Final = token
        plain = socket.create_connection((host, int(port)), seconds)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        secured = None if tls is None else tls.wrap_socket(plain, server_hostname=host)
        self._socket: Final = secured or plain
        self.protocol: Final = None if secured is None else secured.selected_alpn_protocol()
        """What both sides have chosen for TLS."""
        self._http: Final = h2.connection.H2Connection(
            h2.config.H2Configuration(client_side=True, header_encoding=None)
        )
        self._streams: Final[WeakValueDictionary[int, Stream]] = WeakValueDictionary()
        self._http.initiate_connection()
        self._push()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def _push(self) -> None:
        self._socket.sendall(self._http.data_to_send())

    def begin(self, path: str) -> Stream:
        """Begins a call."""
        stream = self._http.get_next_available_stream_id()
        self._http.send_headers(stream, [
            (":method", "POST"), (":scheme", "http"), (":path", path), (":authority", self._authority),
            ("content-type", "application/grpc"), ("te", "trailers"),
            *([("token", self._token)] if self._token else ()),
        ])  # fmt: skip
        begun = self._streams[stream] = Stream(self, stream)
        return begun

    def call(self, path: str, message: bytes) -> Answer:
        """Makes a call with one message each way."""
        stream = self.begin(path)
        stream.send(message, is_end=True)
        messages = list(stream.messages())
        return Answer(stream.status, stream.text, messages[0] if messages else b"")

    # --- For streams ----------------------------------------------------------------------------------

    def send(self, stream: int, data: bytes, *, is_end: bool) -> None:
        """Sends data, at the pace that the server allows."""
        while data or is_end:
            size = min(self._http.local_flow_control_window(stream), self._http.max_outbound_frame_size)
            part, data = data[:size], data[size:]
            if part or not data:
                self._http.send_data(stream, part, end_stream=is_end and not data)
                is_end = is_end and bool(data)
                self._push()
            else:
                self.receive()

    def is_silent(self, seconds: float) -> bool:
        """Whether nothing arrives for so long."""
        return not select.select([self._socket], [], [], seconds)[0]

    def receive(self) -> None:
        """Waits for the next events, and gives each to its stream, whichever one is being read. Raises
        TimeoutError, and ConnectionError if the server is gone."""
        data = self._socket.recv(_READ_BYTES)
        if not data:
            raise ConnectionError("the server has closed the connection")
        events = self._http.receive_data(data)
        for event in events:
            if isinstance(event, h2.events.DataReceived) and event.flow_controlled_length:
                self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        self._push()
        for event in events:
            if isinstance(event, h2.events.ConnectionTerminated):
                raise ConnectionError("the server has ended the connection")
            stream = self._streams.get(getattr(event, "stream_id", 0))
            if stream is not None:
                stream.take(event)


class Stream:
    """A call under way."""

    def __init__(self, connection: Connection, number: int) -> None:
        self._connection: Final = connection
        self._number: Final = number
        self._data = b""
        self._has_ended = False
        self.status = -1
        self.text = ""

    def send(self, message: bytes, *, is_end: bool = False) -> None:
        """Sends a message."""
        data = b"\x00" + len(message).to_bytes(4, "big") + message
        self._connection.send(self._number, data, is_end=is_end)

    def messages(
        self, silent_s: float = math.inf, when_silent: Callable[[], object] | None = None
    ) -> Iterator[bytes]:
        """The messages of the server, until the call ends. Whenever none comes for ``silent_s`` seconds,
        ``when_silent`` is called."""
        while True:
            while len(self._data) >= 5 and len(self._data) >= (
                end := 5 + int.from_bytes(self._data[1:5], "big")
            ):
                message, self._data = self._data[5:end], self._data[end:]
                yield message
            if self._has_ended:
                return
            while when_silent is not None and self._connection.is_silent(silent_s):
                when_silent()
            self._connection.receive()

    def take(self, event: h2.events.Event) -> None:
        """Takes an event of this stream."""
        if isinstance(event, h2.events.DataReceived):
            self._data += event.data or b""
        elif isinstance(event, (h2.events.ResponseReceived, h2.events.TrailersReceived)):
            headers = dict(event.headers or ())
            if b"grpc-status" in headers:
                self.status = int(headers[b"grpc-status"])
                self.text = unquote(headers.get(b"grpc-message", b"").decode())
        elif isinstance(event, (h2.events.StreamEnded, h2.events.StreamReset)):
            self._has_ended = True
