"""Loads all replicas when the store opens, and checks that nothing is missing."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Index, ReplicaId, Term
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoreDamaged, StoredReplica
from quorate.shards.replica.messages.log_record import decode_record
from quorate.shards.storage.store.layout import (
    GROUP_MAX,
    LOG_KEY,
    applied_key,
    compaction_point_key,
    decode_applied,
    decode_compaction_point,
    decode_hard_state,
    decode_replica,
    decode_reserved_epoch,
    decode_tombstone,
    group_of_key,
    hard_state_key,
    reserved_epoch_key,
)
from quorate.shards.storage.store.views import LogEnds, Reader, scan_forward

_LOG_END: Final = LOG_KEY.pack(GROUP_MAX + 1, 0)
NO_COMPACTION_POINT: Final = (Index(0), Term(0))


def load_replicas(meta: Reader) -> Iterator[StoredReplica]:
    """All stored replicas, ordered by group. Raises :class:`StoreDamaged`."""
    for key, row in scan_forward(meta.cursor(b"S"), b"R", b"S", 0):
        group = group_of_key(key)
        replica, epoch = decode_replica(group, row)
        hard_state = meta.get(hard_state_key(group))
        applied_row = meta.get(applied_key(group))
        if hard_state is None or applied_row is None:
            raise StoreDamaged(f"group {group} has lost its hard state or its applied index")
        index, membership = decode_applied(group, applied_row)
        reserved_epoch_row = meta.get(reserved_epoch_key(group))
        yield StoredReplica(
            identity=ReplicaIdentity(group, replica),
            membership=membership,
            hard_state=decode_hard_state(group, hard_state),
            applied=index,
            epoch=epoch,
            epoch_used=0 if reserved_epoch_row is None else decode_reserved_epoch(group, reserved_epoch_row),
        )


def load_tombstones(meta: Reader) -> dict[GroupId, ReplicaId]:
    """Returns, for each group, the highest id among its replicas that were destroyed on this node. Raises
    :class:`StoreDamaged`."""
    by_group: dict[GroupId, ReplicaId] = {}
    for key, row in scan_forward(meta.cursor(b"E"), b"D", b"E", 0):
        group = group_of_key(key)
        by_group[group] = decode_tombstone(group, row)
    return by_group


def check_logs(log: Reader, meta: Reader, replicas: dict[GroupId, StoredReplica]) -> dict[GroupId, LogEnds]:
    """Checks the stored logs of all groups, and returns the index and term at both ends of each log. Blocks,
    about 2 s for a million entries.

    Raises :class:`StoreDamaged` unless all of the following hold. Every log belongs to one of the
    ``replicas`` and has no gap. Its last entry and its unapplied entries have correct checksums. Only applied
    entries were compacted away. The log reaches the applied index and the commit index.
    """
    ends: dict[GroupId, LogEnds] = {}
    group: GroupId | None = None
    base, last, applied = NO_COMPACTION_POINT, Index(0), Index(0)
    record = b""
    for key, row in scan_forward(log.cursor(_LOG_END), b"", _LOG_END, 0):
        row_group, index = LOG_KEY.unpack(key)
        if row_group != group:
            if group is not None:
                ends[group] = _check_log_ends(replicas[group], base, last, record)
            if row_group not in replicas:
                raise StoreDamaged(f"there are log records of group {row_group}, which has no replica here")
            group, base, applied = (
                row_group,
                _load_compaction_point(meta, row_group),
                replicas[row_group].applied,
            )
            last = base[0]
        if index != last + 1:
            raise StoreDamaged(f"the log of group {group} has a gap between entries {last} and {index}")
        last, record = index, row
        if index > applied:
            _verify_record(row_group, index, record)
    if group is not None:
        ends[group] = _check_log_ends(replicas[group], base, last, record)
    for row_group, replica in replicas.items():
        if row_group not in ends:
            base = _load_compaction_point(meta, row_group)
            ends[row_group] = _check_log_ends(replica, base, base[0], b"")
    return ends


def _load_compaction_point(meta: Reader, group: GroupId) -> tuple[Index, Term]:
    row = meta.get(compaction_point_key(group))
    return NO_COMPACTION_POINT if row is None else decode_compaction_point(group, row)


def _check_log_ends(replica: StoredReplica, base: tuple[Index, Term], last: Index, record: bytes) -> LogEnds:
    group = replica.identity.group
    last_term = _verify_record(group, last, record) if last > base[0] else base[1]
    if replica.applied < base[0]:
        raise StoreDamaged(
            f"the log of group {group} was cut at entry {base[0]}, but only {replica.applied} were applied"
        )
    if max(replica.applied, replica.hard_state.commit) > last:
        raise StoreDamaged(
            f"group {group} has applied entry {replica.applied} and committed {replica.hard_state.commit}, "
            f"but its log ends at {last}"
        )
    if last_term > replica.hard_state.term:
        raise StoreDamaged(
            f"the log of group {group} ends in term {last_term}, but the replica is in term "
            f"{replica.hard_state.term}"
        )
    return LogEnds(*base, last, last_term)


def _verify_record(group: GroupId, index: Index, record: bytes) -> Term:
    entry = decode_record(record)
    if entry.index != index:
        raise StoreDamaged(f"group {group}: the record of entry {index} has entry {entry.index}")
    return entry.term
