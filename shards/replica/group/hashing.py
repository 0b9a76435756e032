"""Computes hashes of a replica's state, in small slices between rounds of normal work.

A *marker* is a log record that asks all replicas to hash their state. Its nonce says who gets the hashes, and
what to hash: all rows, or a *window* of them.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

import xxhash

from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import U32
from quorate.shards.replica.interfaces.store import StateView

ROWS_PER_SLICE: Final = 500
BYTES_PER_SLICE: Final = 1 << 20
"""One step of hashing ends after ``ROWS_PER_SLICE`` rows or this many bytes, whichever comes first."""
DIGEST_BYTES: Final = 16
_REQUESTER: Final = struct.Struct(">I16sQ")
"""The layout of the first part of a hash request (a nonce): the id of the requesting node, that node's boot
id, and the number of the request."""
_WINDOW: Final = struct.Struct(">II")
"""The layout of the optional second part of a hash request: the maximum numbers of rows and bytes to hash.
The first key to hash follows these two fields."""
PACED: Final = 1 << 63
"""The bit in a request's number that marks a background hash, which no caller waits for."""
NO_LIMIT: Final = 1 << 62


class Nonce(NamedTuple):
    """A request that asks every replica to hash its state, so that the replicas can be compared. A log record
    carries the request. The request says which node is asking, and which rows to hash."""

    node: NodeId
    boot_id: bytes
    number: int
    start: bytes = b""
    """The first key to hash."""
    rows_max: int = NO_LIMIT
    bytes_max: int = NO_LIMIT

    @property
    def is_paced(self) -> bool:
        """Whether this request to hash the state belongs to a background comparison of the replicas. No
        caller waits for such a hash, so it is computed at a limited rate."""
        return self.number & PACED != 0

    def encode(self) -> bytes:
        """Encodes this hash request. The bytes go into the ``nonce`` field of the log record that carries the
        request."""
        requester = _REQUESTER.pack(self.node, self.boot_id, self.number)
        if self.rows_max == NO_LIMIT:
            return requester
        return requester + _WINDOW.pack(self.rows_max, self.bytes_max) + self.start


def decode_nonce(nonce: bytes) -> Nonce | None:
    """Decodes a hash request from the ``nonce`` field of the log record that carries it. Returns None if the
    bytes have another format."""
    if len(nonce) < _REQUESTER.size:
        return None
    node, boot_id, number = _REQUESTER.unpack_from(nonce)
    rest = nonce[_REQUESTER.size :]
    if not rest:
        return Nonce(node, boot_id, number)
    if len(rest) < _WINDOW.size:
        return None
    rows_max, bytes_max = _WINDOW.unpack_from(rest)
    return Nonce(node, boot_id, number, start=rest[_WINDOW.size :], rows_max=rows_max, bytes_max=bytes_max)


class StateHash(NamedTuple):
    """The hash of a replica's rows at one position in the log. If two replicas report the same revision and
    digest, their hashed rows are equal."""

    nonce: bytes
    """The encoded :class:`Nonce`: the request that this hash answers."""
    revision: int
    digest: bytes
    rows: int
    following: bytes | None = None
    """The key at which the next hash should continue; None if this hash reached the end of the state."""


class HashJob:
    """Hashes a snapshot of a group's rows in small steps, to compare this replica's state with that of the
    other replicas."""

    __slots__ = (
        "_bytes_left",
        "_hash",
        "_nonce",
        "_revision",
        "_row_iterator",
        "_rows",
        "_rows_left",
        "is_paced",
        "slice_bytes",
        "slice_rows",
    )

    def __init__(self, nonce: bytes, revision: int, snapshot: StateView) -> None:
        request = decode_nonce(nonce)
        self._nonce = nonce
        self._revision = revision
        self._hash = xxhash.xxh3_128()
        self._rows = 0
        self._rows_left = NO_LIMIT if request is None else request.rows_max
        self._bytes_left = NO_LIMIT if request is None else request.bytes_max
        start = b"" if request is None else request.start
        self._row_iterator: Iterator[tuple[bytes, bytes]] = snapshot.scan(start, None)
        self.is_paced: Final = request is not None and request.is_paced
        self.slice_rows = self.slice_bytes = 0
        """The rows and bytes that the last call of :meth:`advance` hashed."""

    def advance(self) -> StateHash | None:
        """Hashes the next few hundred rows of the group's state. Returns the finished hash after the last
        requested row, and None until then."""
        update = self._hash.update
        self.slice_rows = self.slice_bytes = 0
        while self.slice_rows < ROWS_PER_SLICE and self.slice_bytes < BYTES_PER_SLICE:
            row = next(self._row_iterator, None)
            if row is None:
                return self._make_result(None)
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
                return self._make_result(key + b"\0")
        return None

    def _make_result(self, next_key: bytes | None) -> StateHash:
        return StateHash(self._nonce, self._revision, self._hash.digest(), self._rows, next_key)
