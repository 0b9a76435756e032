"""Encodes and decodes snapshots, as they travel between nodes.

A snapshot is sent in parts, numbered from 0: a head, parts with rows, and an end with the hash of all rows.
Each part is a SNAPSHOT section. The section begins with a Raft message of kind SNAPSHOT. In that message,
``index`` and ``log_term`` identify the snapshot's last entry, ``context`` is the transfer's number, and
``hint`` is the part's number. The part follows:

    head   ``0 u8 | version u16 | membership``
    rows   ``1 u8 | rows``, each ``key length u32 | value length u32 | key | value``, in key order
    end    ``2 u8 | rows u64 | XXH3-128 of the rows of all parts``

The receiver replies with SNAPSHOT_REPLY sections. All integers are big-endian.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.membership import BadMembership, decode_membership, encode_membership
from quorate.raftgroup.types import Membership, Message, MessageKind, ReplicaId
from quorate.shards.replica.messages.wire import (
    RAFT_BYTES,
    SectionKind,
    decode_raft,
    encode_raft,
    encode_section,
)

SNAPSHOT_VERSION: Final = 2
"""The format version of a snapshot's rows. Raise it when the rows change so that an older node can no longer
use them."""


class Part:
    """The kinds of a snapshot's parts. They are sent between nodes, so never renumber them."""

    HEAD: Final = 0
    ROWS: Final = 1
    END: Final = 2


class ReplyStatus:
    """The status codes in the reply to a snapshot's part. They are sent between nodes, so never renumber
    them."""

    IN_PROGRESS: Final = 0
    """The transfer continues. The reply's ``number`` is the next expected part; all parts before it are
    stored."""
    INSTALLED: Final = 1
    """The receiver has durably stored the snapshot's state, or a later state."""
    REFUSED: Final = 2
    """The receiver cannot use this snapshot; ``text`` says why."""
    BUSY: Final = 3
    """The receiver has too many transfers; try again later."""
    UNKNOWN: Final = 4
    """The receiver does not know this transfer; start a new one."""


class Reply(NamedTuple):
    """The reply of a snapshot's receiver to its sender. ``taken`` is the status code, and ``number`` is the
    next part that the receiver expects."""

    group: GroupId
    replica: ReplicaId
    """The receiving replica."""
    transfer: int
    taken: int
    number: int
    text: str = ""


class Head(NamedTuple):
    """The first part of a snapshot: its format version, and the group's membership."""

    version: int
    membership: Membership


class End(NamedTuple):
    """The last part of a snapshot: the number of its rows, and their hash."""

    rows: int
    digest: bytes


_HEAD: Final = struct.Struct(">BH")
_ROW: Final = struct.Struct(">II")
_END: Final = struct.Struct(">BQ16s")
_REPLY: Final = struct.Struct(">IQQBQ")
ROW_OVERHEAD_BYTES: Final = _ROW.size


def encode_head(membership: Membership, version: int = SNAPSHOT_VERSION) -> bytes:
    """Encodes the first part of a snapshot."""
    return _HEAD.pack(Part.HEAD, version) + encode_membership(membership)


def encode_row(key: bytes, value: bytes) -> bytes:
    """Encodes one row of a snapshot: the lengths of key and value, then the key and the value."""
    return _ROW.pack(len(key), len(value)) + key + value


def encode_rows(rows: Iterable[tuple[bytes, bytes]], size: int) -> tuple[bytes, int]:
    """Encodes (key, value) pairs from ``rows`` until the output has at least ``size`` bytes, or no pair is
    left. Returns the output, and how many rows it contains."""
    pieces: list[bytes] = []
    pack_lengths = _ROW.pack
    for key, value in rows:
        pieces.append(pack_lengths(len(key), len(value)))
        pieces.append(key)
        pieces.append(value)
        size -= 8 + len(key) + len(value)
        if size <= 0:
            break
    return b"".join(pieces), len(pieces) // 3


def encode_end(rows: int, digest: bytes) -> bytes:
    """Encodes the last part of a snapshot, which has the total number of its ``rows`` and their hash
    ``digest``."""
    return _END.pack(Part.END, rows, digest)


def decode_head(part: bytes) -> Head:
    """Decodes the first part of a snapshot: its format version and the group's membership. If this release
    does not know the version, the returned membership is empty. Raises :class:`ProtocolError`."""
    try:
        _, version = _HEAD.unpack_from(part)
        if version != SNAPSHOT_VERSION:
            return Head(version, Membership(()))
        return Head(version, decode_membership(part[_HEAD.size :]))
    except (struct.error, BadMembership) as error:
        raise ProtocolError(f"malformed head of a snapshot: {error}") from None


def decode_rows(part: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the key and value of each row in a snapshot's ROWS part. Raises :class:`ProtocolError`."""
    offset, end = 1, len(part)
    while offset < end:
        if offset + 8 > end:
            raise ProtocolError("a snapshot's row is cut off")
        key_end = offset + 8 + _read_length(part, offset)
        value_end = key_end + _read_length(part, offset + 4)
        offset += 8
        if value_end > end:
            raise ProtocolError("a snapshot's row runs beyond its part")
        yield part[offset:key_end], part[key_end:value_end]
        offset = value_end


def _read_length(part: bytes, offset: int) -> int:
    return part[offset] << 24 | part[offset + 1] << 16 | part[offset + 2] << 8 | part[offset + 3]


def decode_end(part: bytes) -> End:
    """Decodes the last part of a snapshot: the number of its rows, and their hash. Raises
    :class:`ProtocolError`."""
    try:
        _, rows, digest = _END.unpack(part)
    except struct.error:
        raise ProtocolError(f"a snapshot's end of {len(part)} bytes") from None
    return End(rows, digest)


def encode_snapshot(group: GroupId, message: Message, part: bytes) -> bytes:
    """Encodes the section that carries one ``part`` of a group's snapshot to a follower. ``message`` is the
    consensus header, which identifies the snapshot and the part's position in it."""
    return encode_section(SectionKind.SNAPSHOT, encode_raft(group, message)[-RAFT_BYTES:] + part)


def decode_snapshot(payload: bytes) -> tuple[GroupId, Message, bytes]:
    """Decodes a section that carries one part of a snapshot. Returns the group, the consensus header that
    identifies the snapshot, and the part's bytes. Raises :class:`ProtocolError`."""
    group, message = decode_raft(payload[:RAFT_BYTES])
    part = payload[RAFT_BYTES:]
    if message.kind != MessageKind.SNAPSHOT or not part or part[0] > Part.END:
        raise ProtocolError("malformed part of a snapshot")
    return group, message, part


def encode_reply(reply: Reply) -> bytes:
    """Encodes the section in which the receiver of a snapshot replies to the sender."""
    *numbers, text = reply
    return encode_section(SectionKind.SNAPSHOT_REPLY, _REPLY.pack(*numbers) + text.encode())


def decode_reply(payload: bytes) -> Reply:
    """Decodes the section in which the receiver of a snapshot replies to the sender. Raises
    :class:`ProtocolError` or ``UnicodeDecodeError``."""
    try:
        group, replica, transfer, status, number = _REPLY.unpack_from(payload)
    except struct.error:
        raise ProtocolError("a reply to a snapshot is cut off") from None
    return Reply(
        group=GroupId(group),
        replica=ReplicaId(replica),
        transfer=transfer,
        taken=status,
        number=number,
        text=payload[_REPLY.size :].decode(),
    )
