"""The effects of a call in the log, and the rows that the host keeps for them. Both are store formats.

Effects are the body of a command that has no arguments, or of an internal record. They have a head, and a
payload in MessagePack::

    head:     expected stamp (8 bytes), new stamp (8 bytes), caller u64, code u8, parts u32
    payload:  [result, {table number u8 and key: row or nil}, [[action, bytes, bytes], ...], [session, ...]]

A large payload precedes its head in the log, in ``parts`` records. An empty body has no effects, and is
always stale. The leader logs it for a call that it did not run, such as a retry.
"""

from __future__ import annotations

import struct
from typing import Any, Final, NamedTuple

from msgspec import msgpack
from xxhash import xxh3_64_digest

from quorate.primitives.wire.records import Internal, Type

HEAD: Final = struct.Struct(">8s8sQBI")
PART_BYTES: Final = 1 << 20
FIRST_STAMP: Final = bytes(8)
"""The stamp of a state machine that no effects have changed."""

OWN_TABLE: Final = 0
"""The state machine's table that has the following keys. So they move and are deleted with its other rows.
Exports leave them out."""
STAMP_KEY: Final = b"\xff\0\4"
TIMERS_KEY: Final = b"\xff\0\5"
"""The number of timers that the state machine has set."""
DUE_KEYS: Final = b"\xff\0\6"
PART_KEYS: Final = b"\xff\0\7"
KEYS_END: Final = b"\xff\0\x08"


class Action:
    """The effects other than rows. Never renumber."""

    ARM: Final = 1
    """With the timer's handle and payload."""
    DISARM: Final = 2
    """With the timer's handle."""
    EMIT: Final = 3
    """With the event's kind (1 byte) and key, and its value."""
    HOLD: Final = 4
    UNHOLD: Final = 5
    """With the session's number."""
    REMOVE_DUE: Final = 6
    """With the key of the due call that has run."""
    NOTE_FAILURE: Final = 7
    """The rows have a new failed call; see ``failing.py``."""


class MachineOp:
    """The operations of internal records for users' state machines. Never renumber."""

    MARK: Final = 0
    """Does nothing. Its entry carries the feature level into a group that no client uses."""
    RUN: Final = 1
    """``[target, key]``: a due call in the leader's queue, which becomes ``EFFECTS`` when it has run."""
    EFFECTS: Final = 2
    """``[target]``, with the effects of a due call."""
    PART: Final = 3
    """``[target, index]``, with a part of a payload."""


MARK: Final = Internal(Type.MACHINE, MachineOp.MARK, [], b"")


class Payload(NamedTuple):
    """The result of a call, and what it changes."""

    result: bytes
    rows: dict[bytes, bytes | None]
    actions: list[tuple[int, bytes, bytes]]
    alive: list[int]
    """The sessions that the call saw alive. It may also have seen ended ones, which stay ended."""


_encode: Final[Any] = msgpack.Encoder().encode
_decode: Final[Any] = msgpack.Decoder(
    tuple[bytes, dict[bytes, bytes | None], list[tuple[int, bytes, bytes]], list[int]]
).decode


def encode_payload(payload: Payload) -> bytes:
    """Encodes a payload."""
    data: bytes = _encode(payload)
    return data


def decode_payload(data: bytes) -> Payload:
    """Decodes a payload whose hash was checked."""
    payload: Payload = tuple.__new__(Payload, _decode(data))
    return payload


def next_stamp(stamp: bytes, payload: bytes) -> bytes:
    """Returns the stamp after the effects with this encoded payload. Equal stamps mean equal histories,
    whichever leader or group has logged them."""
    return xxh3_64_digest(stamp + xxh3_64_digest(payload))
