"""The certificate by which a connected peer is known.

A connection may last for years, and TLS checks certificates only at its start. A new connection would lose
messages and cause elections. So the two nodes shake hands on a second one, a probe, and the certificates
shown there count for the first from then on.
"""

from __future__ import annotations

import math
import time
from typing import Final

from quorate.router.tls.tlssession import TlsSession
from quorate.router.tls.x509 import Certificate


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
        chain = session.chain()
        self.session = session
        self._authority = chain[-1]
        self._ends_s = min(map(_end_s, chain))

    @property
    def lapse(self) -> str:
        """Why the certificate is not valid any more; empty while it is."""
        if time.time() > self._ends_s:
            return "its certificate has expired, or that of its CA; create a new one with `quorate cert`"
        if self.session.has_lost(self._authority):
            return "the CA of its certificate was removed (tls-ca); create a new one with `quorate cert`"
        return ""

    @property
    def is_due(self) -> bool:
        """Whether the nodes should shake hands again."""
        return self.session.is_outdated or bool(self.lapse)


def _end_s(encoded: bytes) -> float:
    try:
        return Certificate(encoded).expires().timestamp()
    except ValueError:
        return math.inf  # OpenSSL has accepted it, and reads more forms of dates.
