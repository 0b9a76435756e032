"""A spare connection: a second one to a node, on which the calling thread waits for its own answer.

A signal's handler may raise anything in that thread, often ``TimeoutError``, and the program must get it. So
the thread waits only in ``poll``, where nothing is caught, and the socket itself never blocks.
"""

from __future__ import annotations

import select
import socket
from typing import Final, NoReturn

from quorate.primitives.errors import PermissionDenied, ProtocolError
from quorate.router.addresses import split_address
from quorate.router.blocking.waits import steady_seconds
from quorate.router.tls import TlsFailed
from quorate.router.tls.certificates import Credentials
from quorate.router.tls.tlssession import TlsSession
from quorate.router.tokens import TokenSource
from quorate.router.wire.connection import (
    CAPABILITIES,
    SPARE,
    Connection,
    Role,
    accept_welcome,
    decode_welcome,
    encode_hello,
    with_spare,
)
from quorate.router.wire.frames import FrameKind

_CAPABILITIES: Final = with_spare(CAPABILITIES)
_RECEIVE_BYTES: Final = 64 * 1024
_NO_SIGNAL: Final[int] = getattr(socket, "MSG_NOSIGNAL", 0)


class UseSession(Exception):
    """The read has to go through the session, which retries and reports errors."""


def _fail(error: Exception) -> NoReturn:
    if isinstance(error, TlsFailed | ProtocolError | PermissionDenied) or getattr(error, "errno", None):
        raise UseSession from error
    raise error  # The system's errors have a number, so this one is a handler's.


class Spare:
    """One such connection. It raises :class:`UseSession` if it fails, or still waits at ``until``."""

    def __init__(self, peer: tuple[str, int]) -> None:
        """``peer`` is a numeric address."""
        try:
            self._socket: Final = socket.socket(socket.AF_INET6 if ":" in peer[0] else socket.AF_INET)
        except OSError as error:
            _fail(error)
        self._peer: Final = peer
        self._poll: Final = select.poll()
        self._protocol: Final = Connection(Role.CLIENT)
        self._tls: TlsSession | None = None
        self.is_ready = False
        """Whether it is open, and no exchange was left unfinished."""

    def open(
        self,
        address: str,
        identity: tuple[str, Credentials | None, TokenSource | None],
        cluster_id: bytes,
        until: float,
    ) -> None:
        """Connects to the node that the session has dialled as ``address``."""
        name, credentials, tokens = identity
        try:
            token = "" if tokens is None else tokens.token_for(address)
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._socket.connect_ex(self._peer)  # If it fails, so does the first send.
        except (OSError, PermissionDenied) as error:
            _fail(error)
        self._poll.register(self._socket, select.POLLOUT)
        self._wait(until)
        self._poll.modify(self._socket, select.POLLIN)
        try:
            if credentials is not None:
                tls = TlsSession(credentials, split_address(address)[0])
                self._send(tls.advance(b""))
                while not tls.is_open:
                    self._send(tls.advance(self._receive(until)))
                self._tls = tls
            hello = encode_hello(name, _CAPABILITIES, token)
            welcome = decode_welcome(self.ask(hello, FrameKind.WELCOME, until))
            features = accept_welcome(welcome, _CAPABILITIES).features
        except (TlsFailed, ProtocolError) as error:
            _fail(error)
        if welcome.cluster_id != cluster_id or SPARE not in features:
            raise UseSession

    def ask(self, frame: bytes, wanted: int, until: float) -> bytes:
        """Sends a frame, and returns the payload of the reply, whose kind is ``wanted``."""
        self._send(self._protocol.sending(frame))
        found = None
        while found is None:
            data = self._receive(until)
            try:
                for kind, payload in self._protocol.receive(data):
                    if kind == wanted:
                        found = payload
                    elif kind not in (FrameKind.LEADERS, FrameKind.MAP):  # The session gets those, too.
                        raise UseSession
            except ProtocolError as error:
                _fail(error)
        return found

    def _send(self, data: bytes) -> None:
        try:
            if self._tls is not None:
                data = self._tls.encrypt(data)
            if self._socket.send(data, _NO_SIGNAL) < len(data):
                raise UseSession
        except OSError as error:
            _fail(error)

    def _wait(self, until: float) -> None:
        left = until - steady_seconds()
        if left <= 0 or not self._poll.poll(left * 1000):
            raise UseSession

    def _receive(self, until: float) -> bytes:
        self._wait(until)
        try:
            if not (data := self._socket.recv(_RECEIVE_BYTES)):
                raise UseSession
            return data if self._tls is None else self._tls.decrypt(data)
        except OSError as error:
            _fail(error)

    def close(self) -> None:
        """Closes the descriptor. It sends nothing, so a forked process may close its copy."""
        self.is_ready = False
        self._socket.close()
