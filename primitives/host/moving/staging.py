"""Encodes the rows that a slot move sends between groups, and buffers them in the target group.

The body of a STAGE record is a series of changes, each of which sets a row, removes a row or removes a range
of rows. Chunk 0 begins with the slots and their new epochs. Staged rows are written under their final keys,
since nothing else uses these keys until the group owns the slots. So ACTIVATE copies no rows.
"""

from __future__ import annotations

import struct
from collections.abc import Container, Iterator
from hashlib import blake2b
from typing import Final

from quorate.primitives.host.rows.tables import ROW_OVERHEAD_BYTES, Sink
from quorate.primitives.wire.records import U32, BadRecord, decode_slots, encode_slots

PUT: Final = 1
DELETE: Final = 2
DROP: Final = 3
"""Removes the rows from the first to the second key, both included."""
Change = tuple[int, bytes, bytes]
"""A row change: its kind (PUT, DELETE or DROP), the key, and the value or, for DROP, the last key."""

_CHANGE: Final = struct.Struct(">BII")
"""The header of an encoded change: its kind, and the lengths of its key and value."""
DIGEST_BYTES: Final = 16
NO_DIGEST: Final = bytes(DIGEST_BYTES)


def encode_change(kind: int, key: bytes, value: bytes = b"") -> bytes:
    """Encodes one row change (PUT, DELETE or DROP of a range) for the data that a slot move sends to the
    target group."""
    return b"".join((_CHANGE.pack(kind, len(key), len(value)), key, value))


def decode_changes(body: bytes, offset: int) -> Iterator[Change]:
    """Decodes the row changes in a chunk of a slot move, from the offset ``offset`` on. Raises
    ``struct.error`` or :class:`BadRecord` if it is malformed."""
    while offset < len(body):
        kind, key_bytes, value_bytes = _CHANGE.unpack_from(body, offset)
        offset += _CHANGE.size
        end = offset + key_bytes + value_bytes
        if end > len(body) or not PUT <= kind <= DROP:
            raise BadRecord("not a change of staged rows")
        yield kind, body[offset : offset + key_bytes], body[offset + key_bytes : end]
        offset = end


def encode_head(slots: dict[int, int]) -> bytes:
    """Encodes the header of a slot move's first chunk of data: the moving slots with their new epochs."""
    packed = encode_slots(slots)
    return U32.pack(len(packed)) + packed


def decode_head(body: bytes) -> tuple[dict[int, int], int]:
    """Decodes the header of a slot move's first chunk. Returns the moving slots with their epochs, and the
    offset of the first row change."""
    (size,) = U32.unpack_from(body)
    offset = U32.size + size
    return decode_slots(body[U32.size : offset]), offset


def next_digest(digest: bytes, body: bytes) -> bytes:
    """Returns the running hash of a move's chunks, given the hash so far and the body of the next chunk."""
    hasher = blake2b(digest, digest_size=DIGEST_BYTES)
    hasher.update(body)
    return hasher.digest()


class StagedRows:
    """Buffers the row changes of slot moves until the next flush. These changes bypass the group's usual
    write buffers and read caches. That is safe because the group does not serve these slots, and so has none
    of their rows in memory."""

    __slots__ = ("_drops", "_rows", "bytes")

    def __init__(self) -> None:
        self._drops: list[tuple[bytes, bytes]] = []
        self._rows: dict[bytes, bytes | None] = {}
        """The rows to set, or to remove (None). A flush writes them after it has removed the ranges in
        ``_drops``."""
        self.bytes = 0
        """The approximate size of the next flush."""

    @property
    def is_clean(self) -> bool:
        """Returns whether everything is flushed."""
        return not self._rows and not self._drops

    def change(self, kind: int, key: bytes, value: bytes) -> None:
        """Buffers one change. ``kind`` is PUT to set the row ``key``, DELETE to remove it, or DROP to remove
        all rows from ``key`` to the key in ``value``."""
        if kind == DROP:
            self.drop(key, value)
            return
        self._rows[key] = value if kind == PUT else None
        self.bytes += len(key) + len(value) + ROW_OVERHEAD_BYTES

    def drop(self, first: bytes, last: bytes) -> None:
        """Removes the rows from ``first`` to ``last``, both included."""
        for key in [key for key in self._rows if first <= key <= last]:
            del self._rows[key]
        self._drops.append((first, last))

    def drop_prefix(self, prefix: bytes) -> None:
        """Removes all rows whose keys start with ``prefix``."""
        self.drop(prefix, prefix + _MAX_KEY_SUFFIX)

    def flush(self, sink: Sink) -> None:
        """Passes the changes to ``sink``."""
        for first, last in self._drops:
            sink.drop(first, last)
        if self._rows:
            sink.write(b"", self._rows)
            self._rows = {}
        self._drops.clear()
        self.bytes = 0


_MAX_KEY_SUFFIX: Final = b"\xff" * 16
"""A suffix that makes an upper bound for all keys with the prefix of a slot or a move. No real key reaches
it, because primitives' ids begin with a slot, and revisions have only 63 bits."""


def has_only_permitted_keys(changes: list[Change], slots: Container[int], sessions_prefix: bytes) -> bool:
    """Returns whether the ``changes`` of a slot move touch only permitted keys. A key is permitted if it
    belongs to one of the moving ``slots``, or starts with ``sessions_prefix``, under which the arriving
    sessions are kept."""
    for kind, key, value in changes:
        for touched_key in (key, value) if kind == DROP else (key,):
            if len(touched_key) < 2 or (
                touched_key[0] << 8 | touched_key[1] not in slots
                and not touched_key.startswith(sessions_prefix)
            ):
                return False
    return True
