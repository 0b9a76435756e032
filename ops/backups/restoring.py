"""Checks backups, and restores them into a new data directory."""

from __future__ import annotations

import json
import shutil
import struct
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import xxhash

from quorate.ops.backups.archive import BackupDamaged, BackupReader, Kind, Record, count_entries
from quorate.ops.backups.old_locks import OldLocks
from quorate.ops.backups.retention import backups_in, pick_newest
from quorate.ops.cli.exits import Failure, reported_as
from quorate.primitives.errors import ProtocolError
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import ReplicaId
from quorate.router.lineage import make_successor_id
from quorate.router.shardmap import NodeInfo
from quorate.shards.engine.snapshots.backups import decode_state_end, decode_state_head
from quorate.shards.engine.snapshots.wire import SNAPSHOT_VERSION, Part, decode_rows
from quorate.shards.node.offline.recovering import encode_sole_admission
from quorate.shards.node.offline.restoring import Restored, RestoreOptions, StoreRestorer, find_missing_slots
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.storage.store.directory import DirectoryRefused, StoreDirectory, check_no_extra_stores
from quorate.shards.storage.store.directory_lock import AlreadyLocked, DirectoryLock
from quorate.shards.storage.store.paths import exists_or_raise
from quorate.shards.storage.store.rocks import OFFLINE, RocksStore

_PAUSE_S: Final = 0.01
_GROUP_BYTES: Final = 4
_ID_BYTES: Final = 16
_ROWS_PART: Final = bytes((Part.ROWS,))


class Summary(NamedTuple):
    """Summary statistics of a backup."""

    path: Path
    cluster: str
    time: float
    """When the backup was started, in seconds since 1970."""
    groups: int
    """The number of groups, not counting group 0."""
    entries: int
    """The number of rows that belong to primitives."""
    size: int
    """Bytes of all rows."""


class Group:
    """Tracks the counts and the hash of one group while a backup is read."""

    def __init__(self, group: GroupId, slots: dict[int, int]) -> None:
        self.group: Final = group
        self.slots: Final = slots
        self.is_whole = False
        self.rows = self.entries = 0
        self.size = 0
        self.digest: Final = xxhash.xxh3_128()


class BackupScan:
    """Reads a backup from the beginning to the end, and checks that its parts belong together."""

    def __init__(self, path: Path) -> None:
        self._reader: Final = BackupReader(path)
        self._about: dict[str, Any] = {}
        self._groups: Final[dict[GroupId, Group]] = {}
        self.removed: Final[list[GroupId]] = []
        """The groups that were removed from the cluster while the backup was saving them. Other groups took
        over their slots. The list is filled in when :meth:`steps` has finished."""

    def steps(self) -> Iterator[tuple[Group, list[tuple[bytes, bytes]]]]:
        """Reads the backup and yields (group, rows) pairs. The start of a group yields an empty list of rows.
        Each following pair has one batch of that group's rows. Raises :class:`BackupDamaged`."""
        group: Group | None = None
        for record in self._reader.records():
            try:
                if record.kind == Kind.ABOUT:
                    self._about = json.loads(record.content)
                    if len(bytes.fromhex(self._about["cluster"])) != _ID_BYTES:
                        raise ValueError("not the id of a cluster")
                elif record.kind == Kind.GROUP:
                    group = self._begin(record)
                    yield group, []
                elif group is None:
                    raise ValueError("rows without a group")
                elif record.kind == Kind.GROUP_END:
                    if decode_state_end(record.content) != (group.rows, group.digest.digest()):
                        raise ValueError(f"the rows of group {group.group} before it do not match their hash")
                    group.is_whole = True
                    group = None
                else:
                    rows = list(decode_rows(_ROWS_PART + record.content))
                    group.digest.update(record.content)
                    group.rows += len(rows)
                    group.entries += count_entries(key for key, _ in rows)
                    group.size += len(record.content)
                    yield group, rows
            except (KeyError, TypeError, ValueError, struct.error, ProtocolError) as error:
                path = self._reader.path
                raise BackupDamaged(f"{path} is damaged at byte {record.offset}: {error}") from None
        self._check()

    def _begin(self, record: Record) -> Group:
        group = GroupId(int.from_bytes(record.content[:_GROUP_BYTES], "big"))
        head = decode_state_head(record.content[_GROUP_BYTES:])
        if head.version != SNAPSHOT_VERSION:
            raise BackupDamaged(
                f"{self._reader.path} has rows of version {head.version}, and this release reads version "
                f"{SNAPSHOT_VERSION}: use the release that wrote it"
            )
        started_group = self._groups[group] = Group(group, head.slots)
        return started_group

    def _check(self) -> None:
        path = self._reader.path
        self.removed.extend(one.group for one in self._groups.values() if not one.is_whole)
        for group in self.removed:
            del self._groups[group]
        missing = find_missing_slots(one.slots for one in self._groups.values())
        if missing or SYSTEM_GROUP not in self._groups or not self._about:
            raise BackupDamaged(f"{path} lacks a part of the cluster")

    def cluster(self) -> bytes:
        """Reads only the beginning of the backup, and returns the cluster's id. Raises
        :class:`BackupDamaged`."""
        for _ in self.steps():
            if self._about:
                break
        return bytes.fromhex(self._about["cluster"])

    def summary(self) -> Summary:
        """Returns the backup's totals. Call it after :meth:`steps` has finished."""
        groups = self._groups.values()
        return Summary(
            self._reader.path,
            self._about["cluster"],
            self._about["time"],
            len(groups) - 1,
            entries=sum(one.entries for one in groups),
            size=sum(one.size for one in groups),
        )


def find_newest(path: Path) -> Path:
    """Returns the newest backup if ``path`` is a directory, and otherwise ``path`` itself. Raises Failure."""
    try:
        if not exists_or_raise(path) or not path.is_dir():
            return path
        backups = backups_in(path)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise Failure(f"cannot read {path}: {reason}; run this as the user who saved the backups") from None
    if not backups:
        raise Failure(f"there is no backup in {path}")
    return pick_newest(backups)


def verify(path: Path) -> Summary:
    """Reads and checks a whole backup. Raises :class:`BackupDamaged`."""
    reading = BackupScan(path)
    for _ in reading.steps():
        pass
    return reading.summary()


def restore(
    path: Path, data: Path, name: str, options: RestoreOptions, *, lock_wait_s: float | None = None
) -> tuple[Summary, Restored]:
    """Creates the data directory of a single-node cluster from a backup. If that
    fails or is interrupted, the directory is left as it was. Raises :class:`BackupDamaged`, Failure."""
    existed, locks = data.exists(), OldLocks(lock_wait_s)
    with reported_as(Failure, DirectoryRefused, StoreDamaged):
        _remove_unfinished(data)
        check_no_extra_stores(data)
        directory = StoreDirectory.open(data, name)
    try:
        directory.mark_unfinished(restores=True)
        summary, restored = _restore(path, directory, options, lock_wait_s)
        locks.wait_for_expiry(restored.lease_ms)
        directory.mark_finished()
    except BaseException as error:
        _clear(data)
        directory.close()
        (data / "lock").unlink(missing_ok=True)
        if not existed:
            with suppress(OSError):
                data.rmdir()
        if isinstance(error, StoreDamaged | StoreFailed):
            raise Failure(str(error)) from None
        raise
    directory.close()
    return summary, restored


def _restore(
    path: Path, directory: StoreDirectory, options: RestoreOptions, lock_wait_s: float | None
) -> tuple[Summary, Restored]:
    with closing(RocksStore.open(directory, OFFLINE)) as store:
        summary, restored, admission = fill_store(
            path, store, directory.name, directory.store_id, options, lock_wait_s=lock_wait_s
        )
        store.sync()
    directory.raise_level(LEVEL)
    directory.record_admission(admission)
    return summary, restored


def fill_store(
    path: Path,
    store: RocksStore,
    name: str,
    store_id: bytes,
    options: RestoreOptions,
    lock_wait_s: float | None,
) -> tuple[Summary, Restored, bytes]:
    """Fills an empty store from a backup, for the node ``name``. Returns the backup's summary, the result of
    the restore, and the encoded record that admits the node to its cluster. Raises :class:`BackupDamaged`,
    :class:`StoreDamaged` and :class:`StoreFailed`."""
    scan, restorer = BackupScan(path), StoreRestorer(store, partial(time.sleep, _PAUSE_S))
    for group, rows in scan.steps():
        if rows:
            restorer.add(group.group, rows)
        else:
            restorer.begin(group.group)
    for removed in scan.removed:
        restorer.drop(removed)
    summary = scan.summary()
    now_s = time.time()
    cluster_id = make_successor_id(bytes.fromhex(summary.cluster), int(now_s * 1000))
    restored = restorer.finish(name, store_id, cluster_id, now_s, options, lock_wait_s=lock_wait_s)
    info = NodeInfo(NodeId(restored.node), name, "", "", store_id)
    return summary, restored, encode_sole_admission(restored.cluster_id, info, ReplicaId(restored.replica))


def _remove_unfinished(data: Path) -> None:
    """Deletes what an interrupted ``restore`` has left. Raises Failure if the directory is in use, or holds a
    store that is not an unfinished restore."""
    if not any((data / one).exists() for one in ("rocks", "founding", "admission", "damaged", "removed")):
        return
    if not StoreDirectory.is_being_restored(data):
        raise Failure(
            f"{data} has a store already, which may be newer than the backup: keep it, and restore into an "
            "empty directory"
        )
    try:
        lock = DirectoryLock(data / "lock")
    except AlreadyLocked:
        raise Failure(f"another process restores a backup into {data}") from None
    _clear(data)
    lock.release()


def _clear(data: Path) -> None:
    """Deletes what ``restore`` has created. The ``unfinished`` marker file is deleted last."""
    shutil.rmtree(data / "rocks", ignore_errors=True)
    for name in ("admission", "damaged", "recovering", "store", "times", "unfinished"):
        (data / name).unlink(missing_ok=True)
