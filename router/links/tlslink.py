"""TLS between a :class:`~quorate.router.links.link.SocketLink` and its socket, under trio."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, TypeVar

import trio

from quorate.router.links.network import NetworkStream, Transfer
from quorate.router.tls import CLOSED_EARLY, NotTls, TlsFailed
from quorate.router.tls.certificates import Credentials
from quorate.router.tls.tlsrecords import TlsRecords
from quorate.router.tls.tlssession import HANDSHAKE_BYTES_MAX, TlsSession
from quorate.router.tls.x509 import Certificate

S = TypeVar("S", bound=NetworkStream)

NEEDS_TLS: Final = (
    "it accepts TLS only; connect with a CA, a certificate and its key (tls-ca, tls-cert, tls-key)"
)
LINGER_S: Final = 1.0
"""How long a node waits for a refused client to close the connection."""
_READ_BYTES: Final = 16 * 1024
_HANDSHAKE_RECORD: Final = b"\x16"
"""The first byte of a TLS connection."""


class TlsTransfer:
    """Reads and writes the bytes of one connection in TLS records. It implements
    :class:`~quorate.router.links.network.Transfer` with one extra rule. After :meth:`writev` has raised
    ``BlockingIOError``, the next call must begin with the same data, because that data is already
    encrypted."""

    __slots__ = ("_records", "_transfer", "read", "session", "wait_writable", "writev")

    def __init__(self, session: TlsSession, transfer: Transfer) -> None:
        """``transfer`` reads and writes the encrypted bytes. The handshake of ``session`` must be complete.
        Call :meth:`wait_readable` before a poller watches the socket: data may have arrived with the end of
        the handshake."""
        self.session: Final = session
        self._transfer: Final = transfer
        self._records: Final = TlsRecords(session, transfer.writev, transfer.read)
        self.writev: Final = self._records.writev
        self.read: Final = self._records.read
        self.wait_writable: Final = transfer.wait_writable

    def wait_readable(self, descriptor: int, /) -> Coroutine[Any, Any, None]:
        # Clients call this for every packet, so it returns the inner coroutine to save the cost of a wrapper.
        return (
            self._let_others_run()
            if self._records.has_early_data
            else self._transfer.wait_readable(descriptor)
        )

    @staticmethod
    async def _let_others_run() -> None:
        await trio.lowlevel.checkpoint()


async def handshake_tls(
    stream: Any,
    transfer: Transfer,
    credentials: Credentials,
    host: str | None = None,
    *,
    accepts_tokens: bool = False,
    is_for_etcd: bool = False,
) -> TlsTransfer:
    """Performs the TLS handshake on ``stream``; see :class:`TlsSession` for the arguments. Returns the
    :class:`TlsTransfer` through which a link reads and writes the stream. Raises ``OSError``, with the reason
    in plain words as ``strerror``, and leaves the stream open. May be cancelled."""
    session = TlsSession(credentials, host, accepts_tokens=accepts_tokens, is_for_etcd=is_for_etcd)
    descriptor = stream.socket.fileno()
    data = b""
    try:
        while True:
            reply = session.advance(data)
            if reply:
                await _send(transfer, descriptor, reply)
            if session.is_open:
                return TlsTransfer(session, transfer)
            data = await _receive(transfer, descriptor)
            if not data:
                raise TlsFailed(CLOSED_EARLY)
    except TlsFailed as failure:
        if failure.reply:
            with suppress(OSError):  # The other end may have closed without waiting for our TLS alert.
                await _send(transfer, descriptor, failure.reply)
        raise


async def dial_secured(
    dial: Callable[[], Awaitable[S]], transfer: Transfer, credentials: Credentials | None, host: str
) -> tuple[S, Transfer]:
    """Connects to ``host`` by calling ``dial``, with TLS if there are ``credentials``. Returns the stream,
    and the ``Transfer`` through which a link reads and writes it. Raises ``OSError`` with a readable
    ``strerror``."""
    stream = await dial()
    if credentials is None:
        return stream, transfer
    try:
        return stream, await handshake_tls(stream, transfer, credentials, host)
    except BaseException as error:
        stream.socket.close()
        if not (isinstance(error, NotTls) and credentials.allows_plaintext):
            raise
    return await dial(), transfer


async def accept_secured(
    stream: Any,
    transfer: Transfer,
    credentials: Credentials,
    limit_s: float,
    *,
    refused: Callable[[str], bytes],
    check: Callable[[Certificate | None], str | None] | None = None,
    accepts_tokens: bool = False,
    is_for_etcd: bool = False,
) -> Transfer:
    """Performs the server's side of the TLS handshake within ``limit_s``. Returns the ``Transfer`` through
    which a link reads and writes the stream. ``check`` returns the reason to refuse a certificate, or None.
    ``refused`` encodes such a reason as a frame for the other end. See :class:`TlsSession` for
    ``accepts_tokens`` and ``is_for_etcd``. If the connection is refused or lost, closes it and raises
    ``OSError``."""
    try:
        with trio.move_on_after(limit_s):
            first_byte = await stream.socket.recv(1, trio.socket.MSG_PEEK)
            if first_byte != _HANDSHAKE_RECORD:
                if not first_byte or credentials.allows_plaintext:
                    return transfer  # If the stream has ended, the link notices that at its first read.
                await _send(transfer, stream.socket.fileno(), refused(NEEDS_TLS))
                raise NotTls("it does not use TLS")
            tls_transfer = await handshake_tls(
                stream, transfer, credentials, accepts_tokens=accepts_tokens, is_for_etcd=is_for_etcd
            )
            objection = None if check is None else check(tls_transfer.session.certificate)
            objection = tls_transfer.session.objection or objection
            if objection:
                await _send(tls_transfer, stream.socket.fileno(), refused(objection))
                raise TlsFailed(objection)
            return tls_transfer
        raise TlsFailed(f"it sent no TLS handshake within {limit_s:g} s")
    except OSError:
        try:
            await drain_before_close(stream, transfer)
        finally:
            stream.socket.close()
        raise
    except BaseException:
        stream.socket.close()
        raise


async def drain_before_close(stream: Any, transfer: Transfer) -> None:
    """Shuts down writing on a refused connection and discards its input, so that the other end can read the
    refusal. Closing a socket with unread input would make the system drop the data that we sent."""
    descriptor = stream.socket.fileno()
    with suppress(OSError, trio.ClosedResourceError), trio.move_on_after(LINGER_S):
        stream.socket.shutdown(trio.socket.SHUT_WR)
        received_bytes = 0
        while received_bytes < HANDSHAKE_BYTES_MAX and (data := await _receive(transfer, descriptor)):
            received_bytes += len(data)


async def _receive(transfer: Transfer, descriptor: int) -> bytes:
    while True:
        await transfer.wait_readable(descriptor)
        with suppress(BlockingIOError):
            return transfer.read(descriptor, _READ_BYTES)


async def _send(transfer: Transfer, descriptor: int, data: bytes) -> None:
    rest = memoryview(data)
    while rest:
        try:
            rest = rest[transfer.writev(descriptor, [rest]) :]
        except BlockingIOError:
            await transfer.wait_writable(descriptor)
