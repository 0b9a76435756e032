"""A batch: the writes of one engine round. The writes are kept as Python rows, so that they can be retried if
RocksDB refuses the first attempt."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, HardState, Index, Membership, Term
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica
from quorate.shards.replica.messages.log_record import encode_record
from quorate.shards.storage.store.layout import (
    LOG_KEY,
    STATE_PREFIX,
    applied_key,
    compaction_point_key,
    encode_applied,
    encode_compaction_point,
    encode_replica,
    encode_reserved_epoch,
    encode_tombstone,
    hard_state_key,
    hard_state_row,
    replica_key,
    reserved_epoch_key,
    state_end,
    state_prefix,
    tombstone_key,
)

LOG: Final = 0
META: Final = 1
STATE: Final = 2
STATE_RANGE: Final = 3
FAMILIES: Final = ("log", "meta", "state")
"""Names of the column families, in the order of the numbers above."""


class Append:
    """Entries that a batch appends to a group's log."""

    __slots__ = ("first", "group", "last", "last_stored")

    def __init__(self, group: GroupId, first: Index, last: Entry, last_stored: Index) -> None:
        self.group: Final = group
        self.first: Final = first
        self.last: Final = last
        self.last_stored: Final = last_stored


class LogCut(NamedTuple):
    """Describes a deletion of log entries within a batch. The entries up to and including ``last`` are
    deleted. If ``keep`` is false, all later entries are deleted too."""

    group: GroupId
    last: Index
    last_term: Term
    keep: bool


class RocksBatch:
    """The writes of one round; see :class:`quorate.shards.replica.interfaces.store.Batch`. When the batch is
    written, the key ranges in ``ranges`` are deleted first. The changes in ``rows`` follow, in the order in
    which they were added."""

    __slots__ = ("_prefix", "_prefix_key", "appends", "cuts", "destroyed", "ranges", "round_number", "rows")

    def __init__(self, round_number: int) -> None:
        self.round_number: Final = round_number
        self.rows: list[tuple[int, bytes, bytes | Mapping[bytes, bytes | None] | None]] = []
        """The changes to write, each as (column family, key, value). A value of None deletes the row. There
        are two special forms. (``STATE_RANGE``, first key, exclusive end key) deletes a range of the state.
        (``STATE``, prefix, mapping) writes many rows whose keys share a prefix."""
        self.ranges: list[tuple[int, bytes, bytes]] = []
        """The key ranges to delete, as (column family, first key, exclusive end key)."""
        self.appends: list[Append] = []
        self.cuts: list[LogCut] = []
        self.destroyed: list[GroupId] = []
        self._prefix_key: tuple[GroupId, int] | None = None
        self._prefix = b""
        """The key prefix of the group that was last written to. It is cached because consecutive rows usually
        belong to the same group."""

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to write."""
        return not (self.rows or self.ranges)

    def append(self, group: GroupId, entries: Sequence[Entry], last_stored: Index) -> None:
        """Appends entries to a group's log. ``last_stored`` is the index of the log's last entry so far. Any
        stored entries from ``entries[0].index`` on are replaced or deleted."""
        if not entries:
            return
        rows = self.rows
        index = first = entries[0].index
        for entry in entries:
            if entry.index != index:
                raise InvariantViolation(f"entries of a batch are not contiguous: {list(entries)}")
            rows.append((LOG, LOG_KEY.pack(group, index), encode_record(entry)))
            index = Index(index + 1)
        # Delete the old entries after the last new entry, or they would reappear after a restart.
        for stale_index in range(index, last_stored + 1):
            rows.append((LOG, LOG_KEY.pack(group, stale_index), None))
        self.appends.append(Append(group, first, entries[-1], last_stored))

    def hard_state(self, group: GroupId, state: HardState) -> None:
        """Stores a group's term, vote and commit index."""
        key, row = hard_state_row(group, state)
        self.rows.append((META, key, row))

    def put_state(self, group: GroupId, epoch: int, key: bytes, value: bytes) -> None:
        """Sets a row of a group's state.

        ``epoch`` selects one of the numbered copies of the group's state. A received snapshot is stored as a
        new copy.
        """
        self.rows.append((STATE, self._state_prefix(group, epoch) + key, value))

    def delete_state(self, group: GroupId, epoch: int, key: bytes) -> None:
        """Removes a row of a group's state.

        ``epoch`` selects one of the numbered copies of the group's state. A received snapshot is stored as a
        new copy.
        """
        self.rows.append((STATE, self._state_prefix(group, epoch) + key, None))

    def _state_prefix(self, group: GroupId, epoch: int) -> bytes:
        if self._prefix_key != (group, epoch):
            self._prefix_key = (group, epoch)
            self._prefix = state_prefix(group, epoch)
        return self._prefix

    def write_state(
        self, group: GroupId, epoch: int, prefix: bytes, rows: Mapping[bytes, bytes | None]
    ) -> None:
        """Sets rows of a group's state, or removes those whose value is None. ``prefix`` is prepended to each
        key. The caller must not change ``rows`` afterwards.

        ``epoch`` selects one of the numbered copies of the group's state. A received snapshot is stored as a
        new copy.
        """
        self.rows.append((STATE, self._state_prefix(group, epoch) + prefix, rows))

    def drop_rows(self, group: GroupId, epoch: int, first: bytes, last: bytes) -> None:
        """Removes rows of a group's state from ``first`` to ``last``, both included. Rows that are set later
        in the batch stay.

        ``epoch`` selects one of the numbered copies of the group's state. A received snapshot is stored as a
        new copy.
        """
        prefix = self._state_prefix(group, epoch)
        self.rows.append((STATE_RANGE, prefix + first, prefix + last + b"\0"))

    def set_applied(self, group: GroupId, index: Index, membership: Membership) -> None:
        """Stores the applied index, with the membership at that index."""
        self.rows.append((META, applied_key(group), encode_applied(group, index, membership)))

    def create(self, replica: StoredReplica) -> None:
        """Stores a new replica."""
        group = replica.identity.group
        row = encode_replica(group, replica.identity.replica, replica.epoch)
        self.rows.append((META, replica_key(group), row))
        self.hard_state(group, replica.hard_state)
        self.set_applied(group, replica.applied, replica.membership)

    def cut_log(self, group: GroupId, index: Index, term: Term, *, keep: bool = True) -> None:
        """Deletes a group's log entries up to and including ``index``, and stores ``term`` as that entry's
        term. If ``keep`` is false, all later entries are deleted too."""
        end = LOG_KEY.pack(group, index + 1) if keep else LOG_KEY.pack(group + 1, 0)
        self.ranges.append((LOG, LOG_KEY.pack(group, 0), end))
        self.rows.append((META, compaction_point_key(group), encode_compaction_point(group, index, term)))
        self.cuts.append(LogCut(group, index, term, keep))

    def use_epoch(self, group: GroupId, epoch: int) -> None:
        """Reserves an epoch (a numbered copy of the group's state) for an incoming snapshot, and deletes any
        rows left under that epoch."""
        self.rows.append((META, reserved_epoch_key(group), encode_reserved_epoch(group, epoch)))
        self.drop_state(group, epoch)

    def drop_state(self, group: GroupId, epoch: int) -> None:
        """Deletes all rows of the copy of a group's state that has the number ``epoch``."""
        self.ranges.append((STATE, state_prefix(group, epoch), state_end(group, epoch)))

    def destroy(self, replica: ReplicaIdentity) -> None:
        """Deletes a replica's log, metadata and all copies of its state, and leaves a tombstone with its
        id."""
        group = replica.group
        self.ranges.append((LOG, LOG_KEY.pack(group, 0), LOG_KEY.pack(group + 1, 0)))
        self.ranges.append((STATE, state_prefix(group, 0), STATE_PREFIX.pack(group + 1, 0)))
        for key_of in (replica_key, hard_state_key, applied_key, compaction_point_key, reserved_epoch_key):
            self.rows.append((META, key_of(group), None))
        self.rows.append((META, tombstone_key(group), encode_tombstone(group, replica.replica)))
        self.destroyed.append(group)

    def switch(self, replica: StoredReplica) -> None:
        """Overwrites a stored replica's metadata, so that the copy of the state with the number
        ``replica.epoch`` becomes the valid one.

        This is how a replica switches to a snapshot that it has received.
        """
        self.create(replica)
