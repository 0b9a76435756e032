"""The messages with which nodes reserve disk space for snapshots and slot moves."""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Final, NamedTuple

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import GroupId
from quorate.shards.replica.interfaces.room import Room
from quorate.shards.replica.messages.wire import SectionKind, encode_section


class Stage:
    """The stages of a request for disk space. They are sent between nodes, so never renumber them."""

    MEASURING: Final = 0
    """The size is not known yet, so the request only announces that a copy will come."""
    MEASURED: Final = 1
    STARTED: Final = 2
    """All receiving nodes have granted the request, and the copy is running. Before this stage, a node may
    still give the disk space to a more urgent copy."""
    ENDED: Final = 3


class SpaceRequest(NamedTuple):
    """A sender's request for disk space for one snapshot or slot move, with the progress of that copy."""

    number: int
    """The request's id, which is unique among the copies of one sender."""
    stage: int
    group: GroupId
    """The group that gets the rows."""
    move: int
    """The id of the slot move; 0 for a snapshot."""
    size: int
    """The total size in bytes of the rows to copy."""
    stored: int
    """The bytes that the rows take on the sender's disk. This is less than ``size`` if they compress well."""
    copied: int
    """How many of the ``size`` bytes have been sent."""


class RoomReport(NamedTuple):
    """A node's report of its disk space, which the leader of group 0 uses to place replicas."""

    room: Room
    """The disk space that remains after subtracting the space reserved for granted copies."""
    refused: Mapping[GroupId, int]
    """The groups whose snapshots do not fit, each with the size that the node expects."""


_REQUEST: Final = struct.Struct(">QBIQQQQ")
_GRANT: Final = struct.Struct(">Q?")
_ROOM: Final = struct.Struct(">qQQ")
_REFUSED: Final = struct.Struct(">IQ")


def encode_request(request: SpaceRequest) -> bytes:
    """Encodes a SPACE_REQUEST section."""
    return encode_section(SectionKind.SPACE_REQUEST, _REQUEST.pack(*request))


def decode_request(payload: bytes) -> SpaceRequest:
    """Decodes the payload of a SPACE_REQUEST section. Raises ProtocolError."""
    if len(payload) != _REQUEST.size:
        raise ProtocolError("a malformed SPACE_REQUEST section")
    return SpaceRequest(*_REQUEST.unpack(payload))


def encode_grant(number: int, is_granted: bool) -> bytes:
    """Encodes the GRANT section that answers the request with this number."""
    return encode_section(SectionKind.GRANT, _GRANT.pack(number, is_granted))


def decode_grant(payload: bytes) -> tuple[int, bool]:
    """Decodes the payload of a GRANT section. Returns the number of the request for disk space, and whether
    it is granted. Raises ProtocolError."""
    if len(payload) != _GRANT.size:
        raise ProtocolError("a malformed GRANT section")
    number, is_granted = _GRANT.unpack(payload)
    return number, is_granted


def encode_room(report: RoomReport) -> bytes:
    """Encodes a node's report of its disk space as a SPARE section."""
    refused = [_REFUSED.pack(group, size) for group, size in report.refused.items()]
    return encode_section(SectionKind.SPARE, _ROOM.pack(*report.room) + b"".join(refused))


def decode_room(payload: bytes) -> RoomReport:
    """Decodes the payload of a SPARE section. Raises ProtocolError."""
    if len(payload) < _ROOM.size or (len(payload) - _ROOM.size) % _REFUSED.size:
        raise ProtocolError("a malformed SPARE section")
    refused = {GroupId(group): size for group, size in _REFUSED.iter_unpack(payload[_ROOM.size :])}
    return RoomReport(Room(*_ROOM.unpack_from(payload)), refused)
