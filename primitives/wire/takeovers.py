"""Defines the ids of sessions that another node can take over, and a group's answer to TAKE_OVER.

Such an id has three parts: 10 secret bytes, a fixed marker, and a *generation*, which counts the takeover
attempts. All ids with the same secret bytes are a *family*. ``host/clients/takeovers.py`` explains what a
takeover does.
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
    """Builds the session id for a secret and a generation. Only the first ``SECRET_BYTES`` of ``secret`` are
    used."""
    return secret[:SECRET_BYTES] + _MARK + generation.to_bytes(_GENERATION_BYTES, "big")


def family_of(session_id: bytes) -> bytes:
    """Returns the id prefix that all generations of a session share, or empty bytes for an ordinary session,
    which cannot be taken over."""
    return session_id[:_FAMILY_BYTES] if session_id[SECRET_BYTES:_FAMILY_BYTES] == _MARK else b""


def generation_of(session_id: bytes) -> int:
    """Returns the generation in a session id: the number of takeover attempts so far. The id must be of the
    kind that can be taken over."""
    return int.from_bytes(session_id[_FAMILY_BYTES:], "big")


class OpenCall(NamedTuple):
    """A command that is still waiting, or whose reply no leader has sent yet."""

    sequence: int
    primitive: PrimitiveId
    partition: int


class HeldGrant(NamedTuple):
    """A grant that the session holds, such as a lock, described by the command that would release it."""

    primitive: PrimitiveId
    partition: int
    type: int
    op: int
    args: list[Any]
    left_ms: int
    """The time until the grant expires by itself, or -1 if it never does. An example of a grant that expires
    is a work queue's task with a timeout."""


class SessionSlotState(NamedTuple):
    """The state of a session in one slot: its last sequence number, open calls and grants."""

    slot: int
    epoch: int
    incarnation: int
    is_inherited: bool
    """Whether this state came to the group when the slot moved here from another group, and the client has
    not yet claimed it with a JOIN command."""
    last: int
    """The last sequence number that was applied."""
    calls: list[OpenCall]
    grants: list[HeldGrant]


class TakeoverResult(NamedTuple):
    """A group's answer to TAKE_OVER: the state that it stores for the session."""

    number: int
    """The number of the session's registration; 0 if there is none."""
    map_version: int
    """The version of the shard map in which a slot with state of this session most recently left the
    group."""
    rows: list[SessionSlotState]


def encode_takeover_result(result: TakeoverResult) -> bytes:
    """Encodes the result of a TAKE_OVER, as nested CBOR arrays."""
    return pack_rows(result)


def decode_takeover_result(data: bytes) -> TakeoverResult:
    """Decodes what :func:`encode_takeover_result` returned."""
    number, map_version, rows = unpack_rows(data)
    return TakeoverResult(number, map_version, [_decode_row(row) for row in rows])


def _decode_row(row: list[Any]) -> SessionSlotState:
    calls = [OpenCall(call[0], PrimitiveId(*call[1]), call[2]) for call in row[5]]
    grants = [
        HeldGrant(PrimitiveId(*grant[0]), grant[1], grant[2], grant[3], grant[4], grant[5])
        for grant in row[6]
    ]
    return SessionSlotState(row[0], row[1], row[2], row[3], row[4], calls, grants)
