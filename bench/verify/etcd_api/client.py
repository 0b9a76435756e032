"""A minimal client for etcd's gRPC interface. It uses no threads, and never retries."""

from __future__ import annotations

import math
import select
import socket
import ssl
from collections.abc import Callable, Iterator, Mapping
from types import TracebackType
from typing import Final, NamedTuple, Self
from urllib.parse import unquote
from weakref import WeakValueDictionary

import h2.config
import h2.connection
import h2.events
import h2.settings

_READ_BYTES: Final = 1 << 16
_WIDE_WINDOW_BYTES: Final = 1 << 30


class Answer(NamedTuple):
    """The result of a gRPC call: its status, error text and response message."""

    status: int
    """The gRPC status code; 0 means success."""
    text: str
    """The error message, if the call failed."""
    message: bytes


class EtcdConnection:
    """A connection to one server."""

    def __init__(
        self, address: str, seconds: float = 10.0, *, tls: ssl.SSLContext | None = None, token: str = ""
    ) -> None:
        """``seconds`` is the timeout of each wait for the server. ``token`` is the token that
        ``Authenticate`` returned."""
        host, _, port = address.rpartition(":")
        self._authority: Final = address
        self._token: Final = token
        plain = socket.create_connection((host, int(port)), seconds)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        secured = None if tls is None else tls.wrap_socket(plain, server_hostname=host)
        self._socket: Final = secured or plain
        self.protocol: Final = None if secured is None else secured.selected_alpn_protocol()
        """The protocol that ALPN has negotiated."""
        self._http: Final = h2.connection.H2Connection(
            h2.config.H2Configuration(client_side=True, header_encoding=None)
        )
        self._streams: Final[WeakValueDictionary[int, Stream]] = WeakValueDictionary()
        self._seconds: Final = seconds
        self._http.initiate_connection()
        self._flush()

    def widen_window(self) -> None:
        """Enlarges the HTTP/2 flow-control windows, so that the server need not wait for this client. gRPC's
        own clients do this on a fast link."""
        self._http.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: _WIDE_WINDOW_BYTES})
        self._http.increment_flow_control_window(_WIDE_WINDOW_BYTES)
        self._flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def _flush(self) -> None:
        """Sends all pending data. Reads while the socket is not writable, since the server may be blocked
        until this client reads."""
        while unsent := memoryview(self._http.data_to_send()):
            while unsent:
                readable, writable, _ = select.select([self._socket], [self._socket], [], self._seconds)
                if writable:
                    unsent = unsent[self._socket.send(unsent) :]
                elif readable:
                    self._read()
                else:
                    raise TimeoutError("the server does not read")

    def begin(self, path: str, metadata: Mapping[str, str] | None = None) -> Stream:
        """Begins a call."""
        stream = self._http.get_next_available_stream_id()
        self._http.send_headers(
            stream,
            [
                (":method", "POST"),
                (":scheme", "http"),
                (":path", path),
                (":authority", self._authority),
                ("content-type", "application/grpc"),
                ("te", "trailers"),
                *([("token", self._token)] if self._token else ()),
                *(metadata or {}).items(),
            ],
        )
        call = self._streams[stream] = Stream(self, stream)
        return call

    def call(self, path: str, message: bytes) -> Answer:
        """Makes a call with one message each way."""
        stream = self.begin(path)
        stream.send(message, is_end=True)
        messages = list(stream.messages())
        return Answer(stream.status, stream.text, messages[0] if messages else b"")

    # --- For streams ----------------------------------------------------------------------------------

    def send(self, stream: int, data: bytes, *, is_end: bool) -> None:
        """Sends data, at the pace that the server allows. Stops if the server ends the call."""
        rest, call = memoryview(data), self._streams[stream]
        while (rest or is_end) and not call.has_ended:
            window = max(self._http.local_flow_control_window(stream), 0)
            size = min(window, self._http.max_outbound_frame_size)
            part, rest = rest[:size], rest[size:]
            if part or not rest:
                self._http.send_data(stream, bytes(part), end_stream=is_end and not rest)
                is_end = is_end and bool(rest)
                self._flush()
            else:
                self.receive()

    def is_silent(self, seconds: float) -> bool:
        """Returns whether no data arrives within ``seconds``."""
        return not select.select([self._socket], [], [], seconds)[0]

    def receive(self) -> None:
        """Waits for the next HTTP/2 events, and passes each to its own stream. Raises TimeoutError, or
        ConnectionError if the server has closed the connection."""
        self._read()
        self._flush()

    def _read(self) -> None:
        data = self._socket.recv(_READ_BYTES)
        if not data:
            raise ConnectionError("the server has closed the connection")
        for event in self._http.receive_data(data):
            if isinstance(event, h2.events.DataReceived) and event.flow_controlled_length:
                self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            if isinstance(event, h2.events.ConnectionTerminated):
                raise ConnectionError("the server has ended the connection")
            stream = self._streams.get(getattr(event, "stream_id", 0))
            if stream is not None:
                stream.take(event)


class Stream:
    """A gRPC call in progress."""

    def __init__(self, connection: EtcdConnection, number: int) -> None:
        self._connection: Final = connection
        self._number: Final = number
        self._data: Final = bytearray()
        self.has_ended = False
        self.status = -1
        self.text = ""

    def send(self, message: bytes, *, is_end: bool = False) -> None:
        """Sends a message."""
        data = b"\x00" + len(message).to_bytes(4, "big") + message
        self._connection.send(self._number, data, is_end=is_end)

    def end(self) -> None:
        """Tells the server that no more messages follow."""
        self._connection.send(self._number, b"", is_end=True)

    def drain_messages(self) -> Iterator[bytes]:
        """Takes the messages that have arrived, without waiting for others."""
        data = self._data
        while len(data) >= 5 and len(data) >= (end := 5 + int.from_bytes(data[1:5], "big")):
            message = bytes(data[5:end])
            del data[:end]
            yield message

    def messages(
        self, silent_s: float = math.inf, when_silent: Callable[[], object] | None = None
    ) -> Iterator[bytes]:
        """Yields the server's messages until the call ends. Calls ``when_silent`` whenever no message has
        arrived for ``silent_s`` seconds."""
        while True:
            yield from self.drain_messages()
            if self.has_ended:
                return
            while when_silent is not None and self._connection.is_silent(silent_s):
                when_silent()
            self._connection.receive()

    def take(self, event: h2.events.Event) -> None:
        """Handles an HTTP/2 event of this stream."""
        if isinstance(event, h2.events.DataReceived):
            self._data.extend(event.data or b"")
        elif isinstance(event, (h2.events.ResponseReceived, h2.events.TrailersReceived)):
            headers = dict(event.headers or ())
            if b"grpc-status" in headers:
                self.status = int(headers[b"grpc-status"])
                self.text = unquote(headers.get(b"grpc-message", b"").decode())
        elif isinstance(event, (h2.events.StreamEnded, h2.events.StreamReset)):
            self.has_ended = True
