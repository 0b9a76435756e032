"""The store: one RocksDB database for all groups of a node. Only this module imports rocksdict.

The engine writes the batch of each round without a sync, which takes microseconds. The sync thread calls
:meth:`RocksStore.sync`, which blocks until everything written is durable. rocksdict raises plain
``Exception``s; this module turns them into a refused write, ``StoreFailed`` or ``StoreDamaged``.
"""

from __future__ import annotations

import math
import os
import resource
import time
import weakref
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Index, ReplicaId, Term
from quorate.shards.replica.interfaces.store import (
    Batch,
    StateView,
    StoreDamaged,
    StoredReplica,
    StoreFailed,
    StoreFull,
)
from quorate.shards.requirements import require_rocksdb
from quorate.shards.storage.store.background_threads import BackgroundThreads
from quorate.shards.storage.store.batch import FAMILIES, LOG, META, STATE, STATE_RANGE, RocksBatch
from quorate.shards.storage.store.cursors import Cursor
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.layout import (
    KEYS_END,
    LOG_KEY,
    ROUND_KEY,
    STATE_PREFIX,
    STORE_KEY,
    add_checksum,
    decode_round,
    encode_round,
    state_end,
    state_prefix,
    verify_checksum,
)
from quorate.shards.storage.store.loading import check_logs, load_replicas, load_tombstones
from quorate.shards.storage.store.log_times import LogTimes
from quorate.shards.storage.store.notes_file import NotesFile
from quorate.shards.storage.store.pacing import WritePacer
from quorate.shards.storage.store.reclaiming.reclaimer import Reclaimer
from quorate.shards.storage.store.reclaiming.removals import TABLE_BYTES, Span, TableFile, tables_in
from quorate.shards.storage.store.reclaiming.scan_timing import ScanTiming
from quorate.shards.storage.store.recovery import (
    prepare_for_open,
    repair_wal,
    view_of_options,
    view_without_log,
)
from quorate.shards.storage.store.space import RESERVE_BYTES_MAX, DiskSpace
from quorate.shards.storage.store.views import GroupLog, GroupRows, GroupSnapshot, LogEnds, scan_forward

try:
    from rocksdict import (
        AccessType,
        BlockBasedIndexType,
        BlockBasedOptions,
        BottommostLevelCompaction,
        Cache,
        ColumnFamily,
        CompactOptions,
        DBCompressionType,
        DBRecoveryMode,
        Env,
        Options,
        Rdict,
        ReadOptions,
        WriteBatch,
        WriteOptions,
    )
except ModuleNotFoundError:
    require_rocksdb()
    raise

_MIB: Final = 1 << 20
OPEN_TABLES_MAX: Final = 512
"""The maximum number of table (SST) files that RocksDB keeps open. The process's limit on open files may
lower it."""
_OPTIONS: Final = """\
[Version]
rocksdb_version=9.0.0
options_file_version=1.1
[DBOptions]
manual_wal_flush=true
[CFOptions "default"]
"""
"""Options that rocksdict has no setter for. With ``manual_wal_flush`` writes stay in memory until the next
sync, and the sync thread hands them to the system. This saves the engine a system call for each round. A
killed process loses its unsynced writes, as after a power failure; those were not acknowledged."""

_NO_SPACE: Final = "No space left on device"
_CANCELLED: Final = "Shutdown in progress"
_OLDEST_LOG: Final = "min-log-number-to-keep"
_THREADS: Final = BackgroundThreads(Env)


@dataclass(frozen=True, slots=True)
class StoreSettings:
    """Sizes and limits of the store, in bytes."""

    cache_bytes: int = 16 * _MIB
    """The size of RocksDB's block cache, which also holds indexes and filters."""
    write_buffer_bytes: int = 16 * _MIB
    """The size of one RocksDB write buffer (memtable). The log and the state can each have up to three
    buffers while flushes to the disk lag."""
    wal_bytes_max: int = 64 * _MIB
    """Total size of the write-ahead log. Above it, RocksDB writes the oldest buffers to tables. A smaller log
    opens faster."""
    background_jobs: int = 2
    """How many flushes and compactions RocksDB may run at the same time."""
    owns_process: bool = False
    """Whether this is the process's only RocksDB database. If so, the compaction threads, which all databases
    share, get a lower priority."""
    is_cache: bool = False
    """Whether the database is only a cache. A cache is never reopened after it is closed, so it needs no
    write-ahead log."""
    is_offline: bool = False
    """Whether an offline command uses the store, rather than a running node. If so, a full disk raises
    :class:`StoreFull`, because the command would otherwise hang. A running node instead reports the full disk
    and waits for space."""
    reclaims: bool = True
    """Whether a background thread compacts the key ranges in which many rows were deleted."""


OFFLINE: Final = StoreSettings(is_offline=True, reclaims=False)


class RocksStore:
    """A node's store in RocksDB; see :class:`quorate.shards.replica.interfaces.store.Store`. All methods
    except :meth:`sync` must be called on one thread."""

    def __init__(
        self, directory: StoreDirectory, database: Rdict, space: DiskSpace, *, is_offline: bool = False
    ) -> None:
        self._is_offline: Final = is_offline
        self._directory: Final = directory
        self.space: Final = space
        self._notes: Final = NotesFile(directory.path / "times")
        self.log_times: Final = LogTimes(self._notes, directory.store_id)
        self._database: Final = database
        self._families: Final = [database.get_column_family(name) for name in FAMILIES]
        self._handles: list[ColumnFamily] = [database.get_column_family_handle(name) for name in FAMILIES]
        self._log_reader: Final = _LiveReader(self, self._families[LOG])
        self._meta_reader: Final = _LiveReader(self, self._families[META])
        self._state_reader: Final = _LiveReader(self, self._families[STATE])
        self._cursors: weakref.WeakSet[Cursor] = weakref.WeakSet()
        self._logs: dict[GroupId, GroupLog] = {}
        self._refused_batch: RocksBatch | None = None
        """The batch whose write was refused. No other batch may be written before it."""
        self._pacer: Final = WritePacer(time.monotonic, self.write_limit)
        self._scans: Final = ScanTiming()
        self._compactor: Final = _Compactor(self._families, space)
        self._reclaimer: Final = Reclaimer(self._compactor, space, self._scans)
        self._last_round = 0
        self._synced_round = 0
        """The last batch known to be durable. Invariant: ``_synced_round <= _last_round``."""
        self._is_closed = False
        self._write_options: Final = WriteOptions()
        self._write_options.sync = False
        self._write_options.no_slowdown = True

    @classmethod
    def open(cls, directory: StoreDirectory, settings: StoreSettings | None = None) -> RocksStore:
        """Opens the directory's database, and creates it the first time. Blocks, about 30 ms for each
        megabyte of the write-ahead log and 2 s for each million log entries of the groups.

        Raises :class:`StoreDamaged`, after marking the directory as damaged, or :class:`StoreFailed`.
        """
        settings = settings or StoreSettings()
        _THREADS.register_store(directory.database)
        if settings.owns_process:
            # One of the background jobs is reserved for flushes.
            _THREADS.lower_priority(max(1, settings.background_jobs - 1))
        try:
            return cls._open(directory, settings)
        except BaseException:
            _THREADS.unregister_store(directory.database)
            raise

    @classmethod
    def _open(cls, directory: StoreDirectory, settings: StoreSettings) -> RocksStore:
        space = DiskSpace(directory.path, keeps=settings.owns_process)
        exists = prepare_for_open(directory)
        required_round = repair_wal(directory, _oldest_needed_wal(directory)) if exists else 0
        try:
            store = cls(
                directory,
                _open_database(directory, settings, space.reserve, is_new=not exists),
                space,
                is_offline=settings.is_offline,
            )
        except Exception as error:
            raise _convert_open_error(directory, error) from error
        try:
            if exists:
                store._verify_and_load(required_round)
            else:
                store._initialize()
            # The stubs of rocksdict describe this property as a method.
            store._write_options.__setattr__("disable_wal", settings.is_cache)
            if settings.reclaims:
                store._reclaimer.start()
        except StoreDamaged as damage:
            store.close()
            if directory.is_damaged:
                raise
            raise store.mark_damaged(str(damage)) from damage
        except BaseException:
            store.close()
            raise
        return store

    def _initialize(self) -> None:
        """Initializes a new database: writes and syncs a first batch with the store's id, which ties the
        database to its data directory."""
        first_batch = WriteBatch(raw_mode=True)
        first_batch.put(ROUND_KEY, encode_round(0, 0), self._handles[META])
        first_batch.put(STORE_KEY, add_checksum(STORE_KEY, self._directory.store_id), self._handles[META])
        try:
            self._database.write(first_batch, self._write_options)
            self._database.flush_wal(True)
            self._directory.mark_database_created()
        except Exception as error:
            raise self.convert_error(error) from error

    def _verify_and_load(self, required_round: int) -> None:
        identity = self._meta_reader.get(STORE_KEY)
        row = self._meta_reader.get(ROUND_KEY)
        if identity is None or row is None:
            raise StoreDamaged("its database has lost the rows with the store's id and last round")
        if verify_checksum(STORE_KEY, identity) != self._directory.store_id:
            raise StoreDamaged("its database belongs to another store")
        last_batch = decode_round(row)
        if last_batch.round < required_round:
            raise StoreDamaged(
                f"its database ends at round {last_batch.round}, but round {required_round} was synced"
            )
        self.load()
        try:
            self._directory.mark_recovering(None)
        except OSError as error:
            raise StoreFailed(str(error)) from error
        # RocksDB has written everything from the write-ahead log to tables, and synced them.
        self._last_round = self._synced_round = last_batch.round

    def load(self) -> None:
        """Prepares the store for a new engine: checks the logs of all groups, finds their first and last
        entries, and discards any write batch that still waits for a retry. Raises :class:`StoreFailed`,
        :class:`StoreDamaged`."""
        replicas = {replica.identity.group: replica for replica in load_replicas(self._meta_reader)}
        self._refused_batch, self._logs = (
            None,
            {
                group: GroupLog(self._log_reader, group, self.mark_damaged, ends)
                for group, ends in check_logs(self._log_reader, self._meta_reader, replicas).items()
            },
        )

    def rows(self, family: int, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields the rows of a column family from the key ``start`` on, as (key, value). Two rows of
        bookkeeping are left out: the store's id, and the number of its last batch. Raises
        :class:`StoreFailed`, :class:`StoreDamaged`."""
        for key, value in scan_forward(self.cursor(self._families[family], KEYS_END), start, KEYS_END, 0):
            if family != META or key not in (ROUND_KEY, STORE_KEY):
                yield key, value

    @property
    def last_round(self) -> int:
        """Number of the last batch in the store, 0 if there is none. The next batch has the next number."""
        return self._last_round

    def batch(self, round_number: int) -> Batch:
        """Returns an empty write batch for the engine round ``round_number``."""
        return RocksBatch(round_number)

    def write(self, batch: Batch) -> bool:
        """Writes a batch without syncing it. That takes about 30 µs for the entries of 16 groups. Returns
        False if RocksDB refuses the write because its flushes or compactions are behind, or if the disk is
        full. The caller then tries the same batch again, before any other.

        Raises :class:`StoreFailed`, :class:`StoreDamaged`. If a command such as ``quorate recover`` uses the
        store, rather than a running node, a full disk raises :class:`StoreFull`.
        """
        if not isinstance(batch, RocksBatch):
            raise InvariantViolation("a batch of another store")
        self._validate_batch(batch)
        if not self._pacer.can_write() and not self._is_retry_pointless():
            self._refused_batch = batch
            return False
        rows = WriteBatch(raw_mode=True)
        put, handles = rows.put, self._handles
        put(ROUND_KEY, encode_round(batch.round_number, self._synced_round), handles[META])
        deleted_keys: list[bytes] = []
        ranges = list(batch.ranges)
        for family, begin, end in ranges:
            rows.delete_range(begin, end, handles[family])
        for family, key, value in batch.rows:
            if value is None:
                rows.delete(key, handles[family])
                if family == STATE:
                    deleted_keys.append(key)
            elif isinstance(value, bytes):
                if family != STATE_RANGE:
                    put(key, value, handles[family])
                else:
                    rows.delete_range(key, value, handles[STATE])
                    ranges.append((STATE, key, value))
            else:
                _put_all(rows, key, value, handles[STATE], deleted_keys)
        size = rows.size_in_bytes()
        if not self.space.has_room(size):
            if self._is_offline:
                raise self._disk_full_error()
            self._refused_batch = batch
            return False
        try:
            self._database.write(rows, self._write_options)
        except Exception as error:
            if _is_throttled_write(error):
                if self._is_retry_pointless():
                    raise self._disk_full_error() from error
                self._refused_batch = batch
                self._pacer.on_write_refused(size)
                return False
            if _is_disk_full_pause(error) and not self._is_offline:
                self._refused_batch = batch
                return False
            raise self.convert_error(error) from error
        self._refused_batch = None
        self._pacer.on_write_accepted(size)
        self._last_round = batch.round_number
        if deleted_keys or ranges:
            self._reclaimer.count_deletions(deleted_keys, ranges)
        for append in batch.appends:
            self.log(append.group).on_append(append.last)
        for cut in batch.cuts:
            self.log(cut.group).on_cut(cut.last, cut.last_term, keep=cut.keep)
        for group in batch.destroyed:
            self._logs.pop(group, None)
        return True

    def _is_retry_pointless(self) -> bool:
        """Whether to stop waiting for RocksDB to accept a throttled write. That is so if an offline command,
        such as ``quorate recover``, uses the store and a background flush or compaction has failed. Unlike a
        running node, a command must fail rather than wait.

        RocksDB normally reports a background error on the next write. But if a compaction ran out of space,
        RocksDB reports nothing and only keeps refusing writes.
        """
        return self._is_offline and _int_property(self._database, "background-errors") > 0

    def _disk_full_error(self) -> StoreFull:
        return StoreFull(
            f"the disk of {self._directory.path} has no space left for the store: free some or use a larger "
            "disk, and run the command again"
        )

    def write_limit(self) -> int | None:
        """Returns RocksDB's current write rate limit, in bytes per second. RocksDB sets a limit while
        compactions are behind. Returns 0 if RocksDB accepts no writes, and None if there is no limit."""
        if _int_property(self._database, "is-write-stopped"):
            return 0
        return _int_property(self._database, "actual-delayed-write-rate") or None

    def _validate_batch(self, batch: RocksBatch) -> None:
        if self._refused_batch is not None and batch is not self._refused_batch:
            raise InvariantViolation("the refused batch must be written before another one")
        if batch.round_number != self._last_round + 1:
            raise InvariantViolation(f"round {batch.round_number} is written after {self._last_round}")
        tails: dict[GroupId, Index] = {}
        for append in batch.appends:
            group, first = append.group, append.first
            tail = tails.get(group)
            if tail is None:
                tail = self.log(group).last_index()
            if append.last_stored != tail:
                raise InvariantViolation(
                    f"the batch assumes that group {group} ends at {append.last_stored}, not {tail}"
                )
            if not 1 <= first <= tail + 1:
                raise InvariantViolation(f"a gap in the log of group {group}: {first} after {tail}")
            tails[group] = append.last.index
        for group, index, _, keep in batch.cuts:
            log = self.log(group)
            if index < log.first_index() - 1 or (keep and index > log.last_index()):
                raise InvariantViolation(f"the log of group {group} is cut at {index}, beyond its ends")

    def sync(self) -> None:
        """Makes every written batch durable. Blocks, and lets other threads run. If the disk is full, a
        running node waits here for space, but an offline command gets :class:`StoreFull`. Raises
        :class:`StoreFailed` if the sync fails. All writes since the last sync may then be lost, even if a
        later sync succeeds."""
        if not self._is_offline and not self.space.wait_for_room():
            raise StoreFailed("the node stops while its disk is full")
        try:
            self._database.flush_wal(True)
        except Exception as error:
            if self._is_offline and _NO_SPACE in str(error):
                raise self._disk_full_error() from error
            raise StoreFailed(f"the sync failed: {error}") from error

    def on_synced(self, round_number: int) -> None:
        """Notes that the write batches up to ``round_number`` are durable. Later batches store this number,
        so that a restart can detect the loss of synced data."""
        if round_number > self._last_round:
            raise InvariantViolation(f"round {round_number} cannot be synced: {self._last_round} is the last")
        self._synced_round = max(self._synced_round, round_number)

    def replicas(self) -> Sequence[StoredReplica]:
        """All stored replicas. Raises :class:`StoreFailed`, :class:`StoreDamaged`."""
        return list(load_replicas(self._meta_reader))

    def tombstones(self) -> Mapping[GroupId, ReplicaId]:
        """Returns, for each group, the highest id among its replicas that were destroyed on this node. Raises
        :class:`StoreFailed`, :class:`StoreDamaged`."""
        return load_tombstones(self._meta_reader)

    def log(self, group: GroupId) -> GroupLog:
        """Returns a group's log. It returns the same object each time, until the group's replica is
        destroyed. The log is empty if the group is not stored."""
        log = self._logs.get(group)
        if log is None:
            ends = LogEnds(Index(0), Term(0), Index(0), Term(0))
            log = self._logs[group] = GroupLog(self._log_reader, group, self.mark_damaged, ends)
        return log

    def state(self, group: GroupId, epoch: int) -> StateView:
        """Returns a live view of a group's stored rows, which also shows later writes.

        ``epoch`` selects one of the numbered copies of the group's state. A received snapshot is stored as a
        new copy.
        """
        return GroupRows(self._state_reader, group, epoch)

    def state_snapshot(self, group: GroupId, epoch: int) -> StateView:
        """Returns a view of a group's stored rows as they are now, which later writes do not change. Any
        thread may read it until the store closes, but only one thread at a time.

        ``epoch`` selects one of the numbered copies of the group's state. A received snapshot is stored as a
        new copy.
        """
        # Use a cursor instead of a rocksdict snapshot, because scans of a snapshot wrongly show later writes.
        return GroupSnapshot(self._state_reader.cursor(state_end(group, epoch)), group, epoch)

    def stored_bytes_max(self, group: GroupId, epoch: int) -> int:
        """Returns an upper bound on the space that a group's rows take. It is the total size of all table
        files and write buffers that may contain rows of the group."""
        span = Span(state_prefix(group, epoch), state_end(group, epoch), 0.0)
        tables = tables_in(span, self._compactor.tables(STATE))
        return sum([table.size for table in tables]) + _int_property(
            self._families[STATE], "cur-size-all-mem-tables"
        )

    def convert_error(self, error: Exception) -> Exception:
        """Turns an error of rocksdict into the exception that the store raises. If the error means that files
        are corrupt or missing, also marks the data directory as damaged."""
        if isinstance(error, StoreFailed | StoreDamaged):
            return error
        text = str(error)
        if self._is_offline and _NO_SPACE in text:
            return self._disk_full_error()
        return self.mark_damaged(text) if _is_damage(text) else StoreFailed(text or type(error).__name__)

    def mark_damaged(self, reason: str) -> StoreDamaged:
        """Marks the directory as damaged; returns the error to raise."""
        return _mark_damaged(self._directory, reason)

    def cursor(self, family: Rdict, end: bytes) -> Cursor:
        """A cursor of a column family, for keys before ``end``. It works until the store closes."""
        options = ReadOptions()
        options.set_iterate_upper_bound(end)
        try:
            cursor = Cursor(self._scans.wrap_if_sampled(family.iter(options)), options, self.convert_error)
        except Exception as error:
            raise self.convert_error(error) from error
        self._cursors.add(cursor)
        return cursor

    def close(self) -> None:
        """Syncs and closes the database. The directory stays locked. No other thread may use the store now,
        and all cursors fail from here on. Does nothing if the store is closed already.

        Raises :class:`StoreFailed` if the database cannot be synced or closed, and :class:`StoreDamaged` if
        RocksDB has found its files damaged, for instance in a compaction."""
        if self._is_closed:
            return
        self._is_closed = True
        try:
            self.sync()
        finally:
            self._reclaimer.close()
            for cursor in list(self._cursors):
                cursor.release()
            self._handles.clear()
            self._notes.close()
            try:
                self._close_database()
            finally:
                _THREADS.unregister_store(self._directory.database)

    def _close_database(self) -> None:
        """Closes every column family and the database, and raises the first error."""
        first_error: Exception | None = None
        for part in (*self._families, self._database):
            try:
                part.close()
            except Exception as error:
                if _CANCELLED not in str(error):  # A cancelled flush leaves its rows in the synced log.
                    first_error = first_error or error
        # Rows that could not be flushed on a full disk are safe in the synced write-ahead log.
        if first_error is not None and not _is_disk_full_pause(first_error):
            if self._is_offline and _NO_SPACE in str(first_error):
                raise self._disk_full_error() from first_error
            text = f"the database cannot be closed: {first_error}"
            raise (
                self.mark_damaged(text) if _is_damage(str(first_error)) else StoreFailed(text)
            ) from first_error


class _LiveReader:
    """Reads the current content of one column family; see
    :class:`quorate.shards.storage.store.views.Reader`."""

    __slots__ = ("_family", "_store")

    def __init__(self, store: RocksStore, family: Rdict) -> None:
        self._store: Final = store
        self._family: Final = family

    def get(self, key: bytes) -> bytes | None:
        """The row's value, or None."""
        try:
            value: bytes | None = self._family.get(key)
        except Exception as error:
            raise self._store.convert_error(error) from error
        return value

    def cursor(self, end: bytes) -> Cursor:
        """A new cursor for keys before ``end``."""
        return self._store.cursor(self._family, end)


class _Compactor:
    """Runs the RocksDB compactions that free the space of deleted rows; see
    :class:`quorate.shards.storage.store.reclaiming.reclaimer.Compactor`."""

    __slots__ = ("_cached_tables", "_families", "_space")

    def __init__(self, families: list[Rdict], space: DiskSpace) -> None:
        self._families: Final = list(families)
        self._space: Final = space
        self._cached_tables: Final[dict[int, tuple[int, list[TableFile]]]] = {}

    def tables(self, family: int) -> Sequence[TableFile]:
        """The table files of a column family. This does not read the disk."""
        column_family = self._families[family]
        version = _int_property(column_family, "current-super-version-number")
        if family not in self._cached_tables or self._cached_tables[family][0] != version:
            tables = [_parse_table_file(file) for file in column_family.live_files()]
            self._cached_tables[family] = version, [table for table in tables if _family_of(table) == family]
        return self._cached_tables[family][1]

    def compact(self, family: int, span: Span) -> bool:
        """Flushes the column family's memtable, and compacts the key range ``span`` through all levels.
        Returns False if the flush fails, or if the range has table files and none of them was replaced."""
        if not self._flush(family):
            return False
        if self._space.is_low:
            # RocksDB frees the write-ahead log only when all column families are flushed.
            for other_family in range(len(FAMILIES)):
                self._flush(other_family)
        tables_before = set(tables_in(span, self.tables(family)))
        options = CompactOptions()
        # Force a rewrite. Otherwise RocksDB may just move a table to the last level, and keep its tombstones.
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
        # This call does not report errors.
        self._families[family].compact_range(span.begin, span.end, options)
        return not tables_before or not tables_before.issubset(self.tables(family))

    def cancel(self) -> None:
        """Permanently stops RocksDB's background flushes and compactions, without waiting for them to end."""
        self._families[STATE].cancel_all_background(False)

    def _flush(self, family: int) -> bool:
        column_family = self._families[family]
        if self._space.free < 2 * _int_property(column_family, "cur-size-all-mem-tables") + _MIB:
            return False
        try:
            column_family.flush(True)
        except Exception:  # RocksDB keeps the error. The next write, or close(), reports it.
            return False
        return True


def _parse_table_file(file: Mapping[str, Any]) -> TableFile:
    first, last = file["start_key"], file["end_key"]
    return TableFile(file["name"], file["level"], first, last, file["size"], tombstones=file["num_deletions"])


def _family_of(table: TableFile) -> int:
    """Determines which column family a table file belongs to, from the length of its first key. rocksdict
    lists the tables of all families together."""
    if len(table.first) < STATE_PREFIX.size:
        return META
    return LOG if len(table.first) == LOG_KEY.size else STATE


def _put_all(
    batch: WriteBatch,
    prefix: bytes,
    rows: Mapping[bytes, bytes | None],
    handle: ColumnFamily,
    deleted_keys: list[bytes],
) -> None:
    """Sets rows, or deletes those whose value is None and adds their keys to ``deleted_keys``."""
    put = batch.put
    for key, value in rows.items():
        if value is None:
            full_key = prefix + key
            batch.delete(full_key, handle)
            deleted_keys.append(full_key)
        else:
            put(prefix + key, value, handle)


def _int_property(family: Rdict, name: str) -> int:
    return family.property_int_value("rocksdb." + name) or 0


def _is_throttled_write(error: Exception) -> bool:
    """Whether RocksDB refused the write because it would have had to wait."""
    return str(error).startswith("Result incomplete")


def _is_disk_full_pause(error: Exception) -> bool:
    """Whether ``error`` means that RocksDB has only paused writes, because the disk was full when it wrote a
    table file. RocksDB retries that by itself every few seconds. Returns False for a failed write to the
    write-ahead log, from which RocksDB cannot recover."""
    text = str(error)
    return _NO_SPACE in text and ".log:" not in text


def _is_damage(text: str) -> bool:
    """Whether the error means that RocksDB's files have changed or disappeared, not that the system
    failed."""
    return text.startswith("Corruption") or "No such file or directory" in text


def _mark_damaged(directory: StoreDirectory, reason: str) -> StoreDamaged:
    try:
        return StoreDamaged(directory.mark_damaged(reason))
    except OSError as error:
        return StoreDamaged(f"{reason}; the directory could not be marked as damaged: {error.strerror}")


def _open_database(
    directory: StoreDirectory, settings: StoreSettings, reserve: int, *, is_new: bool
) -> Rdict:
    cache = _create_block_cache(settings.cache_bytes)
    with view_of_options(directory, _OPTIONS) as view:
        options, _ = Options.load_latest(str(view))
    _configure_family(options, cache, 64 << 10, settings, reserve)  # The default column family has no rows.
    options.create_if_missing(is_new)
    options.create_missing_column_families(is_new)
    # The write-ahead log was already checked and repaired, so any remaining fault must make the open fail.
    options.set_wal_recovery_mode(DBRecoveryMode.absolute_consistency())
    options.set_paranoid_checks(True)
    options.set_max_total_wal_size(_scale_to_reserve(settings.wal_bytes_max, settings, reserve))
    options.set_max_background_jobs(settings.background_jobs)
    _bound_open_files(options)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    options.set_keep_log_file_num(4)
    options.set_max_log_file_size(_MIB)
    options.set_recycle_log_file_num(0)
    options.set_bytes_per_sync(_MIB)  # Otherwise a sync of the log may wait for a whole new table.
    # Delete obsolete table files in the background. An open cursor keeps alive the tables that compactions
    # have replaced. Without this option, the engine's thread would delete them all when it drops the cursor.
    # After a snapshot or a move, that can take a second.
    options.set_avoid_unnecessary_blocking_io(True)
    buffers = {"log": settings.write_buffer_bytes, "meta": _MIB, "state": settings.write_buffer_bytes}
    families = {name: Options(raw_mode=True) for name in FAMILIES}
    for name, family in families.items():
        _configure_family(family, cache, buffers[name], settings, reserve)
    return Rdict(str(directory.database), options, column_families=families)


def _create_block_cache(size: int) -> Cache:
    """Returns a cache with a single shard.

    RocksDB splits a new cache into shards of as little as 512 KiB. A block with a larger value fits into no
    shard, so each seek near that value would read the block again. A cache that is created small has one
    shard, and keeps that single shard when it is enlarged.
    """
    cache = Cache(1)
    cache.set_capacity(size)
    return cache


def _scale_to_reserve(size: int, settings: StoreSettings, reserve: int) -> int:
    """Scales a buffer or file size down for a small disk. The result is proportional to ``reserve``, the
    space that the node keeps free. When the node stops accepting data, the pending flushes and compactions
    must fit into that reserve, or RocksDB stops all writes."""
    if settings.is_offline:
        return size  # An offline command keeps no disk reserve, and simply fails on a full disk.
    return max(min(size, _MIB), size * reserve // RESERVE_BYTES_MAX)


def _bound_open_files(options: Options) -> None:
    """Limits RocksDB's open table (SST) files to half of the file descriptors that the process has left. By
    default RocksDB keeps all these files open."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    free_descriptors = math.inf if limit == resource.RLIM_INFINITY else limit - len(os.listdir("/dev/fd"))
    max_open_files = int(min(OPEN_TABLES_MAX, max(0, free_descriptors // 2)))
    options.set_max_open_files(max_open_files)
    # Each shard of the table cache keeps at least one file open, so the default of 64 shards could exceed the
    # limit.
    options.set_table_cache_num_shard_bits(min(6, max(1, max_open_files // 16).bit_length() - 1))
    options.set_max_file_opening_threads(1)


def _configure_family(
    options: Options, cache: Cache, write_buffer_bytes: int, settings: StoreSettings, reserve: int
) -> None:
    tables = BlockBasedOptions()
    tables.set_block_cache(cache)
    tables.set_cache_index_and_filter_blocks(True)
    tables.set_pin_l0_filter_and_index_blocks_in_cache(True)
    tables.set_bloom_filter(10, False)
    # Partition indexes and filters into small blocks. A whole filter for each of many tables would push all
    # other blocks out of the cache, and each read would have to load a filter again.
    tables.set_index_type(BlockBasedIndexType.two_level_index_search())
    tables.set_partition_filters(True)
    tables.set_pin_top_level_index_and_filter(True)
    tables.set_format_version(5)
    options.set_block_based_table_factory(tables)
    options.set_write_buffer_size(_scale_to_reserve(write_buffer_bytes, settings, reserve))
    options.set_max_write_buffer_number(3)
    table_bytes = _scale_to_reserve(TABLE_BYTES, settings, reserve)
    options.set_target_file_size_base(table_bytes)
    # Most rows are overwritten or deleted within seconds. So compacting late leaves less to rewrite. But each
    # compaction must fit into the disk's reserve. After a compaction has run out of space, RocksDB refuses
    # all compactions of that size, even if they would only drop removed rows.
    options.set_level_zero_file_num_compaction_trigger(max(2, reserve // 2 // table_bytes))
    options.set_max_bytes_for_level_base(max(table_bytes, reserve // 4))
    options.set_max_compaction_bytes(max(2 * table_bytes, reserve // 2))
    options.set_level_zero_slowdown_writes_trigger(32)
    options.set_level_zero_stop_writes_trigger(48)
    options.set_level_compaction_dynamic_level_bytes(False)
    # The tables of the first levels are rewritten soon. Compressing them would only cost CPU time.
    uncompressed, compressed = DBCompressionType.none(), DBCompressionType.lz4()
    options.set_compression_per_level(
        [uncompressed, uncompressed, compressed, compressed, compressed, compressed, compressed]
    )


def _oldest_needed_wal(directory: StoreDirectory) -> int:
    """Number of the oldest write-ahead log file that RocksDB still needs. A killed process may leave older
    log files behind, but their content is already in table (SST) files."""
    try:
        with view_without_log(directory) as view:
            database = _open_read_only(view)
            oldest = _int_property(database, _OLDEST_LOG)
            database.close()
    except Exception as error:
        raise _convert_open_error(directory, error) from error
    return oldest


def _open_read_only(view: Path) -> Rdict:
    families = {name: Options(raw_mode=True) for name in FAMILIES}
    options = Options(raw_mode=True)
    _bound_open_files(options)
    return Rdict(str(view), options, families, AccessType.read_only(False))


class StoredTables:
    """Read access to the table (SST) files of a stopped node's database. Writes that are only in the
    write-ahead log are not visible."""

    def __init__(self, database: Rdict) -> None:
        self._database: Final = database
        self.oldest_log: Final = _int_property(database, _OLDEST_LOG)
        """The number of the oldest write-ahead log file whose writes are not all in table files yet."""

    def rows(self, family: int) -> Iterator[tuple[bytes, bytes]]:
        """All rows of a column family, with their keys. RocksDB verifies the checksum of each block. Raises
        :class:`StoreDamaged` and :class:`StoreFailed`."""
        options = ReadOptions()  # The iterator needs the options, but does not keep them alive.
        iterator = self._database.get_column_family(FAMILIES[family]).iter(options)
        try:
            iterator.seek_to_first()
            while iterator.valid():
                yield iterator.key(), iterator.value()
                iterator.next()
            iterator.status()
        except Exception as error:
            raise _convert_read_error(error) from error


@contextmanager
def open_stored_tables(directory: StoreDirectory) -> Iterator[StoredTables]:
    """Opens the RocksDB table (SST) files of a stopped node for reading. This never marks the directory as
    damaged, even if it finds damage. Raises :class:`StoreDamaged` and :class:`StoreFailed`."""
    with view_without_log(directory) as view:
        try:
            database = _open_read_only(view)
        except Exception as error:
            raise _convert_read_error(error) from error
        try:
            yield StoredTables(database)
        finally:
            database.close()


def _convert_read_error(error: Exception) -> Exception:
    text = str(error)
    return StoreDamaged(text) if _is_damage(text) else StoreFailed(text)


def _convert_open_error(directory: StoreDirectory, error: Exception) -> Exception:
    """Returns the exception to raise when RocksDB fails to open with ``error``. If an existing database is
    corrupt or lacks a file or column family, also marks the directory as damaged."""
    text = str(error)
    is_incomplete = "does not exist" in text or "olumn famil" in text
    if directory.has_database and (_is_damage(text) or is_incomplete):
        return _mark_damaged(directory, text)
    return StoreFailed(f"cannot open the database in {directory.database}: {text}")
