"""Reads all data of a stopped node, and verifies every checksum. Changes nothing."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.log_record import decode_record
from quorate.shards.storage.store.batch import FAMILIES, LOG, META
from quorate.shards.storage.store.directory import DirectoryRefused, StoreDirectory, lock_for_reading
from quorate.shards.storage.store.layout import verify_checksum
from quorate.shards.storage.store.recovery import describe_missing_wal
from quorate.shards.storage.store.rocks import StoredTables, open_stored_tables
from quorate.shards.storage.store.wal import check_wal, wal_files

_ROWS_PER_REPORT: Final = 1000
"""The number of rows that are read between two progress reports."""


class VerifyResult(NamedTuple):
    """The result of verifying one column family, or the write-ahead log."""

    part: str
    rows: int | None
    """The number of rows that were read; None for the write-ahead log, whose rows are not counted."""
    bytes: int
    fault: str
    """A description of the first damage found; empty if there is none."""


def verify(path: Path, progress: Callable[[int], object]) -> list[VerifyResult]:
    """Reads all data in a stopped node's directory and verifies its checksums. Returns one result for each
    column family, and one for the write-ahead log. ``progress`` gets the number of rows read so far. Blocks.

    Raises :class:`DirectoryRefused` if the directory is in use or belongs to no node, and
    :class:`StoreDamaged` if it is marked as damaged or its tables cannot be opened. Raises ``StoreFailed``
    and ``OSError`` if the disk fails.
    """
    with lock_for_reading(path) as directory:
        if not directory.has_database:
            raise DirectoryRefused(f"{path} has no data yet: its node has never run")
        with open_stored_tables(directory) as tables:
            log = _verify_wal(directory, tables.oldest_log)
            parts: list[VerifyResult] = []
            for family in range(len(FAMILIES)):
                rows_before = sum(part.rows or 0 for part in parts)
                parts.append(_verify_family(tables, family, rows_before, progress))
    return [*parts, log]


def _verify_family(
    tables: StoredTables, family: int, rows_before: int, progress: Callable[[int], object]
) -> VerifyResult:
    """Reads and verifies all rows of a column family. RocksDB checks each block's checksum. Log entries and
    rows of ``meta`` have checksums of their own, which are checked too.

    ``progress`` is called regularly with ``rows_before`` plus the number of rows read so far.
    """
    rows = size = 0
    fault = ""
    try:
        for key, row in tables.rows(family):
            rows += 1
            size += len(key) + len(row)
            if rows % _ROWS_PER_REPORT == 0:
                progress(rows_before + rows)
            if family == LOG:
                decode_record(row)
            elif family == META:
                verify_checksum(key, row)
    except StoreDamaged as error:
        fault = str(error)
    return VerifyResult(FAMILIES[family], rows, size, fault)


def _verify_wal(directory: StoreDirectory, oldest: int) -> VerifyResult:
    """Verifies the write-ahead log files from number ``oldest`` on. Incomplete writes that a crash has left
    at the end do not count as damage, because they were never acknowledged."""
    report = check_wal(directory.database, oldest)
    size = sum(path.stat().st_size for path in wal_files(directory.database))
    fault = (
        f"round {report.lost_round} was synced but is missing ({report.fault})" if report.is_damage else ""
    )
    return VerifyResult("write-ahead log", None, size, fault or describe_missing_wal(directory, oldest))
