"""Keys of a group's rows.

A row's key is ``slot u16 | primitive id 10 | partition u16 | table u8 | key``. The store adds the group and
the epoch of its state before it. Bookkeeping rows, which belong to no primitive, have the reserved id
:data:`HOST_ID`. If such a row concerns one slot, it is stored under that slot, so that a move of the slot
includes it. The other bookkeeping rows are under ``GROUP_SLOT``.
"""

from __future__ import annotations

import struct
from typing import Final

from quorate.primitives.wire.ids import GROUP_SLOT, PrimitiveId, Revision, SlotId

HOST_ID: Final = PrimitiveId(GROUP_SLOT, Revision(1))
INTERNAL_ID: Final = PrimitiveId(GROUP_SLOT, Revision(0))
"""The reserved primitive id of the state machine that applies the cluster's own (INTERNAL) records."""

TARGET: Final = struct.Struct(">HHQH")
"""The encoded address of a partition: its slot, its primitive's id (slot and revision) and its partition
number."""
PREFIX: Final = struct.Struct(">HHQHB")
"""The layout of a table's key prefix: slot, primitive, partition and table number."""


HOST_TARGET: Final = TARGET.pack(GROUP_SLOT, HOST_ID[0], HOST_ID[1], 0)
"""The placeholder partition address of housekeeping timers, which belong to no state machine."""
GROUP_NAMES: Final = 3
"""The number of the table that lists the primitives' names from all of a group's slots. It belongs to the
catalog under ``GROUP_SLOT``."""


class HostTimer:
    """The kinds of housekeeping timers, which belong to no state machine. The kind is the first byte of the
    timer's payload. Never renumber."""

    SESSION_CLEANUP: Final = 1
    FORGET_COUNT: Final = 2
    TRIM: Final = 3
    DROP: Final = 4
    DELETION: Final = 5
    SWEEP: Final = 6
    COMPARE: Final = 7
    DRAIN: Final = 8
    IDLE: Final = 9
    SURVEY: Final = 10
    ATTEMPTS: Final = 11
    RESUME: Final = 12
    FAILING: Final = 13
    DUE: Final = 14


class Mark:
    """The removal statuses of a partition. DRAINING means that its deletion waits for grants to be released.
    HELD and IDLE are the results of the last check for unused primitives. The status is stored as the first
    byte of a row in ``HostTable.MARK``, so never renumber these values."""

    DRAINING: Final = 0
    """The partition's deletion waits for its holders. The log time at which the wait began follows this
    byte."""
    HELD: Final = 1
    """The last idle check found the primitive held, and it has not been used since."""
    IDLE: Final = 2
    """The last idle check found the primitive idle, and it has not been used since. The handle of the timer
    that will remove it follows this byte."""


ATTENDED: Final = 0x8000
"""A flag in the partition number that is stored for a deferred command. It marks an ATTEND, which waits for
the partition's deletion and not for a grant."""

TARGET_TIMER: Final = struct.Struct(">BB14s")
"""The payload of a housekeeping timer for one partition: the ``HostTimer`` kind, the phase of the work (from
0) and the partition's ``TARGET``. A cursor may follow."""
DELETION: Final = struct.Struct(">BHQH")
"""The payload of the timer that reminds the leader of an unfinished deletion: the ``HostTimer`` kind, the
primitive's id (slot and revision) and its number of partitions."""


def decode_target(packed: bytes) -> tuple[int, PrimitiveId, int]:
    """Decodes a partition's address, packed as :data:`TARGET`, into its slot, primitive id and partition
    number."""
    slot, primitive_slot, revision, partition = TARGET.unpack(packed)
    return slot, PrimitiveId(SlotId(primitive_slot), Revision(revision)), partition


def drop_payload(target: bytes) -> bytes:
    """Returns the payload of the timer that starts to remove the rows of a deleted partition."""
    return TARGET_TIMER.pack(HostTimer.DROP, 0, target)


def deletion_payload(slot: int, revision: int, partitions: int) -> bytes:
    """Returns the payload of a deletion's reminder timer. The timer reminds the leader to continue deleting a
    primitive's partitions, which may be in other groups. ``slot`` and ``revision`` are the primitive's id,
    and ``partitions`` is its number of partitions."""
    return DELETION.pack(HostTimer.DELETION, slot, revision, partitions)


class HostTable:
    """The numbers of a group's bookkeeping tables, which belong to no primitive. Never renumber.

    The tables 0 to 4, 11 to 14 and 22 describe the whole group, and are stored under the pseudo-slot
    ``GROUP_SLOT``. The other tables exist once for each slot, and move with it.
    """

    META: Final = 0
    """A single row with the revision, the log time, the number of timers created, and a version that rises
    when the group gains or loses slots."""
    OWNED: Final = 1
    """Maps each slot that the group owns, or has owned, to its epoch; see ``slots.py``."""
    SESSION: Final = 2
    """Maps a session number to the session's state."""
    ENDED_COUNT: Final = 3
    """Maps the id of a recently ended session to its registration count, so that a late REGISTER cannot
    revive the session."""
    TIMER: Final = 4
    """The group's timers, ordered by deadline and then by creation. A slot that came from another group has a
    timer table of its own."""
    INSTANCE: Final = 5
    """Maps a primitive id and a partition number to the partition's type and configuration."""
    DEDUPLICATION: Final = 6
    """Maps a session number to the session's deduplication table, which includes the short answers."""
    ANSWER: Final = 7
    """Maps a session number and a sequence number to a long answer, or to a command that waits for a deferred
    reply."""
    HOLDING: Final = 8
    """Maps a session number, a primitive id and a partition number to a count of the session's holds in that
    partition, such as grants and waiting calls."""
    DELETED: Final = 9
    """A single row with the revision of the last deletion in the slot."""
    HISTORY: Final = 10
    """Maps a primitive id, a partition number and an event id to a watch event. The row without an event id
    holds the totals of the partition's history."""
    FROZEN: Final = 11
    """Maps a move id to the slots that are frozen for that move. The group owns these slots, but does not
    serve them."""
    MOVE: Final = 12
    """Maps a move id to the progress of a slot move into this group."""
    STAGED: Final = 13
    """The sessions that will arrive with moving slots. A key is the move id and the session's number in the
    source group."""
    CLAIMED: Final = 14
    """Maps a slot to the id of the move that is copying the slot's rows into this group."""
    DIGEST: Final = 15
    """Maps a partition's address (``TARGET``) to the digest and checkpoint of its user-written state machine;
    see ``digest_rows.py``."""
    MARK: Final = 16
    """Maps a partition's address (``TARGET``) to a :class:`Mark`, which says whether the partition is
    draining, held or idle."""
    UNSENT: Final = 17
    """Marks the calls whose reply was never sent. A key is the session number and the sequence number."""
    RESERVATION: Final = 18
    """Maps each attempt of a cross-group transaction to its prepared steps."""
    DECISION: Final = 19
    """Maps each committed attempt of a cross-group transaction to the other slots that take part in it."""
    PARKED: Final = 20
    """Holds due timers that are postponed until a transaction's reservation ends. A key is the transaction
    attempt and the timer's handle."""
    ATTEMPTS: Final = 21
    """Holds a slot's state for cross-group transactions: its floor, and whether its timer for transaction
    attempts is armed. The floor is the revision that the ticket of a transaction's COMMIT must exceed. Under
    ``GROUP_SLOT``, the table lists the slots whose timer is armed. It also has the empty key there, if any
    slot has ever armed that timer."""
    PAUSE: Final = 22
    """Maps the token of a pause to the timer that ends the pause. A backup uses a pause to stop the group
    from committing cross-group transactions."""


def timer_slot(row: bytes) -> int:
    """Returns the slot that a stored timer belongs to, or ``GROUP_SLOT`` if the timer concerns the whole
    group. ``row`` is the encoded address of the timer's partition, followed by the payload."""
    if not row.startswith(HOST_TARGET):
        return row[0] << 8 | row[1]
    kind = row[TARGET.size]
    if kind in (
        HostTimer.TRIM,
        HostTimer.DROP,
        HostTimer.COMPARE,
        HostTimer.DRAIN,
        HostTimer.IDLE,
        HostTimer.FAILING,
        HostTimer.DUE,
    ):
        slot_offset = TARGET.size + 2
    elif kind in (HostTimer.DELETION, HostTimer.ATTEMPTS):
        slot_offset = TARGET.size + 1
    else:
        return GROUP_SLOT
    return row[slot_offset] << 8 | row[slot_offset + 1]


def table_prefix(slot: int, primitive: PrimitiveId, partition: int, table: int) -> bytes:
    """Returns the first 15 bytes of all keys in a table."""
    return PREFIX.pack(slot, primitive[0], primitive[1], partition, table)


def host_prefix(slot: int, table: int) -> bytes:
    """Returns the prefix of all keys in a bookkeeping table (see :class:`HostTable`). ``slot`` is the table's
    slot, or ``GROUP_SLOT`` for a table of the whole group."""
    return PREFIX.pack(slot, HOST_ID[0], HOST_ID[1], 0, table)


def prefix_end(prefix: bytes) -> bytes | None:
    """Returns the lowest key that sorts after all keys with this ``prefix``. Returns None if there is no such
    key."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,)) if stripped else None
