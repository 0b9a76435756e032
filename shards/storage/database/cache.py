"""The directory of a process's cache. Each start rebuilds the store in it from the journal.

=========  ==================================================================================
``lock``   locked by the process that uses the directory
``cache``  marks the directory as a cache, and names the newest record that its process saw
``rows/``  the store, in the form of a data directory
=========  ==================================================================================
"""

from __future__ import annotations

import fcntl
import os
import shutil
import struct
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from quorate.shards.replica.interfaces.database_flags import DATABASE_FLAGS
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.replica.messages.checksum import crc32c
from quorate.shards.storage.database.journal import Record
from quorate.shards.storage.database.steps import NODE_NAME
from quorate.shards.storage.store.directory import (
    CACHE_MARK,
    DirectoryRefused,
    StoreDirectory,
    is_cache,
    lock_directory,
)
from quorate.shards.storage.store.notes_file import NotesFile
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings

_TEMP_PREFIX: Final = "quorate-cache-"
_SEEN_RECORD: Final = struct.Struct(">q16s16s")
_CRC_BYTES: Final = 4


class CacheDirectory:
    """An open, locked directory for a local RocksDB cache. A process uses such a cache when it keeps its data
    in PostgreSQL."""

    def __init__(self, path: Path | None, settings: StoreSettings) -> None:
        """Opens and locks ``path``, or a temporary directory if it is None. Raises :class:`DirectoryRefused`
        if the directory contains anything but a cache, and :class:`StoreFailed`."""
        self._is_temporary: Final = path is None
        self.path: Final = _create_temp_directory() if path is None else path
        self._settings: Final = replace(settings, is_cache=True)
        _check_is_cache(self.path)
        self._lock: Final = lock_directory(self.path)
        self._marker_file: Final = NotesFile(self.path / CACHE_MARK)
        self._directory_fd: Final = os.open(self.path, os.O_RDONLY)
        with suppress(OSError):  # systemd-tmpfiles spares a locked directory, however old its files are.
            fcntl.flock(self._directory_fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
        self._open_store: tuple[StoreDirectory, RocksStore] | None = None

    @property
    def last_seen_record(self) -> Record | None:
        """The newest journal record that the previous process in this directory saw; None if that is not
        known."""
        data = self._marker_file.read(0, _CRC_BYTES + _SEEN_RECORD.size)
        content = data[_CRC_BYTES:]
        if (
            len(content) < _SEEN_RECORD.size
            or crc32c(content).to_bytes(_CRC_BYTES, "big") != data[:_CRC_BYTES]
        ):
            return None
        seq, writer, cluster = _SEEN_RECORD.unpack(content)
        return Record(seq, writer, cluster, 0, 0)

    def save_seen_record(self, record: Record) -> None:
        """Saves the identity of the newest journal record that this process has seen, for the next start.
        Does not sync. Raises :class:`StoreFailed` if the write fails or if the cache directory was deleted.
        Without this check, an idle standby would notice the deletion only when it takes over."""
        if not is_cache(self.path) or (self._open_store is not None and not (self.path / "rows").is_dir()):
            raise StoreFailed(f"{self.path} was deleted; if a program cleans such directories, name a --data")
        content = _SEEN_RECORD.pack(record.seq, record.writer, record.cluster)
        self._marker_file.write(0, crc32c(content).to_bytes(_CRC_BYTES, "big") + content)

    def new_store(self) -> RocksStore:
        """Discards the store, and opens an empty one. Raises :class:`StoreFailed`."""
        self._discard_store()
        try:
            directory = StoreDirectory.open(self.path / "rows", NODE_NAME)
        except (DirectoryRefused, StoreDamaged) as error:
            raise StoreFailed(str(error)) from error
        try:
            store = RocksStore.open(directory, self._settings)
        except BaseException:
            directory.close()
            raise
        self._open_store = directory, store
        return store

    def close(self) -> None:
        """Deletes the store, and also the directory if it is temporary."""
        self._discard_store()
        self._marker_file.close()
        os.close(self._directory_fd)
        if self._is_temporary:
            shutil.rmtree(self.path, ignore_errors=True)
        self._lock.release()

    def _discard_store(self) -> None:
        if self._open_store is not None:
            (directory, store), self._open_store = self._open_store, None
            store.space.is_stopping = True
            # Errors do not matter, because the journal in PostgreSQL has all the data.
            with suppress(StoreFailed, StoreDamaged):
                store.close()
            directory.close()
        shutil.rmtree(self.path / "rows", ignore_errors=True)


def _check_is_cache(path: Path) -> None:
    """Raises :class:`DirectoryRefused` unless ``path`` is missing, empty or a cache directory. Hidden files
    and ``lost+found``, as on a new volume, are allowed."""
    try:
        names = sorted(os.listdir(path)) if path.is_dir() else []
    except OSError as error:
        raise DirectoryRefused(f"cannot use {path} for the cache: {error.strerror}") from error
    if "store" in names or "rocks" in names:
        raise DirectoryRefused(
            f"{path} is the data directory of a Raft node, and with --database it would only be a cache: "
            "choose another --data, or leave it out; `quorate snapshot save` and `quorate snapshot restore "
            f"{DATABASE_FLAGS}` move a cluster into a database"
        )
    other_files = [name for name in names if name not in ("lock", "lost+found") and not name.startswith(".")]
    if other_files and not (is_cache(path) and "lock" in names):
        raise DirectoryRefused(
            f"{path} has other files ({other_files[0]}): give the cache a directory of its own"
        )


def _create_temp_directory() -> Path:
    """Creates a temporary cache directory. Also deletes leftover cache directories from killed processes of
    the same user."""
    try:
        for leftover in Path(tempfile.gettempdir()).glob(f"{_TEMP_PREFIX}*"):
            # Skip a directory that is in use, or that another process is deleting.
            with suppress(OSError, DirectoryRefused):
                if (
                    not leftover.is_symlink()
                    and leftover.stat().st_uid == os.geteuid()
                    and is_cache(leftover)
                ):
                    lock = lock_directory(leftover)
                    shutil.rmtree(leftover, ignore_errors=True)
                    lock.release()
        return Path(tempfile.mkdtemp(prefix=_TEMP_PREFIX))
    except OSError as error:
        raise DirectoryRefused(
            f"cannot create a temporary directory for the cache: {error.strerror}; name one with --data"
        ) from error
