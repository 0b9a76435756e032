"""Planted bugs in the store: snapshots, log cuts and written state."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from quorate.bench.verify.world.disk import SimBatch
from quorate.primitives.host.rows.layout import HostTable, host_prefix
from quorate.primitives.host.rows.tables import BufferedTable
from quorate.primitives.wire.ids import GROUP_SLOT, GroupId
from quorate.raftgroup.types import Entry, Index, Membership, Term
from quorate.shards.engine.snapshots.receiving import IncomingSnapshot
from quorate.shards.engine.snapshots.sending import OutgoingSnapshot
from quorate.shards.replica.group.applying import ApplyPipeline, StateSink
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.store import Batch
from quorate.shards.storage.store.batch import STATE_RANGE, RocksBatch
from quorate.shards.storage.store.rocks import RocksStore
from quorate.shards.storage.store.syncer import SyncThread
from tests.mutations.registry import Patch, mutation
from tests.mutations.suites import SNAPSHOTS, STORE

_NUMBERS_BYTES = 16
_SESSIONS = host_prefix(GROUP_SLOT, HostTable.SESSION)


def _is_session(key: bytes) -> bool:
    return key.startswith(_SESSIONS)


def _send(patch: Patch, changed: Callable[[bytes, bytes], bytes | None]) -> None:
    """Sends snapshots with ``changed`` rows; None leaves a row out."""
    begin = OutgoingSnapshot.__init__

    def careless(self: OutgoingSnapshot, *arguments: Any, **options: Any) -> None:
        begin(self, *arguments, **options)
        rows = self._row_iterator
        if rows is not None:
            made = ((key, changed(key, row)) for key, row in rows)
            self._row_iterator = ((key, row) for key, row in made if row is not None)

    patch.setattr(OutgoingSnapshot, "__init__", careless)


@mutation(
    "session-rows-not-in-snapshots",
    "Snapshots are sent without the rows of sessions.",
    rule="a snapshot is the whole state, and is installed in one step",
    suites=SNAPSHOTS,
)
def _session_rows_not_in_snapshots(patch: Patch) -> None:
    _send(patch, lambda key, row: None if _is_session(key) else row)


@mutation(
    "answers-not-in-snapshots",
    "Snapshots are sent without the stored answers.",
    rule="stored answers are replicated state, and none is evicted",
    suites=SNAPSHOTS,
)
def _answers_not_in_snapshots(patch: Patch) -> None:
    def changed(key: bytes, row: bytes) -> bytes | None:
        slot = int.from_bytes(key[:2], "big")
        if key.startswith(host_prefix(slot, HostTable.ANSWER)):
            return None
        # Short answers come after the numbers of the session's progress.
        return row[:_NUMBERS_BYTES] if key.startswith(host_prefix(slot, HostTable.DEDUPLICATION)) else row

    _send(patch, changed)


@mutation(
    "snapshot-lacks-a-row",
    "A part of a snapshot begins a row too late.",
    rule="a snapshot is the whole state, and is installed in one step",
    suites=SNAPSHOTS,
)
def _snapshot_lacks_a_row(patch: Patch) -> None:
    make = OutgoingSnapshot._encode_next_part

    def careless(self: OutgoingSnapshot, part_bytes: int) -> bytes:
        if self._rows and self._row_iterator is not None:
            next(self._row_iterator, None)
        return make(self, part_bytes)

    patch.setattr(OutgoingSnapshot, "_encode_next_part", careless)


class _WithoutSessions:
    """A batch that drops the rows of sessions."""

    def __init__(self, batch: Batch) -> None:
        self._batch = batch

    def __getattr__(self, name: str) -> Any:
        return getattr(self._batch, name)

    def put_state(self, group: GroupId, epoch: int, key: bytes, value: bytes) -> None:
        if not _is_session(key):
            self._batch.put_state(group, epoch, key, value)


@mutation(
    "snapshot-installed-without-sessions",
    "A received snapshot is installed without the sessions in it.",
    rule="a snapshot is the whole state, and is installed in one step",
    suites=SNAPSHOTS,
)
def _snapshot_installed_without_sessions(patch: Patch) -> None:
    stage = IncomingSnapshot.store
    patch.setattr(IncomingSnapshot, "store", lambda self, batch: stage(self, _WithoutSessions(batch)))


@mutation(
    "epoch-used-again",
    "Received snapshots are all staged under the same epoch.",
    rule="one write drops the old state and installs a snapshot",
    suites=SNAPSHOTS,
)
def _epoch_used_again(patch: Patch) -> None:
    stage = IncomingSnapshot.__init__

    def frugal(self: IncomingSnapshot, *arguments: Any, epoch: int, now_ms: int) -> None:
        stage(self, *arguments, epoch=2, now_ms=now_ms)

    patch.setattr(IncomingSnapshot, "__init__", frugal)


@mutation(
    "kept-values-swept",
    "A slice of the history that is dropped as a range takes the values with it that its"
    " primitive still has.",
    rule="what is acknowledged stays",
    suites=("tables-unit", "history-properties"),
)
def _kept_values_swept(patch: Patch) -> None:
    sweep = BufferedTable.sweep
    patch.setattr(BufferedTable, "sweep", lambda self, gone, kept: sweep(self, gone, {}))


@mutation(
    "swept-rows-read-again",
    "Rows that were dropped as a range are still found in the cache.",
    rule="what is seen depends on what was written, never on where it is kept",
    suites=("tables-unit",),
)
def _swept_rows_read_again(patch: Patch) -> None:
    drop = BufferedTable.drop_swept

    def careless(self: BufferedTable, sink: Any) -> None:
        young = dict(self._young)
        drop(self, sink)
        self._young.clear()
        self._young.update(young)

    patch.setattr(BufferedTable, "drop_swept", careless)


@mutation(
    "range-written-last",
    "A range of rows is dropped after what its batch sets, not before.",
    rule="what is acknowledged stays",
    suites=("store-unit", "tables-unit"),
)
def _range_written_last(patch: Patch) -> None:
    write = RocksStore.write

    def late(self: RocksStore, batch: Batch) -> bool:
        if isinstance(batch, RocksBatch):
            batch.rows.sort(key=lambda row: row[0] == STATE_RANGE)
        return write(self, batch)

    patch.setattr(RocksStore, "write", late)


def _always_keep(patch: Patch, batch: Any) -> None:
    cut = batch.cut_log

    def keeping(self: Any, group: GroupId, index: Index, term: Term, *, keep: bool = True) -> None:
        cut(self, group, index, term, keep=True)

    patch.setattr(batch, "cut_log", keeping)


@mutation(
    "log-kept-beyond-a-snapshot",
    "The log is kept beyond a snapshot, whether it holds that entry or not.",
    rule="a snapshot is the whole state, and is installed in one step",
    suites=SNAPSHOTS,
)
def _log_kept_beyond_a_snapshot(patch: Patch) -> None:
    _always_keep(patch, SimBatch)
    _always_keep(patch, RocksBatch)


@mutation(
    "log-cut-beyond-what-is-written",
    "The log is cut behind the applied index, written or not; followers write their state late.",
    rule="the log is cut behind the written applied index",
    suites=SNAPSHOTS,
)
def _log_cut_beyond_what_is_written(patch: Patch) -> None:
    patch.setattr(ApplyPipeline, "flushed_index", property(lambda self: self.applied))
    flush = GroupDriver.flush
    patch.setattr(GroupDriver, "flush", lambda self, batch: flush(self, batch) if self.leads else None)


@mutation(
    "applied-index-apart-from-its-data",
    "The applied index is written with the flush after the one that has the data.",
    rule="the applied index is written in the same batch as the data",
    suites=STORE,
)
def _applied_index_apart_from_its_data(patch: Patch) -> None:
    rows_at: dict[int, tuple[ApplyPipeline, Index]] = {}

    def apart(self: ApplyPipeline, batch: Batch, membership: Membership) -> None:
        if self.opened is not None:
            self.opened.flush(StateSink(batch, self._group, self._epoch))
        _, behind = rows_at.get(id(self), (self, self._flushed_index))
        batch.set_applied(self._group, behind, membership)
        self._flushed_index = behind
        rows_at[id(self)] = (self, self.applied)

    patch.setattr(ApplyPipeline, "flush", apart)


@mutation(
    "stale-tail-left-behind",
    "Entries behind a rewritten suffix stay in the store.",
    rule="a suffix is rewritten atomically, and leaves no old entries",
    suites=STORE,
)
def _stale_tail_left_behind(patch: Patch) -> None:
    append = RocksBatch.append

    def careless(self: RocksBatch, group: GroupId, entries: Sequence[Entry], last_stored: Index) -> None:
        append(self, group, entries, last_stored)
        self.rows = [row for row in self.rows if row[0] != 0 or row[2] is not None]

    patch.setattr(RocksBatch, "append", careless)


@mutation(
    "failed-sync-tried-again",
    "A sync that failed is tried again, and its second success believed.",
    rule="a failed sync is fatal",
    suites=STORE,
)
def _failed_sync_tried_again(patch: Patch) -> None:
    class Stubborn:
        """A syncer that retries after a failure."""

        def __init__(self, store: Any) -> None:
            self._store = store

        def sync(self) -> None:
            try:
                self._store.sync()
            except Exception:
                self._store.sync()

    begin = SyncThread.__init__

    def stubborn(self: SyncThread, store: Any, door: Any, done: Any, failed: Any) -> None:
        begin(self, Stubborn(store), door, done, failed)

    patch.setattr(SyncThread, "__init__", stubborn)
