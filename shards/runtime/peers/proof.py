"""Tracks the most recently verified certificate of a connected peer.

A connection may last for years, and TLS checks certificates only at its start. Reconnecting would lose
messages and cause elections. So the two nodes perform a TLS handshake on a second connection, a probe. The
certificates shown there then apply to the original connection.
"""

from __future__ import annotations

from typing import Final

from quorate.router.tls.tlssession import TlsSession


class VerifiedCertificate:
    """A connected peer's certificate, from the latest TLS handshake with the peer's process."""

    def __init__(self, session: TlsSession, boot_id: bytes) -> None:
        self.boot_id: Final = boot_id
        self.is_probing = False
        self.untrusted_ticks = 0
        """The number of consecutive keepalive ticks for which the certificate has been untrusted."""
        self.take(session)

    def take(self, session: TlsSession) -> None:
        """Stores the TLS session of a newer handshake with the same peer process, in place of the previous
        session."""
        self.session = session
        self._authority = session.chain()[-1]

    @property
    def distrust_reason(self) -> str:
        """The reason why the certificate is no longer trusted; empty while it is trusted. Expiry is ignored,
        because a missed renewal would otherwise close all connections at once, and all locks would be
        lost."""
        if self.session.is_ca_removed(self._authority):
            return "the CA of its certificate was removed (tls-ca); create a new one with `quorate cert`"
        return ""

    @property
    def needs_recheck(self) -> bool:
        """Whether the certificate must be verified again, in a new TLS handshake with the peer."""
        return self.session.is_outdated or bool(self.distrust_reason)
