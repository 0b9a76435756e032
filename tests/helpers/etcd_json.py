"""Reads etcd's requests from JSON, all at once."""

from __future__ import annotations

from quorate.shards.frontends.etcd.wire.json_messages import JsonReader


def read_messages(kind: str, body: bytes, piece: int = 1 << 30) -> list[bytes]:
    """The encoded messages in a body that arrives in pieces of that size. Raises Failure."""
    reader, found = JsonReader(), []
    for at in range(0, len(body), piece):
        reader.unread.extend(body[at : at + piece])
        while reader.has_work:
            message = reader.step(kind)
            if message is not None:
                found.append(message)
    reader.end()
    return found
