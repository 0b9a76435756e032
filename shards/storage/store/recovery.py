"""Checks and repairs a store's files before RocksDB opens them.

The write-ahead log is checked first, see ``wal.py``. If acknowledged data is missing, the directory is marked
as damaged. A torn tail, whose writes were never acknowledged, is cut off, and later files are renamed to
``*.torn``. Before the cut, the last round that the database must still have is recorded, so that a crash
during the recovery cannot hide damage.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.storage.store.atomic_files import sync_directory
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.paths import exists_or_raise
from quorate.shards.storage.store.wal import check_wal, wal_files

TORN_SUFFIX: Final = ".torn"
"""The suffix that is added to write-ahead log files that come after a file with a torn write. RocksDB ignores
files with this suffix."""
_ROCKSDICT_CONFIG: Final = "rocksdict-config.json"


def prepare_for_open(directory: StoreDirectory) -> bool:
    """Removes a crash's leftovers from a data directory before RocksDB opens it. Returns True if the
    directory has a database, and False if one must be created.

    If the database has disappeared, marks the directory as damaged and raises :class:`StoreDamaged`. Raises
    :class:`StoreFailed` if the disk fails.
    """
    try:
        shutil.rmtree(_view_path(directory), ignore_errors=True)
        if not directory.has_database:
            is_member = directory.founding is not None or directory.admission is not None
            if is_member and exists_or_raise(directory.database / "CURRENT"):
                raise StoreDamaged(directory.mark_damaged("its file `store` is older than its database"))
            # A crash may have interrupted the database's creation, before the store was used. Create it
            # again.
            shutil.rmtree(directory.database, ignore_errors=True)
            directory.database.mkdir(mode=0o700)
            return False
        if not exists_or_raise(directory.database / "CURRENT"):
            raise StoreDamaged(directory.mark_damaged("its database is gone"))
        # rocksdict keeps its own config file in the database directory. It does not sync that file, and fails
        # if a crash has truncated it.
        (directory.database / _ROCKSDICT_CONFIG).unlink(missing_ok=True)
    except OSError as error:
        raise StoreFailed(f"cannot read the store in {directory.path}: {error.strerror}") from error
    return True


@contextmanager
def view_without_log(directory: StoreDirectory) -> Iterator[Path]:
    """Yields a temporary directory with links to all files of the database except its write-ahead log.
    RocksDB can open its table (SST) files there without replaying a log that has not been checked yet. Raises
    ``OSError``."""
    with _temporary_view(directory) as view:
        for path in directory.database.iterdir():
            if path.suffix == ".sst" or path.name.startswith(("CURRENT", "MANIFEST", "OPTIONS", "IDENTITY")):
                (view / path.name).symlink_to(path.absolute())
        yield view


@contextmanager
def view_of_options(directory: StoreDirectory, text: str) -> Iterator[Path]:
    """Yields a temporary directory with a RocksDB options file that contains ``text``. Loading that file sets
    the options for which the rocksdict binding has no setter. Raises ``OSError``."""
    with _temporary_view(directory) as view:
        (view / "OPTIONS-000001").write_text(text)
        (view / _ROCKSDICT_CONFIG).write_text('{"raw_mode": true, "prefix_extractors": {}}')
        yield view


@contextmanager
def _temporary_view(directory: StoreDirectory) -> Iterator[Path]:
    """An empty directory inside the data directory, deleted at the end of the block."""
    view = _view_path(directory)
    view.mkdir(mode=0o700)
    try:
        yield view
    finally:
        shutil.rmtree(view, ignore_errors=True)


def describe_missing_wal(directory: StoreDirectory, oldest: int) -> str:
    """Returns an error message with advice if all files of the write-ahead log are missing; otherwise an
    empty string. A sound database always has such a file, because RocksDB deletes a log file only after it
    has created the next. Raises ``OSError``.

    ``oldest`` is the number of the first log file that RocksDB needs; the advice names that file.
    """
    if wal_files(directory.database):
        return ""
    return (
        f"the write-ahead log, {directory.database}/*.log, is gone: put it back, or replace the node. "
        f"Only if it was empty, as after a clean stop, create an empty {oldest:06}.log there"
    )


def repair_wal(directory: StoreDirectory, oldest: int) -> int:
    """Checks the write-ahead log files from number ``oldest`` on, and truncates the incomplete writes that a
    crash has left at the end. Returns the number of the last write batch that is known to have been synced.
    The database must contain that batch once it is open. Blocks.

    Marks the directory as damaged and raises :class:`StoreDamaged` if a synced batch is missing. Raises
    :class:`StoreFailed` if the disk fails, or the whole log is gone.
    """
    try:
        if message := describe_missing_wal(directory, oldest):
            # The directory is not marked as damaged, since perhaps nothing was lost.
            raise StoreFailed(message)
        report = check_wal(directory.database, oldest)
        if report.is_damage:
            reason = f"round {report.lost_round} was synced but is missing from the log ({report.fault})"
            raise StoreDamaged(directory.mark_damaged(reason))
        required_round = max(report.synced, directory.required_round)
        if report.cut is not None:
            directory.mark_recovering(required_round)
            _truncate_wal(*report.cut, report.later_files)
        for path, end in report.padded:
            _truncate_wal(path, end, ())
    except OSError as error:
        raise StoreFailed(f"cannot read the store in {directory.path}: {error.strerror}") from error
    return required_round


def _view_path(directory: StoreDirectory) -> Path:
    return directory.path / "view"


def _truncate_wal(path: Path, offset: int, later_files: Sequence[Path]) -> None:
    """Truncates the write-ahead log file ``path`` at ``offset``, and renames the ``later_files`` so that
    RocksDB ignores them."""
    for later_file in reversed(later_files):
        later_file.rename(later_file.with_name(later_file.name + TORN_SUFFIX))
    descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    try:
        os.ftruncate(descriptor, offset)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    sync_directory(path.parent)
