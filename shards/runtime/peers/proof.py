"""The certificate by which a connected peer is known.

A connection may last for years, and TLS checks certificates only at its start. A new connection would lose
messages and cause elections. So the two nodes shake hands on a second one, a probe, and the certificates
shown there count for the first from then on.
"""

from __future__ import annotations

from typing import Final

from quorate.router.tls.tlssession import TlsSession


class Proof:
    """The latest TLS handshake with the process at the other end of a connection."""

    def __init__(self, session: TlsSession, boot_id: bytes) -> None:
        self.boot_id: Final = boot_id
        self.is_probing = False
        self.lapsed_beats = 0
        """For how many beats the certificate has been invalid."""
        self.take(session)

    def take(self, session: TlsSession) -> None:
        """Takes a newer handshake with the same process."""
        self.session = session
        self._authority = session.chain()[-1]

    @property
    def lapse(self) -> str:
        """Why the certificate is not trusted any more; empty while it is. Its expiry does not count: a missed
        renewal would end all connections at once, and with them all locks."""
        if self.session.has_lost(self._authority):
            return "the CA of its certificate was removed (tls-ca); create a new one with `quorate cert`"
        return ""

    @property
    def is_due(self) -> bool:
        """Whether the nodes should shake hands again."""
        return self.session.is_outdated or bool(self.lapse)
