"""Lets a standby tell the active process the original address of a connection that it relays.

A standby only copies bytes, which may be encrypted by TLS, so it cannot add anything to the protocol. Instead
it sends a label first. The label is signed with a key that the active process publishes in the database, so a
client cannot forge its address. If the active process publishes no key, the standby sends no label.
"""

from __future__ import annotations

import hmac
from contextlib import suppress
from typing import Final

import trio

from quorate.shards.engine.access.audit import Caller

_MARK: Final = b"\xff"
"""The first byte of a standby's label. No protocol of any port begins with this byte."""
_SIGNATURE_BYTES: Final = 32
_HOST_BYTES: Final = 63
"""The size of the label's host field: enough for an IPv6 address with its interface name."""


def label_of(host: str, key: bytes) -> bytes:
    """Returns the signed label that a standby sends before it relays the bytes of a client at ``host``."""
    padded_host = host.encode()[:_HOST_BYTES].ljust(_HOST_BYTES)
    return _MARK + hmac.digest(key, padded_host, "sha256") + padded_host


async def read_relayed_caller(stream: trio.SocketStream, peer_identity: Caller, key: bytes) -> Caller:
    """Reads the label that a relaying standby sends first on a new connection, and returns the original
    caller that it names. Returns ``peer_identity`` if the connection has no label.

    Raises ``OSError`` if the label is signed with another key. The standby then meant to reach an earlier
    process at this address, which may belong to another cluster."""
    label, size = b"", len(_MARK) + _SIGNATURE_BYTES + _HOST_BYTES
    with suppress(OSError):  # The next read will notice the lost connection.
        if await stream.socket.recv(1, trio.socket.MSG_PEEK) == _MARK:
            while len(label) < size and (piece := await stream.socket.recv(size - len(label))):
                label += piece
    host = label[-_HOST_BYTES:].rstrip().decode(errors="replace")
    if not label:
        return peer_identity
    if not hmac.compare_digest(label, label_of(host, key)):
        raise OSError("a standby has passed on a connection that was meant for another process")
    return Caller(host, via=peer_identity.address)
