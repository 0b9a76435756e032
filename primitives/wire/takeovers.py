"""The ids of sessions that another node can take over, and a group's answer to TAKE_OVER.

Such an id has three parts: 10 secret bytes, a mark, and a *generation*. All ids with the same secret bytes
are a *family*. ``host/clients/takeovers.py`` explains what a takeover does.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.primitives.wire.codec import pack_rows, unpack_rows
from quorate.primitives.wire.ids import PrimitiveId

SECRET_BYTES: Final = 10
_MARK: Final = b"mov"
_FAMILY_BYTES: Final = SECRET_BYTES + len(_MARK)
_GENERATION_BYTES: Final = 16 - _FAMILY_BYTES
GENERATION_MAX: Final = (1 << 8 * _GENERATION_BYTES) - 1


def make_session_id(secret: bytes, generation: int) -> bytes:
    """Returns the id of a generation. Only the first ``SECRET_BYTES`` of ``secret`` count."""
    return secret[:SECRET_BYTES] + _MARK + generation.to_bytes(_GENERATION_BYTES, "big")


def family_of(session_id: bytes) -> bytes:
    """Returns what all generations of a session have in common; empty for an ordinary session."""
    return session_id[:_FAMILY_BYTES] if session_id[SECRET_BYTES:_FAMILY_BYTES] == _MARK else b""


def generation_of(session_id: bytes) -> int:
    """Returns how often a session has tried to change its node. The id must have a family."""
    return int.from_bytes(session_id[_FAMILY_BYTES:], "big")


class OpenCall(NamedTuple):
    """A command that still waits, or whose reply no leader has sent."""

    sequence: int
    primitive: PrimitiveId
    partition: int


class FoundGrant(NamedTuple):
    """A grant of the session, as the command that would release it."""

    primitive: PrimitiveId
    partition: int
    type: int
    op: int
    args: list[Any]
    left_ms: int
    """In this time it ends by itself, as a task with a limit does; -1 if it does not."""


class FoundRow(NamedTuple):
    """What the session has in one slot."""

    slot: int
    epoch: int
    incarnation: int
    is_inherited: bool
    """Whether it has arrived with the slot, and still needs a JOIN."""
    last: int
    """The last sequence number that was applied."""
    calls: list[OpenCall]
    grants: list[FoundGrant]


class Found(NamedTuple):
    """What a group has of a session that was taken over."""

    number: int
    """The number of the session's registration; 0 if there is none."""
    map_version: int
    """Slots with rows of the session have left the group up to this version of the shard map."""
    rows: list[FoundRow]


def encode_found(found: Found) -> bytes:
    """Encodes the result of a TAKE_OVER, as nested CBOR arrays."""
    return pack_rows(found)


def decode_found(data: bytes) -> Found:
    """Decodes what :func:`encode_found` returned."""
    number, map_version, rows = unpack_rows(data)
    return Found(number, map_version, [_decode_row(row) for row in rows])


def _decode_row(row: list[Any]) -> FoundRow:
    calls = [OpenCall(one[0], PrimitiveId(*one[1]), one[2]) for one in row[5]]
    grants = [FoundGrant(PrimitiveId(*one[0]), one[1], one[2], one[3], one[4], one[5]) for one in row[6]]
    return FoundRow(row[0], row[1], row[2], row[3], row[4], calls, grants)
