"""The effects of a call in the log, and the rows that the host keeps for them. Both are persistent formats.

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
"""The number of the state machine's table in which the host keeps the keys below. These rows therefore move
and are deleted with the state machine's other rows. Exports leave them out."""
STAMP_KEY: Final = b"\xff\0\4"
TIMERS_KEY: Final = b"\xff\0\5"
"""The key of the row that counts the timers that the state machine has set."""
DUE_KEYS: Final = b"\xff\0\6"
PART_KEYS: Final = b"\xff\0\7"
KEYS_END: Final = b"\xff\0\x08"


class Action:
    """The kinds of effects other than row changes. Never renumber them: they are in logs."""

    ARM: Final = 1
    """Arms a timer. Arguments: its handle and its payload."""
    DISARM: Final = 2
    """Disarms a timer. Argument: its handle."""
    EMIT: Final = 3
    """Emits an event. Arguments: its kind (1 byte) followed by its key, and its value."""
    HOLD: Final = 4
    UNHOLD: Final = 5
    """Removes a session's hold. Argument: the session's number."""
    REMOVE_DUE: Final = 6
    """Removes a due call that has run. Argument: its key."""
    NOTE_FAILURE: Final = 7
    """Notes that the state machine has stored a new failed call; see ``failing.py``."""


class MachineOp:
    """The operations of internal records for users' state machines. Never renumber."""

    MARK: Final = 0
    """Does nothing. Its entry carries the feature level into a group that no client uses."""
    RUN: Final = 1
    """A due call in the leader's queue, with the arguments ``[target, key]``. It becomes ``EFFECTS`` once it
    has run."""
    EFFECTS: Final = 2
    """The effects of a due call. The arguments are ``[target]``, and the body has the effects."""
    PART: Final = 3
    """One part of a large payload. The arguments are ``[target, index]``, and the body has the part."""


MARK: Final = Internal(Type.MACHINE, MachineOp.MARK, [], b"")


class Payload(NamedTuple):
    """The result of a call, and what it changes."""

    result: bytes
    rows: dict[bytes, bytes | None]
    actions: list[tuple[int, bytes, bytes]]
    alive: list[int]
    """The sessions that the call saw alive. Those that it saw as ended need no check, because they stay
    ended."""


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
