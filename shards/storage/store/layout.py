"""Keys and rows of the database. A change that another release would misread needs a new feature level.

There are three column families:

=========  ================================================  =======================================
family     key                                               value
=========  ================================================  =======================================
``log``    ``group u32 | index u64``                         a log record, see ``log_record.py``
``state``  ``group u32 | epoch u32 | key``                   a row of a group's state
``meta``   ``I``, ``W``, or a letter and then ``group u32``  see below
=========  ================================================  =======================================

======  ====================================================================================================
letter  value in ``meta``
======  ====================================================================================================
``I``   the store's id, 16 bytes
``W``   the round of the last batch, and the last round that was known to be synced at that time
``R``   the replica's id, and the epoch of its state
``H``   the replica's hard state
``A``   the applied index, with the membership at that index
``B``   index and term of the last entry that was cut from the log; there is no row before the first cut
``E``   the last epoch that was used for a received snapshot, installed or not
``D``   a tombstone: the highest id of the group's replicas that were destroyed here. It is the only row of
        a group without a replica
======  ====================================================================================================

A batch begins with its ``W`` row, so every batch in the write-ahead log shows its round. Numbers are
big-endian. A row of ``meta`` begins with the CRC-32C of its key and the rest of the row.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.membership import BadMembership, decode_membership, encode_membership
from quorate.raftgroup.types import HardState, Index, Membership, ReplicaId, Term
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.checksum import crc32c, crc32c_extend

LOG_KEY: Final = struct.Struct(">IQ")
STATE_PREFIX: Final = struct.Struct(">II")
GROUP_MAX: Final = 0xFFFF_FFFE
"""The highest permitted group id and epoch. It leaves room for one higher key prefix, which a scan needs as
its upper bound."""

KEYS_END: Final = b"\xff" * 4
"""An upper bound for scans: every key of every column family sorts before it."""
STORE_KEY: Final = b"I"
ROUND_KEY: Final = b"W"

_GROUP_KEY: Final = struct.Struct(">cI")
_CRC: Final = struct.Struct(">I")
_ROUND: Final = struct.Struct(">QQ")
_REPLICA: Final = struct.Struct(">QI")
_HARD_STATE: Final = struct.Struct(">QQQ")
_HARD_STATE_ROW: Final = struct.Struct(">cI" + "QQQ")
_APPLIED: Final = struct.Struct(">Q")
_COMPACTION_POINT: Final = struct.Struct(">QQ")
_EPOCH: Final = struct.Struct(">I")
_TOMBSTONE: Final = struct.Struct(">Q")


class RoundRow(NamedTuple):
    """The row with which every write batch begins: the batch's number, and the number of the last batch that
    was durable by then. Recovery uses these rows to detect lost batches."""

    round: int
    """The batch's number."""
    synced: int
    """The last round that was known to be durable when the batch was written. If recovery finds that a round
    ``<= synced`` is missing, the store is damaged."""


def replica_key(group: GroupId) -> bytes:
    """Returns the key of a group's replica row. That row has the id of the local replica, and the number
    (*epoch*) of the stored copy of the group's state that is in use. The copies are numbered because a
    received snapshot is written beside the current state."""
    return _GROUP_KEY.pack(b"R", group)


def hard_state_key(group: GroupId) -> bytes:
    """Returns the key of the row with a group's Raft hard state: its term, vote and commit index."""
    return _GROUP_KEY.pack(b"H", group)


def applied_key(group: GroupId) -> bytes:
    """Key of a group's applied index and membership."""
    return _GROUP_KEY.pack(b"A", group)


def compaction_point_key(group: GroupId) -> bytes:
    """Returns the key of the row that stores a group's log compaction point. That is the index and term of
    the last entry that compaction has deleted from the start of the log."""
    return _GROUP_KEY.pack(b"B", group)


def reserved_epoch_key(group: GroupId) -> bytes:
    """Returns the key of the row that stores the last epoch reserved for an incoming snapshot. An epoch is
    the number of a stored copy of the group's state."""
    return _GROUP_KEY.pack(b"E", group)


def tombstone_key(group: GroupId) -> bytes:
    """Returns the key of a group's tombstone row. That row has the id of the group's last replica that was
    destroyed on this node."""
    return _GROUP_KEY.pack(b"D", group)


def group_of_key(key: bytes) -> GroupId:
    """The group that a key of the ``meta`` column family belongs to. Raises :class:`StoreDamaged` for a key
    without a group."""
    if len(key) != _GROUP_KEY.size:
        raise StoreDamaged(f"there is a key of {len(key)} bytes among the keys of replicas")
    return GroupId(_GROUP_KEY.unpack(key)[1])


def state_prefix(group: GroupId, epoch: int) -> bytes:
    """Common prefix of all keys in the copy of a group's state that has the number ``epoch``."""
    if not (0 <= group <= GROUP_MAX and 0 <= epoch <= GROUP_MAX):
        raise InvariantViolation(f"group {group}, epoch {epoch} is out of range")
    return STATE_PREFIX.pack(group, epoch)


def state_end(group: GroupId, epoch: int) -> bytes:
    """Returns the exclusive upper bound of the keys in one copy of a group's state: the first key after all
    keys that begin with :func:`state_prefix`."""
    return struct.pack(">Q", (group << 32 | epoch) + 1)


def add_checksum(key: bytes, content: bytes) -> bytes:
    """Builds a row of the ``meta`` column family: the checksum of key and content, followed by the
    content."""
    return crc32c(key + content).to_bytes(4, "big") + content


def verify_checksum(key: bytes, row: bytes) -> bytes:
    """Verifies the checksum at the start of a row of the ``meta`` column family, and returns the rest of the
    row. Raises :class:`StoreDamaged` if the checksum is wrong."""
    content = row[4:]
    if len(row) < 4 or _CRC.unpack_from(row)[0] != crc32c_extend(crc32c(key), content):
        raise StoreDamaged(f"the row {key!r} fails its checksum")
    return content


def _unpack(layout: struct.Struct, key: bytes, content: bytes) -> tuple[int, ...]:
    if len(content) != layout.size:
        raise StoreDamaged(f"the row {key!r} has {len(content)} bytes, not {layout.size}")
    return layout.unpack(content)


def encode_round(round_number: int, synced: int) -> bytes:
    """Encodes the row with which every write batch begins: the batch's number, and ``synced``, the number of
    the last batch that is known to be durable."""
    return add_checksum(ROUND_KEY, _ROUND.pack(round_number, synced))


def decode_round(row: bytes) -> RoundRow:
    """Decodes the first row of a write batch: the batch's number, and the number of the last batch that was
    durable by then. Raises :class:`StoreDamaged` if the row is corrupt."""
    return RoundRow(*_unpack(_ROUND, ROUND_KEY, verify_checksum(ROUND_KEY, row)))


def encode_replica(group: GroupId, replica: ReplicaId, epoch: int) -> bytes:
    """Encodes a group's replica row. The row has the id of the local replica, and ``epoch``, the number of
    the stored copy of the group's state that is in use. A received snapshot is written as a new copy."""
    return add_checksum(replica_key(group), _REPLICA.pack(replica, epoch))


def decode_replica(group: GroupId, row: bytes) -> tuple[ReplicaId, int]:
    """Decodes the id of a group's local replica, and the number (epoch) of the stored copy of its state that
    is in use. Raises :class:`StoreDamaged` if the row is corrupt."""
    key = replica_key(group)
    replica, epoch = _unpack(_REPLICA, key, verify_checksum(key, row))
    return ReplicaId(replica), epoch


def hard_state_row(group: GroupId, state: HardState) -> tuple[bytes, bytes]:
    """Returns the key and the value that store a group's term, vote and commit index. Both are built in one
    step for speed, since almost every write batch has such a row."""
    term, vote, commit = state
    key_and_content = _HARD_STATE_ROW.pack(b"H", group, term, vote, commit)
    size = _GROUP_KEY.size
    return key_and_content[:size], crc32c(key_and_content).to_bytes(4, "big") + key_and_content[size:]


def decode_hard_state(group: GroupId, row: bytes) -> HardState:
    """Decodes a group's stored term, vote and commit index. Raises :class:`StoreDamaged` if the row is
    corrupt."""
    key = hard_state_key(group)
    term, vote, commit = _unpack(_HARD_STATE, key, verify_checksum(key, row))
    return HardState(Term(term), ReplicaId(vote), Index(commit))


def encode_applied(group: GroupId, index: Index, membership: Membership) -> bytes:
    """Encodes a group's applied index and membership."""
    return add_checksum(applied_key(group), _APPLIED.pack(index) + encode_membership(membership))


def decode_applied(group: GroupId, row: bytes) -> tuple[Index, Membership]:
    """Decodes a group's stored applied index, and its membership at that index. Raises :class:`StoreDamaged`
    if the row is corrupt."""
    key = applied_key(group)
    content = verify_checksum(key, row)
    if len(content) < _APPLIED.size:
        raise StoreDamaged(f"the row {key!r} has only {len(content)} bytes")
    try:
        membership = decode_membership(content[_APPLIED.size :])
    except BadMembership as error:
        raise StoreDamaged(f"the row {key!r} has {error}") from error
    return Index(_APPLIED.unpack_from(content)[0]), membership


def encode_compaction_point(group: GroupId, index: Index, term: Term) -> bytes:
    """Encodes the index and term of the last entry that was deleted from the start of a group's log by
    compaction."""
    return add_checksum(compaction_point_key(group), _COMPACTION_POINT.pack(index, term))


def decode_compaction_point(group: GroupId, row: bytes) -> tuple[Index, Term]:
    """Decodes the index and term of the last entry that was deleted from the start of a group's log by
    compaction. Raises :class:`StoreDamaged` if the row is corrupt."""
    key = compaction_point_key(group)
    index, term = _unpack(_COMPACTION_POINT, key, verify_checksum(key, row))
    return Index(index), Term(term)


def encode_reserved_epoch(group: GroupId, epoch: int) -> bytes:
    """Encodes the row that stores the last epoch reserved for an incoming snapshot. An epoch is the number of
    a stored copy of the group's state."""
    return add_checksum(reserved_epoch_key(group), _EPOCH.pack(epoch))


def decode_reserved_epoch(group: GroupId, row: bytes) -> int:
    """Decodes the number (epoch) of the last copy of a group's state that was reserved for an incoming
    snapshot. Raises :class:`StoreDamaged` if the row is corrupt."""
    key = reserved_epoch_key(group)
    return _unpack(_EPOCH, key, verify_checksum(key, row))[0]


def encode_tombstone(group: GroupId, replica: ReplicaId) -> bytes:
    """Encodes the row with the id of a group's last replica that was destroyed on this node."""
    return add_checksum(tombstone_key(group), _TOMBSTONE.pack(replica))


def decode_tombstone(group: GroupId, row: bytes) -> ReplicaId:
    """Decodes the id of a group's last replica that was destroyed on this node. Raises :class:`StoreDamaged`
    if the row is corrupt."""
    key = tombstone_key(group)
    return ReplicaId(_unpack(_TOMBSTONE, key, verify_checksum(key, row))[0])
