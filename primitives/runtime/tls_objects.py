"""Accesses the certificates of a TLS connection where Python and trio have no public API for them."""

from __future__ import annotations

import ssl
from typing import Any


def verified_chain(tls: Any) -> list[bytes]:
    """Returns the peer's verified certificate chain in DER format, from the peer's own certificate up to a
    trusted CA."""
    if hasattr(tls, "get_verified_chain"):  # From Python 3.13 on.
        return list(tls.get_verified_chain())
    chain = tls._sslobj.get_verified_chain()
    return [ssl.PEM_cert_to_DER_cert(raw.public_bytes()) for raw in chain]


def ssl_object_of(stream: Any) -> Any:
    """Returns the ``ssl.SSLObject`` of a ``trio.SSLStream``. The stream itself does not expose
    ``get_verified_chain``."""
    return stream._ssl_object
