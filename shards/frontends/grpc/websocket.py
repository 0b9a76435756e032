"""The server's end of a WebSocket (RFC 6455), without I/O. It follows etcd's gateway: each client message is
one line of the request body, and each JSON object of the response is one message."""

from __future__ import annotations

from typing import Final

from wsproto.connection import Connection, ConnectionType
from wsproto.events import CloseConnection, Message, Ping
from wsproto.utilities import generate_accept_token

_PROTOCOL: Final = b"sec-websocket-protocol"
_BEARER: Final = b"bearer"
_WHOLE_TEXT: Final = b"\x81"
_NORMAL: Final = 1000


def wants_socket(headers: dict[bytes, bytes]) -> bool:
    """Whether a request asks for a WebSocket."""
    return headers.get(b"upgrade", b"").lower() == b"websocket"


def token_of(headers: dict[bytes, bytes]) -> bytes:
    """Returns the token from the subprotocol list ``Bearer, TOKEN``, or empty bytes if there is none.
    Browsers use this because they cannot set headers on a WebSocket."""
    first, _, token = headers.get(_PROTOCOL, b"").partition(b",")
    return token.strip() if first.strip().lower() == _BEARER else b""


def accept(headers: dict[bytes, bytes]) -> list[tuple[bytes, bytes]] | None:
    """Returns the response headers that accept a WebSocket handshake, or None if the request is invalid."""
    key = headers.get(b"sec-websocket-key")
    options = [one.strip() for one in headers.get(b"connection", b"").lower().split(b",")]
    # The key is only echoed, so its form is not checked: scripts often send one of another length.
    if not key or b"upgrade" not in options or headers.get(b"sec-websocket-version") != b"13":
        return None
    answer = [
        (b"Upgrade", b"websocket"),
        (b"Connection", b"Upgrade"),
        (b"Sec-WebSocket-Accept", generate_accept_token(key)),
    ]
    scheme = headers.get(_PROTOCOL, b"")[: len(_BEARER)]
    if scheme.lower() == _BEARER:  # A browser accepts only its own spelling.
        answer.append((b"Sec-WebSocket-Protocol", scheme))
    return answer


def frame_head(size: int) -> bytes:
    """Returns the header of a text frame of ``size`` bytes. It is built by hand because ``wsproto`` would
    copy the text, however large it is."""
    if size < 126:
        return _WHOLE_TEXT + size.to_bytes(1, "big")
    if size < 1 << 16:
        return _WHOLE_TEXT + b"\x7e" + size.to_bytes(2, "big")
    return _WHOLE_TEXT + b"\x7f" + size.to_bytes(8, "big")


class WebSocket:
    """Parses and encodes the frames of a WebSocket after its handshake."""

    def __init__(self) -> None:
        self._frames: Final = Connection(ConnectionType.SERVER)
        self.is_open = True

    def receive(self, data: bytes) -> None:
        """Buffers received bytes for :meth:`next`."""
        self._frames.receive_data(data)

    def next(self) -> tuple[bytes, bytes] | None:
        """Handles the next frame, or the part of it that has arrived. Returns a piece of the request body and
        the bytes to send in reply; either may be empty. Returns None if more data must arrive first."""
        event = next(self._frames.events(), None)
        if event is None:
            return None
        if isinstance(event, Message):
            piece = event.data.encode() if isinstance(event.data, str) else bytes(event.data)
            return (piece + b"\n" if event.message_finished else piece), b""
        if isinstance(event, Ping):
            return b"", self._frames.send(event.response())
        if isinstance(event, CloseConnection):  # Also for a frame that breaks the protocol.
            self.is_open = False
            return b"", self._frames.send(event.response())
        return b"", b""

    def close(self) -> bytes:
        """Closes the WebSocket, and returns the close frame to send."""
        self.is_open = False
        return self._frames.send(CloseConnection(_NORMAL))
