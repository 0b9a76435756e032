"""A second connection to a node, on which the calling thread waits for its own answer. The node's code calls
this a *spare* connection.

A signal handler may raise any exception in the calling thread, even an ``OSError``, and that exception must
reach the program. So the thread waits only in ``poll``, outside any ``except`` clause. An error is attributed
to the socket only if the socket is really broken.
"""

from __future__ import annotations

import select
import socket
from contextlib import suppress
from typing import Final

import trio

from quorate.primitives.errors import PermissionDenied, ProtocolError
from quorate.router.addresses import split_address
from quorate.router.client.driver import DIAL_SECONDS
from quorate.router.clocks import steady_seconds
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


class ReadConnection:
    """A second connection to a node, for direct reads. The client's thread opens it, and then only the
    calling threads use it."""

    def __init__(self, peer: tuple[str, int]) -> None:
        """``peer`` is a numeric address. Raises ``OSError``."""
        self._socket: Final = socket.socket(socket.AF_INET6 if ":" in peer[0] else socket.AF_INET)
        self._peer: Final = peer
        self._poll: Final = select.poll()
        self._poll.register(self._socket, select.POLLIN)
        self._protocol: Final = Connection(Role.CLIENT)
        self._tls: TlsSession | None = None
        self.is_ready = False
        """Whether the connection is open, and no request on it was left unanswered."""
        self.answer_count = 0

    async def open(
        self, address: str, identity: tuple[str, Credentials | None, TokenSource | None], cluster_id: bytes
    ) -> bool:
        """Connects to the node that the session has dialled as ``address``. Returns whether that succeeded. A
        failure is not reported here. If the session has the same problem, the session reports it. Otherwise
        the client works without this connection."""
        name, credentials, tokens = identity
        with trio.move_on_after(DIAL_SECONDS), suppress(OSError, PermissionDenied, ProtocolError, UseSession):
            token = "" if tokens is None else tokens.token_for(address)
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._socket.connect_ex(self._peer)  # If connecting fails, the first send reports it.
            await trio.lowlevel.wait_writable(self._socket)
            if credentials is not None:
                tls = TlsSession(credentials, split_address(address)[0])
                self._send(tls.advance(b""))
                while not tls.is_open:
                    await trio.lowlevel.wait_readable(self._socket)
                    self._send(tls.advance(self._receive()))
                self._tls = tls
            self._send(self._protocol.prepare_send(encode_hello(name, _CAPABILITIES, token)))
            payload = None
            while payload is None:
                await trio.lowlevel.wait_readable(self._socket)
                payload = self._receive_frame(FrameKind.WELCOME)
            welcome = decode_welcome(payload)
            features = accept_welcome(welcome, _CAPABILITIES).features
            self.is_ready = welcome.cluster_id == cluster_id and SPARE in features
        return self.is_ready

    def ask(self, frame: bytes, deadline: float) -> bytes:
        """Sends a frame of requests, and returns the payload of the answers. Raises :class:`UseSession` if
        the connection fails, or if no answer has arrived by the time ``deadline``."""
        self._send(self._protocol.prepare_send(frame))
        payload = None
        while payload is None:
            self._wait_readable(deadline)
            payload = self._receive_frame(FrameKind.ANSWERS)
        self.answer_count += 1
        return payload

    def _wait_readable(self, deadline: float) -> None:
        remaining_seconds = deadline - steady_seconds()
        if remaining_seconds <= 0 or not self._poll.poll(remaining_seconds * 1000):
            raise UseSession

    def _receive_frame(self, wanted_kind: int) -> bytes | None:
        """Reads from the socket once. Returns the payload of a frame of the kind ``wanted_kind`` if the data
        completes such a frame, or else None."""
        wanted_payload = None
        try:
            for kind, payload in self._protocol.receive(self._receive()):
                if kind == wanted_kind:
                    wanted_payload = payload
                # Ignore LEADERS and MAP frames, because the session's connection receives them too.
                elif kind not in (FrameKind.LEADERS, FrameKind.MAP):
                    raise UseSession
        except ProtocolError as error:
            raise UseSession from error
        return wanted_payload

    def _send(self, data: bytes) -> None:
        try:
            if self._tls is not None:
                data = self._tls.encrypt(data)
            if self._socket.send(data, _NO_SIGNAL) < len(data):
                raise UseSession
        except OSError as error:
            self._fall_back_if_broken(error)
            raise

    def _receive(self) -> bytes:
        try:
            if not (data := self._socket.recv(_RECEIVE_BYTES)):
                raise UseSession
            return data if self._tls is None else self._tls.decrypt(data)
        except OSError as error:
            self._fall_back_if_broken(error)
            raise

    def _fall_back_if_broken(self, error: OSError) -> None:
        """Raises :class:`UseSession` if ``error`` comes from the connection, and not from a signal
        handler."""
        is_broken = any(events & ~select.POLLIN for _, events in self._poll.poll(0))
        if is_broken or isinstance(error, TlsFailed):
            raise UseSession from error

    def close(self) -> None:
        """Closes the descriptor. It sends nothing, so a forked process may close its copy."""
        self.is_ready = False
        self._socket.close()
