"""TLS without input or output. Nodes and all kinds of clients share it.

:mod:`quorate.router.links.tlslink` puts a :class:`TlsSession` between a link and its socket under trio, and
:mod:`quorate.router.links.asynciolink` does so under asyncio. Plaintext connections do not pass through here.
"""

from __future__ import annotations

import ssl
from typing import Final

from quorate.router.tls import NO_TLS_TEXT, NotTls, TlsFailed
from quorate.router.tls.certificates import NODE_REVOKED, REVOKED, Credentials, explain_tls_error
from quorate.router.tls.x509 import Certificate

HANDSHAKE_BYTES_MAX: Final = 64 * 1024
"""The maximum number of bytes that a node reads from an incoming connection before the client's greeting is
complete."""
_RECORD_BYTES: Final = 16 * 1024
"""The maximum size of the data in one TLS record. We pass no more than this to OpenSSL at a time, since its
buffers never shrink."""
_RECORD_TYPES: Final = frozenset(range(20, 25))
"""The possible first bytes of a TLS record. A plaintext Quorate frame begins with 0."""
_NOT_A_NODE: Final = (
    "its certificate is not a node's, since it lacks server authentication in its extended key usage; "
    "create one with `quorate cert node`"
)


class TlsSession:
    """One end of a TLS connection."""

    __slots__ = (
        "_credentials",
        "_fault",
        "_handshake_context",
        "_has_ca",
        "_host",
        "_incoming",
        "_is_trusted",
        "_outgoing",
        "_received_bytes",
        "_tls",
        "certificate",
        "has_ended",
        "is_open",
    )

    def __init__(
        self,
        credentials: Credentials,
        host: str | None,
        *,
        accepts_tokens: bool = False,
        is_for_etcd: bool = False,
    ) -> None:
        """``host`` is the host that this end has dialled, which the other end's certificate must name. It is
        None if this end is a node that accepted the connection. If ``accepts_tokens`` is true and the
        credentials also accept tokens, the other end may connect without a certificate. The caller must then
        check its token. ``is_for_etcd`` says that the other end has connected to the etcd API."""
        self._credentials: Final = credentials
        self._handshake_context: Final = credentials.dialling
        """The credentials' SSL context for outgoing connections, as it was when the handshake began.
        Reloading the certificate files replaces that context, so a comparison shows whether they were
        reloaded."""
        self._host: Final = host
        self._has_ca: Final = credentials.files.ca is not None
        self._incoming: Final = ssl.MemoryBIO()
        self._outgoing: Final = ssl.MemoryBIO()
        accepting = credentials.accepting_clients if accepts_tokens else credentials.accepting
        if is_for_etcd:
            accepting = credentials.accepting_etcd
        context = accepting if host is None else credentials.dialling
        self._tls: Final = context.wrap_bio(
            self._incoming, self._outgoing, server_side=host is None, server_hostname=host
        )
        self._received_bytes = 0
        """The number of bytes received before the other end was trusted."""
        self._is_trusted = host is not None
        self.certificate: Certificate | None = None
        """The other end's certificate, once the handshake is complete; None if it presented none."""
        self._fault = ""
        """The problem with the other end's certificate, or an empty string. The certificate may be
        unreadable. Or this end has dialled a node, and got a certificate that is not a node's."""
        self.is_open = False
        """Whether the handshake is complete."""
        self.has_ended = False
        """Whether the other end has signalled that it sends no more data."""

    def advance(self, data: bytes) -> bytes:
        """Continues the handshake with the received ``data``, which is empty on the first call. Returns the
        bytes to send. Raises :class:`TlsFailed`."""
        if data and not self._received_bytes and data[0] not in _RECORD_TYPES:
            raise NotTls(NO_TLS_TEXT)
        self._received_bytes += len(data)
        if self._received_bytes > HANDSHAKE_BYTES_MAX:
            raise TlsFailed(f"its TLS handshake has more than {HANDSHAKE_BYTES_MAX} bytes")
        self._incoming.write(data)
        try:
            self._tls.do_handshake()
            self._read_certificate()
            if self._host is not None and self.objection:
                raise TlsFailed(self.objection)
            self.is_open = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            raise TlsFailed(
                explain_tls_error(error, self._host, has_ca=self._has_ca), self._outgoing.read()
            ) from error
        return self._outgoing.read()

    def trust(self) -> None:
        """Lifts the limit on received bytes, because the client has now identified itself."""
        self._is_trusted = True

    def encrypt(self, data: bytes | memoryview) -> bytes:
        """Returns ``data`` in records that are as large as possible. Raises :class:`TlsFailed` if the other
        end has ended the connection."""
        if len(data) <= _RECORD_BYTES:
            return self._encrypt(data)
        view = memoryview(data)
        pieces = [view[offset : offset + _RECORD_BYTES] for offset in range(0, len(view), _RECORD_BYTES)]
        return b"".join([self._encrypt(piece) for piece in pieces])

    def _encrypt(self, data: bytes | memoryview) -> bytes:
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            raise TlsFailed("the other end closed the connection") from error
        return self._outgoing.read()

    def decrypt(self, data: bytes) -> bytes:
        """Decrypts received ``data``. Returns the plaintext of all records that are now complete, which may
        be empty. Raises :class:`TlsFailed`."""
        if not self._is_trusted:
            if self._received_bytes > HANDSHAKE_BYTES_MAX:
                raise TlsFailed(f"it has sent more than {HANDSHAKE_BYTES_MAX} bytes before its greeting")
            self._received_bytes += len(data)
        if len(data) <= _RECORD_BYTES:
            return self._decrypt(data)
        parts: list[bytes] = []
        for offset in range(0, len(data), _RECORD_BYTES):
            if not self.has_ended:
                parts.append(self._decrypt(data[offset : offset + _RECORD_BYTES]))
        return b"".join(parts)

    def _decrypt(self, data: bytes) -> bytes:
        self._incoming.write(data)
        first_part = self._read_record()
        if not first_part or not self._incoming.pending:  # The common case: only one record has arrived.
            return first_part
        parts = [first_part]
        while self._incoming.pending:
            part = self._read_record()
            if not part:
                break
            parts.append(part)
        return b"".join(parts)

    def _read_record(self) -> bytes:
        """Returns the plaintext of the next record; empty if that record is incomplete or closes the
        connection."""
        try:
            data: bytes = self._tls.read(_RECORD_BYTES)
        except ssl.SSLWantReadError:
            return b""
        except ssl.SSLError as error:
            raise TlsFailed(
                explain_tls_error(error, self._host, has_ca=self._has_ca), self._outgoing.read()
            ) from error
        self.has_ended = not data
        return data

    @property
    def is_revoked(self) -> bool:
        """Whether the CA has revoked the other end's certificate, as far as this end knows now."""
        return self.certificate is not None and self._credentials.is_revoked(self.certificate)

    @property
    def objection(self) -> str:
        """The reason to refuse the other end's certificate although OpenSSL has accepted it; empty if there
        is none."""
        if self.is_revoked:
            return REVOKED if self._host is None else NODE_REVOKED
        return self._fault

    @property
    def is_outdated(self) -> bool:
        """Whether this end has reloaded its certificate files since the handshake began."""
        return self._handshake_context is not self._credentials.dialling

    def chain(self) -> list[bytes]:
        """Returns the other end's certificate, followed by the CAs in its chain, in DER format."""
        return self._tls.get_verified_chain()

    def is_ca_removed(self, authority: bytes) -> bool:
        """Whether the CA ``authority``, in DER format, was removed from this end's CA file since the
        handshake."""
        return (
            self.is_outdated
            and authority in self._handshake_context.get_ca_certs(binary_form=True)
            and authority not in self._credentials.dialling.get_ca_certs(binary_form=True)
        )

    def _read_certificate(self) -> None:
        try:
            self.certificate = self._credentials.read_peer_certificate(self._tls)
        except ValueError as error:
            self._fault = str(error)
            return
        # If a certificate has no extended key usage, OpenSSL accepts it as a server certificate. Quorate
        # treats it as a client certificate.
        is_node = self.certificate is not None and self.certificate.is_for_servers
        if self._host is not None and self._credentials.is_of_node and not is_node:
            self._fault = _NOT_A_NODE
