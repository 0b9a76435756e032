"""Checks RocksDB's write-ahead log before RocksDB reads it, to tell a torn tail from damage.

A crash may cut off the last writes, which were never acknowledged. That is a torn tail. Everything else that
is missing is damage, and RocksDB cannot tell the two apart:

- Its point-in-time recovery silently drops acknowledged records after a damaged one.
- One flipped bit can turn a record's type into a recyclable one. In the first record of a file, all recovery
  modes, even the strict one, take this for the end of the log. In a later record, the flipped bit makes
  opening the database hang.

So RocksDB only ever opens a log without faults, or one whose torn tail was cut off.

The format: a file consists of blocks of 32 KiB. A record is ``crc u32 | length u16 | type u8 | payload``,
little-endian, and does not cross the end of a block. The checksum is the masked CRC-32C of type and payload.
Types 5 to 8 have the log's number (u32) after the type, and the checksum covers it. Longer data is split into
a first record, middle ones and a last one. Together they contain a batch: ``sequence u64 | count u32``, then
its operations. In our batches the first operation sets the ``W`` row of ``meta``: the batch's round, and the
last round that was synced when the batch was written.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.checksum import crc32c
from quorate.shards.storage.store.layout import ROUND_KEY, RoundRow, decode_round

BLOCK_BYTES: Final = 32768
_HEADER: Final = struct.Struct("<IHB")
_HEADER_BYTES: Final = 7
_RECYCLABLE_HEADER_BYTES: Final = 11
_RECYCLABLE_MIN: Final = 5
_TYPE_MAX: Final = 8
_FULL_TYPE: Final = 1
_FIRST_TYPE: Final = 2
_MIDDLE_TYPE: Final = 3
_LAST_TYPE: Final = 4
_BATCH_HEADER_BYTES: Final = 12
_PUT_IN_COLUMN_FAMILY: Final = 5
_VARINT_BYTES_MAX: Final = 10


class WalBatch(NamedTuple):
    """A batch that was found intact in the write-ahead log."""

    row: RoundRow
    end: int
    """Offset of the first byte after the batch."""


class WalFault(NamedTuple):
    """A torn or corrupt place in a write-ahead log file: its offset, and a description of what is wrong."""

    offset: int
    what: str


class WalReport(NamedTuple):
    """The result of checking a write-ahead log: where it first becomes unreadable, if anywhere, and which
    write batches it contains around that place."""

    fault: str | None
    """The location and kind of the first fault; None if the log has no fault."""
    last: int | None
    """The round of the last batch before the fault. If the log has no fault, it is the round of the log's
    last batch. None if there is no such batch."""
    synced: int
    """The highest round that any batch, before or after the fault, records as synced; 0 if there is none."""
    cut: tuple[Path, int] | None
    """The file with the fault, and the offset at which to cut it."""
    later_files: tuple[Path, ...]
    """The files after the one with the fault."""
    resumed: int | None
    """Round of the first batch after the fault; None if there is none."""
    padded: tuple[tuple[Path, int], ...]
    """The files that end in zeros, each with the offset at which the zeros begin. A crash leaves such zeros
    if a file had been extended but its new part was not yet written. They must be cut off, because RocksDB
    reports damage if the run of zeros is shorter than a record header."""

    @property
    def lost_round(self) -> int | None:
        """The number of a write batch that is missing at the first unreadable place in the write-ahead log.
        None if the log is intact, or if the number cannot be determined."""
        if self.fault is None:
            return None
        if self.last is not None:
            return self.last + 1
        return None if self.resumed is None else self.resumed - 1

    @property
    def is_damage(self) -> bool:
        """Whether the write-ahead log has lost durable data: a batch is missing, and a later batch records
        that it had been synced."""
        return self.lost_round is not None and self.synced >= self.lost_round


def check_wal(directory: Path, oldest: int = 0) -> WalReport:
    """Checks the write-ahead log files in ``directory`` from number ``oldest`` on. The content of older files
    is already in RocksDB's table (SST) files. Changes nothing. Blocks, about 0.3 s for 100 MB. Raises
    ``OSError``."""
    check = _WalChecker()
    for path in wal_files(directory):
        if int(path.stem) >= oldest:
            check.read(path)
    return WalReport(
        check.fault,
        check.last,
        check.synced,
        check.cut,
        later_files=tuple(check.later_files),
        resumed=check.resumed,
        padded=tuple(check.padded),
    )


def wal_files(directory: Path) -> list[Path]:
    """The write-ahead log files of a database, oldest first."""
    return sorted(directory.glob("*.log"), key=lambda path: int(path.stem))


class _WalChecker:
    """Checks the files of a write-ahead log in order. Batches after the first unreadable place are used only
    to tell whether the lost data had been synced."""

    __slots__ = ("_valid_end", "cut", "fault", "last", "later_files", "padded", "resumed", "synced")

    def __init__(self) -> None:
        self._valid_end = 0
        self.fault: str | None = None
        self.last: int | None = None
        self.synced = 0
        self.cut: tuple[Path, int] | None = None
        self.later_files: list[Path] = []
        self.resumed: int | None = None
        self.padded: list[tuple[Path, int]] = []

    def read(self, path: Path) -> None:
        """Checks the next file of the write-ahead log, and adds the findings to this object's fields."""
        if self.fault is not None:
            self.later_files.append(path)
        self._valid_end = 0
        data = path.read_bytes()
        for item in read_wal(data, int(path.stem)):
            if isinstance(item, WalBatch):
                self._on_batch(path, item)
            else:
                self._record_fault(path, item.offset, item.what)
        if self.fault is None and self._valid_end < len(data):
            self.padded.append((path, self._valid_end))

    def _on_batch(self, path: Path, item: WalBatch) -> None:
        row = item.row
        self.synced = max(self.synced, row.synced)
        if self.fault is None:
            if self.last is not None and row.round != self.last + 1:
                self._record_fault(path, self._valid_end, f"round {row.round} follows round {self.last}")
            else:
                self.last = row.round
                self._valid_end = item.end
        if self.fault is not None and self.resumed is None:
            self.resumed = row.round

    def _record_fault(self, path: Path, offset: int, description: str) -> None:
        if self.fault is None:
            self.fault = f"{path.name} at byte {offset}: {description}"
            self.cut = (path, self._valid_end)


def read_wal(data: bytes, log_number: int) -> Iterator[WalBatch | WalFault]:
    """Yields the intact write batches and the unreadable places of a write-ahead log file, in order. After an
    unreadable place, reading continues at the next complete record, even in the middle of a block."""
    parts: list[bytes] = []
    batch_offset = 0
    for kind, offset, end, payload in _read_records(data, log_number):
        if kind in (_FULL_TYPE, _FIRST_TYPE) and parts:
            yield WalFault(batch_offset, "a batch without its end")
            parts = []
        if kind == 0:
            if parts:
                yield WalFault(batch_offset, "a batch without its end")
                parts = []
            yield WalFault(offset, payload.decode())
            continue
        if kind in (_MIDDLE_TYPE, _LAST_TYPE) and not parts:
            yield WalFault(offset, "a batch without its beginning")
            continue
        if kind in (_FULL_TYPE, _FIRST_TYPE):
            batch_offset = offset
        parts.append(payload)
        if kind in (_FULL_TYPE, _LAST_TYPE):
            batch = b"".join(parts)
            parts = []
            row = _read_round_row(batch)
            yield (
                WalBatch(row, end) if row is not None else WalFault(batch_offset, "a batch without its round")
            )
    if parts:
        yield WalFault(batch_offset, "a batch without its end")


def _read_records(data: bytes, log_number: int) -> Iterator[tuple[int, int, int, bytes]]:
    """Yields the physical records of a RocksDB write-ahead log file, as (type, offset, end, payload). Types 1
    to 4 are a whole batch, or its first, middle or last fragment. Type 0 marks unreadable bytes, with a
    description as the payload."""
    offset = 0
    size = len(data)
    nonzero_size = len(data.rstrip(b"\0"))
    while offset < size:
        room = BLOCK_BYTES - offset % BLOCK_BYTES
        if room < _HEADER_BYTES:
            # The rest of this block is too small for a header, so it must be zero padding.
            if any(data[offset : offset + room]):
                yield 0, offset, offset, b"the end of a block is not zero"
            offset += room
            continue
        record = _record_at(data, offset, log_number)
        if record is not None:
            kind, end, payload = record
            yield kind, offset, end, payload
            offset = end
        elif offset >= nonzero_size:
            # The rest of the file is zeros: space that was never written. This is normal after a crash.
            return
        else:
            yield 0, offset, offset, b"no complete record"
            offset = _find_resume_offset(data, offset, log_number)


def _record_at(data: bytes, offset: int, log_number: int) -> tuple[int, int, bytes] | None:
    """Parses the write-ahead log record that starts at ``offset``. Returns (RocksDB's record type from 1 to
    4, end offset, payload), or None if no complete record is there."""
    room = min(BLOCK_BYTES - offset % BLOCK_BYTES, len(data) - offset)
    if room < _HEADER_BYTES:
        return None
    masked_crc, length, kind = _HEADER.unpack_from(data, offset)
    if not _FULL_TYPE <= kind <= _TYPE_MAX:
        return None
    recyclable = kind >= _RECYCLABLE_MIN
    header_bytes = _RECYCLABLE_HEADER_BYTES if recyclable else _HEADER_BYTES
    if header_bytes + length > room:
        return None
    begin = offset + header_bytes
    end = begin + length
    rotated_crc = (masked_crc - 0xA282EAD8) & 0xFFFFFFFF
    if (rotated_crc >> 17 | rotated_crc << 15) & 0xFFFFFFFF != crc32c(data[offset + 6 : end]):
        return None
    if recyclable:
        # A record with another log's number dates from before the file was recycled.
        if int.from_bytes(data[offset + 7 : begin], "little") != log_number & 0xFFFFFFFF:
            return None
        kind -= _RECYCLABLE_MIN - _FULL_TYPE
    return kind, end, data[begin:end]


def _find_resume_offset(data: bytes, offset: int, log_number: int) -> int:
    """Returns the offset at which to continue reading a write-ahead log file after unreadable bytes: the next
    complete record in the same block, or else the start of the next block, where a record always begins."""
    block_end = min(offset - offset % BLOCK_BYTES + BLOCK_BYTES, len(data))
    for candidate in range(offset + 1, block_end - _HEADER_BYTES + 1):
        if (
            _FULL_TYPE <= data[candidate + 6] <= _TYPE_MAX
            and _record_at(data, candidate, log_number) is not None
        ):
            return candidate
    return block_end


def _read_round_row(batch: bytes) -> RoundRow | None:
    """Parses a serialised RocksDB write batch, and returns the row that the store puts first in every batch.
    That row has the batch's number, and the number of the last batch that was synced before it. Returns None
    if the row is missing or damaged."""
    try:
        if batch[_BATCH_HEADER_BYTES] != _PUT_IN_COLUMN_FAMILY:
            return None
        _, offset = _read_varint(batch, _BATCH_HEADER_BYTES + 1)
        key, offset = _read_length_prefixed(batch, offset)
        row, _ = _read_length_prefixed(batch, offset)
        return decode_round(row) if key == ROUND_KEY else None
    except IndexError, ValueError, StoreDamaged:
        return None


def _read_length_prefixed(data: bytes, offset: int) -> tuple[bytes, int]:
    length, offset = _read_varint(data, offset)
    return data[offset : offset + length], offset + length


def _read_varint(data: bytes, offset: int) -> tuple[int, int]:
    value = 0
    for shift in range(0, 7 * _VARINT_BYTES_MAX, 7):
        byte = data[offset]
        value |= (byte & 0x7F) << shift
        offset += 1
        if byte < 0x80:
            return value, offset
    raise ValueError("a number that does not end")
