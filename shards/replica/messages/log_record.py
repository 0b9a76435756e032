"""The encoded form of a log entry, the same in the store and between nodes.

``crc32c u32 | term u64 | index u64 | kind u8 | data``, big-endian; the checksum covers everything after it.
An entry is encoded once, when it is first stored or sent, and keeps the bytes as ``Entry.record``.
"""

from __future__ import annotations

import struct
from typing import Final

from quorate.primitives.wire.binary import u32_at, u64_at
from quorate.raftgroup.types import Entry, EntryKind, Index, Term
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.checksum import crc32c

_CRC_BYTES: Final = 4
_HEAD: Final = struct.Struct(">QQB")
_INDEX_OFFSET: Final = 12
_KIND_OFFSET: Final = 20
RECORD_OVERHEAD_BYTES: Final = _CRC_BYTES + _HEAD.size
"""Size of a record without the entry's data."""

_KIND_MAX: Final = EntryKind.NO_OP


def encode_record(entry: Entry) -> bytes:
    """Returns a log entry's bytes, with a checksum, as they are stored and sent to other nodes. The bytes are
    cached in ``entry.record``."""
    record = entry.record
    if record is None:
        covered = _HEAD.pack(entry.term, entry.index, entry.kind) + entry.data
        record = entry.record = crc32c(covered).to_bytes(_CRC_BYTES, "big") + covered
    return record


def decode_record(record: bytes) -> Entry:
    """Decodes a log entry from the bytes in which it is stored or sent. Raises :class:`StoreDamaged` if they
    are too short, their checksum is wrong or the entry's kind is unknown."""
    if len(record) < RECORD_OVERHEAD_BYTES:
        raise StoreDamaged(f"a log record is too short: {len(record)} bytes")
    term, index, kind = record_term(record), Index(u64_at(record, _INDEX_OFFSET)), record[_KIND_OFFSET]
    if crc32c(record[_CRC_BYTES:]) != u32_at(record, 0):
        raise StoreDamaged(f"the log record of term {term}, index {index} fails its checksum")
    if kind > _KIND_MAX:
        raise StoreDamaged(f"the log record of term {term}, index {index} has the unknown kind {kind}")
    return Entry(term, index, kind, record[RECORD_OVERHEAD_BYTES:], record)


def record_term(record: bytes) -> Term:
    """Reads the Raft term from an encoded log entry. Verifying the checksum is left to the caller."""
    return Term(u64_at(record, _CRC_BYTES))
