"""A client of gRPC on the package h2, which judges what a server sends. It has no input or output."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote

import h2.config
import h2.connection
import h2.events
import h2.settings

Fields = list[tuple[bytes, bytes]]


@dataclass
class Reply:
    """What a server has sent for one call."""

    headers: dict[bytes, bytes] = field(default_factory=dict)
    """All of them, those behind the messages included."""
    messages: list[bytes] = field(default_factory=list)
    body: bytearray = field(default_factory=bytearray)
    """What is not a whole message yet."""
    has_ended: bool = False
    reset: int | None = None
    """The reason for which the server has ended the stream."""

    @property
    def status(self) -> int | None:
        """The status of the call; None while it is under way."""
        code = self.headers.get(b"grpc-status")
        return None if code is None else int(code)

    @property
    def text(self) -> str:
        """The text of a failure."""
        return unquote(self.headers.get(b"grpc-message", b"").decode())


def prefixed(message: bytes, *, is_compressed: bool = False) -> bytes:
    """A message as it is sent."""
    return bytes((is_compressed,)) + len(message).to_bytes(4, "big") + message


class GrpcClient:
    """A client's end of a connection. It raises an error of h2 if the server breaks the protocol."""

    def __init__(self, *, window: int = 65535, reads: bool = True, table: int | None = None) -> None:
        """``window``: what the server may send ahead for a call. ``reads``: whether the client takes what it
        is sent. ``table``: the size of its header table."""
        config = h2.config.H2Configuration(
            client_side=True, header_encoding=None, validate_outbound_headers=False
        )
        self.http: Final = h2.connection.H2Connection(config)
        settings = {h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window}
        if table is not None:
            settings[h2.settings.SettingCodes.HEADER_TABLE_SIZE] = table
        self.http.initiate_connection()
        self.http.update_settings(settings)
        self.reads = reads
        self.replies: Final[dict[int, Reply]] = {}
        self.goodbye: bytes | None = None
        """What the server has said when it ended the connection."""
        self._received = b""
        self._unsent: Final[dict[int, tuple[bytearray, bool]]] = {}
        """What the server's windows do not let pass yet, and whether it ends the call."""

    def begin(self, path: str, more: Fields | None = None, *, is_end: bool = False) -> int:
        """Begins a call, and returns its number."""
        stream = self.http.get_next_available_stream_id()
        headers = [
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", path.encode()),
            (b":authority", b"test"),
            (b"content-type", b"application/grpc"),
            (b"te", b"trailers"),
            *(more or []),
        ]
        self.http.send_headers(stream, headers, end_stream=is_end)
        self.replies[stream] = Reply()
        return stream

    def call(self, path: str, message: bytes, more: Fields | None = None) -> int:
        """Calls a method with one message."""
        stream = self.begin(path, more)
        self.send(stream, message, is_end=True)
        return stream

    def send(self, stream: int, message: bytes, *, is_end: bool = False) -> None:
        """Sends another message."""
        self.send_raw(stream, prefixed(message), is_end=is_end)

    def send_raw(self, stream: int, data: bytes, *, is_end: bool = False) -> None:
        """Sends data that need not be a message."""
        rest, _ = self._unsent.pop(stream, (bytearray(), False))
        self._unsent[stream] = rest + data, is_end
        self._pump()

    def _pump(self) -> None:
        for stream, (rest, is_end) in list(self._unsent.items()):
            while rest or is_end:
                size = min(len(rest), self.http.local_flow_control_window(stream), 16384)
                if rest and not size:
                    break
                is_last = is_end and size == len(rest)
                self.http.send_data(stream, bytes(rest[:size]), end_stream=is_last)
                del rest[:size]
                if is_last:
                    break
            if not rest:
                del self._unsent[stream]

    def take(self) -> bytes:
        """What there is to send."""
        return self.http.data_to_send()

    def receive(self, data: bytes) -> None:
        """Handles what the server has sent."""
        self._received += data
        while len(self._received) >= 9:
            end = 9 + int.from_bytes(self._received[:3], "big")
            if len(self._received) < end:
                break
            frame, self._received = self._received[:end], self._received[end:]
            if frame[3] == 7:  # After GOAWAY, h2 takes nothing more, although calls under way go on.
                self.goodbye = frame[17:]
            else:
                self._receive_frame(frame)
        self._pump()

    def _receive_frame(self, frame: bytes) -> None:
        for event in self.http.receive_data(frame):
            reply = self.replies.get(getattr(event, "stream_id", None) or 0)
            if reply is None:
                continue
            if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                reply.headers.update(event.headers)
            elif isinstance(event, h2.events.DataReceived):
                reply.body += event.data
                if self.reads and event.flow_controlled_length:
                    self.http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, h2.events.StreamEnded):
                reply.has_ended = True
            elif isinstance(event, h2.events.StreamReset):
                reply.reset = event.error_code
                self._unsent.pop(event.stream_id, None)
            if reply.headers.get(b"content-type") == b"application/grpc":
                self._find_messages(reply)

    @staticmethod
    def _find_messages(reply: Reply) -> None:
        while len(reply.body) >= 5 and len(reply.body) >= 5 + int.from_bytes(reply.body[1:5], "big"):
            end = 5 + int.from_bytes(reply.body[1:5], "big")
            reply.messages.append(bytes(reply.body[5:end]))
            del reply.body[:end]
