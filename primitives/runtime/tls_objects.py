"""Accesses the certificates of a TLS connection where trio has no public API for them."""

from __future__ import annotations

from typing import Any


def ssl_object_of(stream: Any) -> Any:
    """Returns the ``ssl.SSLObject`` of a ``trio.SSLStream``. The stream itself does not expose
    ``get_verified_chain``."""
    return stream._ssl_object
