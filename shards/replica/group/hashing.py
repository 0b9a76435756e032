"""Hashes of a replica's state, computed in slices beside normal work.

The nonce of a marker says who gets the hashes, and what to hash: all rows, or a *window* of them. Releases
before level 5 always hash all rows.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

import xxhash

from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import U32
from quorate.shards.replica.interfaces.store import StateView

ROWS_A_SLICE: Final = 500
BYTES_A_SLICE: Final = 1 << 20
"""A slice ends at the first of these two limits."""
DIGEST_BYTES: Final = 16
_ASKING: Final = struct.Struct(">I16sQ")
"""The node that gets the hashes, its boot id, and the number of its request."""
_WINDOW: Final = struct.Struct(">II")
"""The most rows and bytes of a window. The key at which it begins follows."""
PACED: Final = 1 << 63
"""Set in the numbers of requests that nobody waits for."""
NO_LIMIT: Final = 1 << 62


class Nonce(NamedTuple):
    """The request in a marker."""

    node: NodeId
    boot_id: bytes
    number: int
    start: bytes = b""
    """The key at which the window begins."""
    rows_max: int = NO_LIMIT
    bytes_max: int = NO_LIMIT

    @property
    def is_paced(self) -> bool:
        """Whether nobody waits for the hash, so that it may take its time."""
        return self.number & PACED != 0

    def encode(self) -> bytes:
        """The nonce for a marker."""
        asking = _ASKING.pack(self.node, self.boot_id, self.number)
        if self.rows_max == NO_LIMIT:
            return asking
        return asking + _WINDOW.pack(self.rows_max, self.bytes_max) + self.start


def decode_nonce(nonce: bytes) -> Nonce | None:
    """Decodes the request in a marker; None if it is of another form."""
    if len(nonce) < _ASKING.size:
        return None
    node, boot_id, number = _ASKING.unpack_from(nonce)
    rest = nonce[_ASKING.size :]
    if not rest:
        return Nonce(node, boot_id, number)
    if len(rest) < _WINDOW.size:
        return None
    rows_max, bytes_max = _WINDOW.unpack_from(rest)
    return Nonce(node, boot_id, number, start=rest[_WINDOW.size :], rows_max=rows_max, bytes_max=bytes_max)


class StateHash(NamedTuple):
    """The hash of a replica's state at one entry. Equal revisions and digests mean equal state."""

    nonce: bytes
    revision: int
    digest: bytes
    rows: int
    following: bytes | None = None
    """Where the next window begins; None if this one reached the end of the state."""


class HashJob:
    """Hashes one snapshot of a group's rows."""

    __slots__ = (
        "_bytes_left",
        "_hash",
        "_nonce",
        "_revision",
        "_rows",
        "_rows_left",
        "_walk",
        "is_paced",
        "slice_bytes",
        "slice_rows",
    )

    def __init__(self, nonce: bytes, revision: int, snapshot: StateView) -> None:
        asked = decode_nonce(nonce)
        self._nonce = nonce
        self._revision = revision
        self._hash = xxhash.xxh3_128()
        self._rows = 0
        self._rows_left = NO_LIMIT if asked is None else asked.rows_max
        self._bytes_left = NO_LIMIT if asked is None else asked.bytes_max
        start = b"" if asked is None else asked.start
        self._walk: Iterator[tuple[bytes, bytes]] = snapshot.scan(start, None)
        self.is_paced: Final = asked is not None and asked.is_paced
        self.slice_rows = self.slice_bytes = 0
        """The size of the last slice."""

    def advance(self) -> StateHash | None:
        """Hashes another slice of rows. Returns the result once all are done."""
        update = self._hash.update
        self.slice_rows = self.slice_bytes = 0
        while self.slice_rows < ROWS_A_SLICE and self.slice_bytes < BYTES_A_SLICE:
            row = next(self._walk, None)
            if row is None:
                return self._done(None)
            key, value = row
            update(U32.pack(len(key)))
            update(key)
            update(U32.pack(len(value)))
            update(value)
            size = len(key) + len(value)
            self.slice_rows += 1
            self.slice_bytes += size
            self._rows += 1
            self._rows_left -= 1
            self._bytes_left -= size
            if self._rows_left <= 0 or self._bytes_left <= 0:
                return self._done(key + b"\0")
        return None

    def _done(self, following: bytes | None) -> StateHash:
        return StateHash(self._nonce, self._revision, self._hash.digest(), self._rows, following)
