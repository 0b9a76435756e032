"""Keys of a group's rows.

A row's key is ``slot u16 | primitive id 10 | partition u16 | table u8 | key``. The store adds the group and
the epoch of its state before it. The host's own rows have the reserved id :data:`HOST_ID`. Those that belong
to a slot are under that slot, so that a move of the slot includes them; the others are under ``GROUP_SLOT``.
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
"""The address that housekeeping timers have in place of a partition's, since they belong to no state
machine."""
GROUP_NAMES: Final = 3
"""The number of the table that lists the primitives' names from all of a group's slots. It belongs to the
catalog under ``GROUP_SLOT``."""


class HostTimer:
    """The kinds of housekeeping timers, which belong to no state machine. The kind is the first byte of the
    timer's payload. Never renumber."""

    END_SLICE: Final = 1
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
    """The removal statuses that a partition can have: its deletion waits for grants to be released, or a
    check for unused primitives has found it held, or free. The status is stored as the first byte of a row in
    ``HostTable.MARK``, so never renumber these values."""

    DRAINING: Final = 0
    """The partition's deletion waits for its holders. The log time at which it began follows."""
    HELD: Final = 1
    """The last idle check found the primitive held, and it has not been used since."""
    IDLE: Final = 2
    """The last idle check found the primitive idle, and it has not been used since. The handle of the timer
    that will remove it follows this byte."""


ATTENDED: Final = 0x8000
"""A flag in the partition number that is stored for a deferred command. It marks an ATTEND, which waits for
the partition's deletion and not for a grant."""

TARGET_TIMER: Final = struct.Struct(">BB14s")
"""The payload of a host's timer for one partition: the ``HostTimer`` kind, the phase of the work (from 0) and
the partition's ``TARGET``. A cursor may follow."""
DELETION: Final = struct.Struct(">BHQH")
"""The payload of the timer that reminds the leader of an unfinished deletion: the ``HostTimer`` kind, the
primitive's id (slot and revision) and its number of partitions."""


def target_of(packed: bytes) -> tuple[int, PrimitiveId, int]:
    """Decodes a partition's address, packed as :data:`TARGET`, into its slot, primitive id and partition
    number."""
    slot, primitive_slot, revision, partition = TARGET.unpack(packed)
    return slot, PrimitiveId(SlotId(primitive_slot), Revision(revision)), partition


def drop_payload(target: bytes) -> bytes:
    """Returns the payload of the timer that starts to remove the rows of a deleted partition."""
    return TARGET_TIMER.pack(HostTimer.DROP, 0, target)


def deletion_payload(slot: int, revision: int, partitions: int) -> bytes:
    """Returns the payload of the timer that reminds the leader to continue deleting a primitive's partitions,
    which may be in other groups. ``slot`` and ``revision`` are the primitive's id, and ``partitions`` is its
    number of partitions."""
    return DELETION.pack(HostTimer.DELETION, slot, revision, partitions)


class HostTable:
    """The numbers of a group's bookkeeping tables, which belong to no primitive. Never renumber.

    The tables 0 to 4, 11 to 14 and 22 describe the whole group, and are stored under the pseudo-slot
    ``GROUP_SLOT``. The other tables exist once for each slot, and move with it.
    """

    META: Final = 0
    """One row: revision, log time, number of timers made, and a version that rises when the group gains or
    loses slots."""
    OWNED: Final = 1
    """By slot: its epoch, if the group owns it or owned it before; see ``slots.py``."""
    SESSION: Final = 2
    """By session number: the session."""
    ENDED_COUNT: Final = 3
    """By session id: the registration count of a recently ended session, so that a late REGISTER cannot
    revive it."""
    TIMER: Final = 4
    """By deadline and order of creation: the timer. Also under slots that came from another group."""
    INSTANCE: Final = 5
    """By primitive and partition: type and configuration."""
    DEDUPLICATION: Final = 6
    """By session number: the deduplication table, with the short answers."""
    ANSWER: Final = 7
    """By session number and sequence: a long answer, or a deferred command."""
    HOLDING: Final = 8
    """By session number, primitive and partition: how many things the session holds there, such as grants and
    waiting calls."""
    DELETED: Final = 9
    """One row: the revision of the last deletion in the slot."""
    HISTORY: Final = 10
    """By primitive, partition and event id: an event. By primitive and partition alone: the totals of the
    history."""
    FROZEN: Final = 11
    """By move: the slots that the group owns but does not serve."""
    MOVE: Final = 12
    """By move id: the progress of a move of slots into this group."""
    STAGED: Final = 13
    """By move id and session number in the source group: a session that will arrive with the moving slots."""
    CLAIMED: Final = 14
    """By slot: the id of the move that is copying the slot's rows into this group."""
    DIGEST: Final = 15
    """By partition (``TARGET``): the digest and checkpoint of a user's state machine; see
    ``comparing.py``."""
    MARK: Final = 16
    """By partition (``TARGET``): a :class:`Mark` that says whether it is draining, held or idle. Used from
    feature level 8 on."""
    UNSENT: Final = 17
    """By session number and sequence: a mark for a call whose reply was never sent. Used from feature level
    13 on."""
    RESERVATION: Final = 18
    """By attempt at a transaction across groups: its prepared steps. This table and the following ones exist
    from feature level 14 on."""
    DECISION: Final = 19
    """By committed attempt at a transaction across groups: the other slots that take part in it."""
    PARKED: Final = 20
    """By transaction attempt and timer handle: a due timer that is postponed until the attempt's reservation
    ends."""
    ATTEMPTS: Final = 21
    """The slot's floor (the ticket revision that a transaction's COMMIT must exceed), and whether its timer
    for transaction attempts is armed. Under ``GROUP_SLOT``: the slots with that timer, and the empty key if
    any slot ever had one."""
    PAUSE: Final = 22
    """By token: the timer that ends a pause, during which a backup stops the group from committing
    transactions across groups."""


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
    """Returns the lowest key after all that start with ``prefix``, or None if there is none."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,)) if stripped else None
