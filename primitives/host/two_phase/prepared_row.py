"""The stored form of a reservation."""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from quorate.primitives.wire.attempt_records import Ticket
from quorate.primitives.wire.binary import u64_at
from quorate.primitives.wire.records import U64

_HEAD: Final = struct.Struct(">QQQBHIQII")
"""The row's header: the fields of ``PreparedRow`` up to the ticket, and the lengths of its lists ``alive``
and ``ended``. The two lists follow the header, and the steps come last."""


class PreparedRow(NamedTuple):
    """The stored steps of a prepared transaction, with everything that FINISH needs to run them exactly as
    PREPARE did."""

    session: int
    sequence: int
    prepared_ms: int
    level: int
    decider: int
    """The slot that decides whether the transaction commits."""
    ticket: Ticket
    alive: list[int]
    """The sessions that were alive when the steps checked them during PREPARE."""
    ended: list[int]
    steps: bytes


def encode_prepared(row: PreparedRow) -> bytes:
    """Encodes a row of ``HostTable.RESERVATION``."""
    session, sequence, prepared_ms, level, decider, (epoch, revision), alive, ended, steps = row
    head = _HEAD.pack(session, sequence, prepared_ms, level, decider, epoch, revision, len(alive), len(ended))
    if alive or ended:
        head += b"".join([U64.pack(number) for number in alive + ended])
    return head + steps


def decode_prepared(data: bytes) -> PreparedRow:
    """Decodes a row of ``HostTable.RESERVATION``."""
    session, sequence, prepared_ms, level, decider, epoch, revision, alive_count, ended_count = (
        _HEAD.unpack_from(data)
    )
    steps_offset = _HEAD.size + U64.size * (alive_count + ended_count)
    sessions = [u64_at(data, offset) for offset in range(_HEAD.size, steps_offset, U64.size)]
    ticket, steps = tuple.__new__(Ticket, (epoch, revision)), data[steps_offset:]
    alive, ended = sessions[:alive_count], sessions[alive_count:]
    return tuple.__new__(
        PreparedRow, (session, sequence, prepared_ms, level, decider, ticket, alive, ended, steps)
    )
