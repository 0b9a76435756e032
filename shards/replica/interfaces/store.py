"""The interface of a store, as the engine uses it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol

from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, HardState, Index, LogReader, Membership, ReplicaId, Term


class StoreFailed(Exception):
    """The store cannot write or sync. The node stops, since it can no longer guarantee durability."""


class StoreFull(StoreFailed):
    """A write to the store failed because the disk is full, and the caller cannot wait for space to be
    freed."""


class StoreDamaged(Exception):
    """The store lost or altered acknowledged records. The node refuses to serve."""


class ReplicaIdentity(NamedTuple):
    """The group and the id of a replica."""

    group: GroupId
    replica: ReplicaId


class StoredReplica(NamedTuple):
    """The stored state from which a replica starts."""

    identity: ReplicaIdentity
    membership: Membership
    hard_state: HardState
    applied: Index
    epoch: int
    """The number of the store's current copy of the group's rows. Each incoming snapshot fills a copy with a
    new number. This is unrelated to the epoch of a slot."""
    epoch_used: int = 0
    """The highest copy number that an unfinished snapshot has used, if that number is above ``epoch``. The
    store may still contain rows of that unfinished copy."""


class StateView(Protocol):
    """Read access to the stored rows of one group's state. Keys do not include the store's internal prefix,
    which identifies the group and the copy of its state."""

    def get(self, key: bytes) -> bytes | None:
        """The row's value, or None."""

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yields the rows with ``start <= key`` and, unless ``end`` is None, ``key < end``."""


class StateWrites(Protocol):
    """The writes of a batch that change the rows of groups' states."""

    def put_state(self, group: GroupId, epoch: int, key: bytes, value: bytes) -> None:
        """Sets a row of a group's state. ``epoch`` selects one of the store's numbered copies of the group's
        state; each incoming snapshot fills a new copy."""

    def delete_state(self, group: GroupId, epoch: int, key: bytes) -> None:
        """Removes a row of a group's state. ``epoch`` selects one of the store's numbered copies of the
        group's state; each incoming snapshot fills a new copy."""

    def write_state(
        self, group: GroupId, epoch: int, prefix: bytes, rows: Mapping[bytes, bytes | None]
    ) -> None:
        """Sets rows of a group's state, or removes those without a value, with ``prefix`` prepended to each
        key. The caller must not change ``rows`` afterwards. ``epoch`` selects one of the store's numbered
        copies of the group's state; each incoming snapshot fills a new copy."""

    def drop_rows(self, group: GroupId, epoch: int, first: bytes, last: bytes) -> None:
        """Removes the rows of a group's state from the key ``first`` to ``last``, both included, except those
        set after this call. The cost does not depend on the number of rows. ``epoch`` selects one of the
        store's numbered copies of the group's state; each incoming snapshot fills a new copy."""


class Batch(StateWrites, Protocol):
    """The writes of one round, for all groups. They take effect together or not at all."""

    @property
    def is_empty(self) -> bool:
        """Whether the batch is empty."""

    def append(self, group: GroupId, entries: Sequence[Entry], last_stored: Index) -> None:
        """Appends ``entries`` to the group's log. ``last_stored`` is the log's last index so far. Any old
        entries from ``entries[0].index`` to ``last_stored`` are replaced or deleted."""

    def hard_state(self, group: GroupId, state: HardState) -> None:
        """Stores the Raft state that a group's replica must keep across restarts: its term, its vote and its
        commit index."""

    def set_applied(self, group: GroupId, index: Index, membership: Membership) -> None:
        """Stores the index of the group's last applied entry, and the group's voters and learners at that
        index."""

    def create(self, replica: StoredReplica) -> None:
        """Stores the metadata of a new replica, such as its id, its group's members and its initial term."""

    def cut_log(self, group: GroupId, index: Index, term: Term, *, keep: bool = True) -> None:
        """Deletes the log's entries up to and including ``index``, and records ``term`` as that entry's term.
        Unless ``keep`` is true, deletes all later entries too. The cost does not depend on the number of
        entries. The state that results from the entries up to ``index`` must be written in this batch or an
        earlier one."""

    def use_epoch(self, group: GroupId, epoch: int) -> None:
        """Reserves an epoch (a numbered copy of the group's state) for an incoming snapshot, and deletes any
        rows left under that epoch. Rows that this batch puts there stay."""

    def drop_state(self, group: GroupId, epoch: int) -> None:
        """Deletes all rows of the copy of a group's state that has the number ``epoch``. The cost does not
        depend on the number of rows."""

    def destroy(self, replica: ReplicaIdentity) -> None:
        """Deletes a replica's log, state and metadata. Only its id is kept, as a tombstone, so that the node
        never creates that replica again. The batch must have no other writes for the same group. The cost
        does not depend on the number of rows."""

    def switch(self, replica: StoredReplica) -> None:
        """Installs a snapshot by overwriting a stored replica's metadata with ``replica``. The copy of the
        group's rows that has the number ``replica.epoch`` thereby becomes the replica's state."""


class LogTimes(Protocol):
    """Saves each group's log time across restarts, see ``shards/storage/store/log_times.py``. ``now_ms`` is
    always the node's monotonic clock."""

    def tick(self, now_ms: int) -> None:
        """Saves how long this node has run in total, unless that was done recently. Call it often. After a
        restart, each saved log time is advanced by the time that the node kept running after saving it."""

    def log_time_ms(self, group: GroupId, last: tuple[Term, Index], now_ms: int) -> int:
        """Returns the group's saved log time, plus the time for which the node has run since saving it.
        ``last`` is the (term, index) of the last log entry that carries a time. Returns 0 if no time was
        saved, or if it was saved with a different ``last``."""

    def note(self, group: GroupId, last: tuple[Term, Index], log_time_ms: int, now_ms: int) -> None:
        """Saves a group's log time for the node's next start. ``last`` is the (term, index) of the last log
        entry that carries a time; the saved time is valid only while ``last`` stays the same. The write is
        skipped if ``log_time_ms`` is close to the last saved value plus the node's running time since
        then."""


class StoredStates(Protocol):
    """Read access to the rows of every group's state in the node's store."""

    def state(self, group: GroupId, epoch: int) -> StateView:
        """Returns a live view of a group's stored rows. ``epoch`` selects one of the store's numbered copies
        of the group's state; each incoming snapshot fills a new copy."""

    def state_snapshot(self, group: GroupId, epoch: int) -> StateView:
        """Returns a view of a group's stored rows that later writes do not affect. The store frees it when
        the last reference to it is dropped. ``epoch`` selects one of the store's numbered copies of the
        group's state; each incoming snapshot fills a new copy."""


class StoredGroups(StoredStates, Protocol):
    """Read access to each group's log and state in the node's store."""

    def log(self, group: GroupId) -> LogReader:
        """A group's log. After the group's replica was destroyed, this returns a new, empty log."""


class TimedGroups(StoredGroups, Protocol):
    """The store as a running replica sees it: its group's log and state, and the group's log time."""

    @property
    def log_times(self) -> LogTimes:
        """The groups' log times, as saved across restarts."""


class Store(TimedGroups, Protocol):
    """The store of all replicas of a node. Its methods are synchronous and return quickly. Slow disk syncs
    are left to the :class:`Syncer`."""

    @property
    def last_round(self) -> int:
        """The round number of the last batch that was written; 0 if the store is new. Batches are numbered
        consecutively."""

    def batch(self, round_number: int) -> Batch:
        """An empty batch for a round."""

    def write(self, batch: Batch) -> bool:
        """Writes a batch without making it durable, and returns True. Returns False if the store cannot take
        it for now; the caller must then retry this batch before any other. Raises :class:`StoreFailed` if
        writing fails."""

    def on_synced(self, round_number: int) -> None:
        """Tells the store that all batches up to ``round_number`` are durable. The store saves that number
        with its next batch."""

    def stored_bytes_max(self, group: GroupId, epoch: int) -> int:
        """An upper bound on the space that a group's rows take on the disk."""

    def replicas(self) -> Sequence[StoredReplica]:
        """All stored replicas."""

    def tombstones(self) -> Mapping[GroupId, ReplicaId]:
        """For each group, the highest id of a replica that was destroyed on this node. The node must not
        create a replica of that group with this or a lower id again."""


class Syncer(Protocol):
    """Makes the batches that were written to the store durable, by syncing on a separate thread."""

    def request(self, round_number: int) -> None:
        """Requests a sync of everything written up to ``round_number``. When the sync is complete,
        ``Engine.sync_done(round_number)`` is called. Only one sync runs at a time. Requests that arrive
        during a sync share the next sync."""

    def begin(self) -> None:
        """Blocks until the sync thread has started the requested sync. Returns at once if an earlier sync is
        still running. Call it before long work on the engine's thread, which could otherwise keep the sync
        thread from starting."""
