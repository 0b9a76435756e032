"""Connections for programs that run on asyncio. Their bytes go through the event loop's own transport."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable
from typing import Any, Final, cast

from quorate.router.addresses import split_address
from quorate.router.links.dialing import QUEUE_BYTES_MAX, format_os_error, open_socket
from quorate.router.tls import CLOSED_EARLY, NotTls, TlsFailed
from quorate.router.tls.certificates import Credentials
from quorate.router.tls.tlssession import TlsSession


def is_running_in(loop: asyncio.AbstractEventLoop) -> bool:
    """Returns whether the caller is running in ``loop``. If not, the caller may be in another thread, or
    Python may be closing a coroutine that the program has abandoned."""
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:
        return False


class AsyncioLink(asyncio.Protocol):
    """One end of a connection. It reports received data and the end of the connection through callbacks."""

    def __init__(self) -> None:
        self._transport: asyncio.Transport | None = None
        self._on_data: Callable[[bytes], None] | None = None
        self._on_ended: Callable[[str], None] | None = None
        self._early_data: list[bytes] = []
        self._close_reason: str | None = None
        self.closed: Final[asyncio.Future[None]] = asyncio.get_running_loop().create_future()
        """A future that completes once the socket is closed."""

    def start(self, on_data: Callable[[bytes], None], on_ended: Callable[[str], None]) -> None:
        """Sets the link's callbacks. ``on_data`` is called with all received data. ``on_ended`` is called
        once, with the reason, when the other end or the network has ended the connection. Neither callback
        may raise."""
        self._on_data, self._on_ended = on_data, on_ended
        early_data, self._early_data = self._early_data, []
        for data in early_data:
            on_data(data)
        if self.closed.done():
            on_ended(self._close_reason or "closed")

    def send(self, data: bytes) -> bool:
        """Sends ``data`` or queues it; never blocks. Returns False if the connection is gone, or is aborted
        because too much unsent data is queued."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return False
        transport.write(data)
        queued_bytes = transport.get_write_buffer_size()
        if queued_bytes > QUEUE_BYTES_MAX:
            self._close_reason = f"the other end does not read: {queued_bytes} bytes wait to be sent"
            transport.abort()
            return False
        return True

    def close(self) -> None:
        """Closes the connection, and drops unsent data. The callback for the end of the connection runs soon
        afterwards."""
        if self._transport is not None:
            self._transport.abort()

    def fileno(self) -> int:
        """The socket's descriptor; -1 if it is closed."""
        sock: Any = None if self._transport is None else self._transport.get_extra_info("socket")
        return -1 if sock is None else int(sock.fileno())

    # --- Called by the event loop ---------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self._on_data is None:
            self._early_data.append(data)
        else:
            self._on_data(data)

    def connection_lost(self, error: Exception | None) -> None:
        if self._close_reason is None:
            self._close_reason = "the other end closed the connection"
            if isinstance(error, OSError):
                self._close_reason = format_os_error(error)
        self.closed.set_result(None)
        if self._on_ended is not None:
            self._on_ended(self._close_reason)


class TlsLink(AsyncioLink):
    """A link whose bytes are encrypted."""

    def __init__(self, session: TlsSession) -> None:
        super().__init__()
        self._session: Final = session
        self.handshake_done: Final[asyncio.Future[None]] = asyncio.get_running_loop().create_future()
        """A future that completes with the TLS handshake. It raises :class:`TlsFailed` if the handshake
        fails."""

    def send(self, data: bytes) -> bool:
        try:
            return super().send(self._session.encrypt(data))
        except TlsFailed:  # The event loop is about to report why the connection has ended.
            return False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        super().send(self._session.advance(b""))

    def data_received(self, data: bytes) -> None:
        try:
            if not self._session.is_open:
                super().send(self._session.advance(data))
                if not self._session.is_open:
                    return
                self._finish_handshake(None)
                data = b""  # Frames may have come with the end of the handshake.
            data = self._session.decrypt(data)
        except TlsFailed as failure:
            self._close_reason = format_os_error(failure)
            super().send(failure.reply)
            self._finish_handshake(failure)
            if self._transport is not None:
                self._transport.close()
            return
        if data:
            super().data_received(data)

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self._finish_handshake(TlsFailed(CLOSED_EARLY))

    def _finish_handshake(self, failure: TlsFailed | None) -> None:
        if self.handshake_done.done():
            return
        if failure is None:
            self.handshake_done.set_result(None)
        else:
            self.handshake_done.set_exception(failure)


async def make_link(sock: socket.socket) -> AsyncioLink:
    """Creates a link over a connected socket. The link closes the socket when it ends."""
    _, link = await asyncio.get_running_loop().create_connection(AsyncioLink, sock=sock)
    return link


async def _make_tls_link(sock: socket.socket, credentials: Credentials, host: str) -> AsyncioLink:
    """Creates a TLS link over a connected socket, and waits for the handshake. Raises :class:`TlsFailed`."""
    _, link = await asyncio.get_running_loop().create_connection(
        lambda: TlsLink(TlsSession(credentials, host)), sock=sock
    )
    try:
        await link.handshake_done
    except BaseException:
        link.close()
        raise
    return link


async def dial_tcp(address: str, timeout_s: float, credentials: Credentials | None = None) -> AsyncioLink:
    """Connects to the node at ``host:port``, with TLS if there are ``credentials``. Raises ``OSError`` with a
    readable ``strerror``, and ``TimeoutError`` after ``timeout_s``."""
    try:
        host, port = split_address(address)
    except ValueError as error:  # A node may advertise an invalid address.
        raise OSError(errno.EINVAL, str(error)) from error
    sock = await open_socket(host, port, timeout_s)
    if credentials is None:
        return await make_link(sock)
    try:
        return await _make_tls_link(sock, credentials, host)
    except NotTls:
        if not credentials.allows_plaintext:
            raise
    return await make_link(await open_socket(host, port, timeout_s))
