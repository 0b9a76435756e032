"""Certificates, TLS without input or output, and the errors of TLS connections."""

from __future__ import annotations

import errno
from typing import Final

CLOSED_EARLY: Final = "it closed the connection during the TLS handshake"
NO_TLS_TEXT: Final = (
    "it does not use TLS; connect without TLS, or start the node with --tls-cert, --tls-key and --tls-ca"
)


class TlsFailed(ConnectionError):
    """A handshake failed. ``strerror`` says why, with the remedy. ``reply`` holds any bytes, such as a TLS
    alert, that the caller must still send to the other end."""

    def __init__(self, reason: str, reply: bytes = b"") -> None:
        super().__init__(errno.EPROTO, reason)
        self.reply: Final = reply


class NotTls(TlsFailed):
    """The other end does not use TLS."""
