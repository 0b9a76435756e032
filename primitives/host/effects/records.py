"""Defines how the log stores the effects of a call, and which bookkeeping rows the group keeps for effects.
Both formats are persistent.

Effects are the body of a command that has no arguments, or of an internal record. They have a head, and a
payload in MessagePack::

    head:     expected stamp (8 bytes), new stamp (8 bytes), caller u64, code u8, parts u32
    payload:  [result, {table number u8 and key: row or nil}, [[action, bytes, bytes], ...], [session, ...]]

A large payload is split into ``parts`` separate records, which precede the head in the log. An empty body has
no effects, and is always stale. The leader logs an empty body for a call that it did not run, such as a
retry.
"""

from __future__ import annotations

import struct
from typing import Any, Final, NamedTuple

from msgspec import msgpack
from xxhash import xxh3_64_digest

HEAD: Final = struct.Struct(">8s8sQBI")
PART_BYTES: Final = 1 << 20
FIRST_STAMP: Final = bytes(8)
"""The stamp of a state machine that no effects have changed."""

BOOKKEEPING_TABLE: Final = 0
"""The number of the state machine's table that holds the bookkeeping rows with the keys below. Because they
are in one of its tables, these rows move and are deleted with the state machine. Exports leave them out."""
STAMP_KEY: Final = b"\xff\0\4"
TIMER_COUNT_KEY: Final = b"\xff\0\5"
"""The key of the state machine's timer counter: the number of timers that it has armed so far."""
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
    """Emits a watch event. The first argument is the event's kind (1 byte) followed by its key. The second is
    its value."""
    HOLD: Final = 4
    UNHOLD: Final = 5
    """Removes a session's hold. Argument: the session's number."""
    REMOVE_DUE: Final = 6
    """Removes a due call that has run. Argument: its key."""
    NOTE_FAILURE: Final = 7
    """Notes that the state machine has stored a new failed call; see ``failing.py``."""


class MachineOp:
    """The operation codes of internal records for user-written state machines. Never renumber them."""

    MARK: Final = 0
    """Does nothing. No leader logs it, but stored logs may have it."""
    RUN: Final = 1
    """A request in the leader's queue to run a due timer or hook, with the arguments ``[target, key]``. After
    running the call, the leader logs an ``EFFECTS`` record in its place."""
    EFFECTS: Final = 2
    """The effects of a due timer or hook. The arguments are ``[target]``, and the body has the effects."""
    PART: Final = 3
    """One part of a large payload. The arguments are ``[target, index]``, and the body has the part."""


class Payload(NamedTuple):
    """The result of a call, and what it changes."""

    result: bytes
    rows: dict[bytes, bytes | None]
    actions: list[tuple[int, bytes, bytes]]
    alive: list[int]
    """The sessions that were alive when the call checked them. Replicas check these again. Sessions that had
    already ended need no check, because they stay ended."""


_encode: Final[Any] = msgpack.Encoder().encode
_decode: Final[Any] = msgpack.Decoder(
    tuple[bytes, dict[bytes, bytes | None], list[tuple[int, bytes, bytes]], list[int]]
).decode


def encode_payload(payload: Payload) -> bytes:
    """Encodes a payload."""
    data: bytes = _encode(payload)
    return data


def decode_payload(data: bytes) -> Payload:
    """Decodes a payload. The caller must have verified its hash."""
    payload: Payload = tuple.__new__(Payload, _decode(data))
    return payload


def next_stamp(stamp: bytes, payload: bytes) -> bytes:
    """Returns a state machine's next stamp, a running hash of its effects, from the previous ``stamp`` and an
    encoded ``payload``. Equal stamps mean equal histories, whichever leader or group has logged them."""
    return xxh3_64_digest(stamp + xxh3_64_digest(payload))
