"""The format of backups.

A backup is a file of records, which is written and read from the beginning to the end:

    ``QUORATE BACKUP\\n | version u16``, and then for each record
    ``kind u8 | size u32 | stored size u32 | SHA-256 of the content``, and the content, compressed by zlib

The first record is ``ABOUT``. Each group has a ``GROUP`` record, ``ROWS`` records and a ``GROUP_END``. If a
group appears twice, only its second appearance counts. The last record is ``END``. Its content is the SHA-256
of the headers of all other records, so any missing, changed or reordered record is detected.

A backup that ``etcdctl`` has saved continues with zeros up to a multiple of 512 bytes, and the SHA-256 of all
preceding bytes. ``etcdctl`` discards a file without that trailer.

In a directory with several backups, the content of ``ROWS`` records is in files below ``chunks/``, which all
backups share. Each such file is named by its hash. Chunk boundaries are derived from the hashes of the rows'
keys, so rows that have not changed since the last backup give the same chunks again.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from quorate.primitives.host.partitions.numbering import INHERITED_STATE
from quorate.primitives.host.rows.layout import table_prefix
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT
from quorate.shards.storage.store.atomic_files import sync_directory, write_atomically

MAGIC: Final = b"QUORATE BACKUP\n"
VERSION: Final = 1
"""The version of the file format. Increase it when an older release could not read the file."""
CONTENT_BYTES_MAX: Final = 8 << 20
"""The maximum size of a record's content. The reader rejects any record that claims to be larger."""
CHUNKS: Final = "chunks"
"""The name of the directory that holds the shared chunks. It is next to the backups that use the chunks."""
_FILE_HEADER: Final = struct.Struct(f">{len(MAGIC)}sH")
_GROUP_OWNER: Final = GROUP_SLOT.to_bytes(2, "big")
_REMAINS_PREFIX: Final = table_prefix(0, CATALOG_ID, 0, INHERITED_STATE)[2:]
"""The key prefix, after the slot number, of the catalog's ``INHERITED_STATE`` rows. A restore adds such a
row to each slot."""
_RECORD_HEADER: Final = struct.Struct(">BII32s")
_SECTOR_BYTES: Final = 512
_READ_BYTES: Final = 1 << 20


def count_entries(keys: Iterable[bytes]) -> int:
    """Returns how many of the row keys belong to primitives. The other rows hold the group's internal data,
    such as sessions and history."""
    return sum([key[2:4] != _GROUP_OWNER and not key.startswith(_REMAINS_PREFIX, 2) for key in keys])


def make_padding(size: int) -> bytes:
    """Returns the zero padding that follows a backup of ``size`` bytes. ``etcdctl`` expects this padding
    before the trailing hash."""
    return bytes(-size % _SECTOR_BYTES)


class Kind:
    """Kinds of records. Never renumber."""

    ABOUT: Final = 1
    """The cluster and the time of the backup, in JSON."""
    GROUP: Final = 2
    """The group's number as u32, followed by the header row of the group's state transfer; see
    ``shards/engine/snapshots/backups.py``."""
    ROWS: Final = 3
    """Rows of the group, in the same encoding as in a state transfer."""
    SHARED_ROWS: Final = 4
    """Like ``ROWS``, but the content is in a shared chunk file."""
    GROUP_END: Final = 5
    """The row that ends the group's state transfer."""
    END: Final = 6


class BackupDamaged(Exception):
    """The file is not a backup, or is incomplete or corrupt. The one-line message says where."""


class Record(NamedTuple):
    """A record, with its offset in the file."""

    kind: int
    content: bytes
    offset: int


class BackupWriter:
    """Writes a backup."""

    def __init__(self, file: BinaryIO, chunks: Path | None = None) -> None:
        """If ``chunks`` is given, rows are stored as shared files in that directory, and existing files are
        reused."""
        self._file: Final = file
        self._chunks: Final = chunks
        self._folders: Final[set[Path]] = set()
        """The folders that hold this backup's chunks. All of them must be synced, even if their chunks
        already existed. A chunk that an interrupted backup left behind may not have a durable directory entry
        yet."""
        self._created: Final[list[Path]] = []
        """The files in ``chunks`` that did not exist before."""
        self._headers_hash: Final = hashlib.sha256()
        self.written_bytes: int = _FILE_HEADER.size
        """Bytes written so far, including newly created shared chunks."""
        file.write(_FILE_HEADER.pack(MAGIC, VERSION))

    def add(self, kind: int, content: bytes) -> None:
        digest = hashlib.sha256(content).digest()
        if kind == Kind.ROWS and self._chunks is not None:
            size = self._store_chunk(self._chunks, digest, content)
            self._write(_RECORD_HEADER.pack(Kind.SHARED_ROWS, len(content), size, digest))
            return
        stored = zlib.compress(content, 1)
        self._write(_RECORD_HEADER.pack(kind, len(content), len(stored), digest))
        self._file.write(stored)
        self.written_bytes += len(stored)

    def end(self) -> None:
        """Syncs the folders of all shared chunks, and then adds the ``END`` record. Raises ``OSError``."""
        if self._chunks is not None and self._folders:
            for folder in (*sorted(self._folders), self._chunks, self._chunks.parent):
                sync_directory(folder)
        self.add(Kind.END, self._headers_hash.digest())

    def abandon(self) -> None:
        """Deletes the chunks that this backup created. Otherwise they could fill the disk and block all later
        backups."""
        for path in self._created:
            with suppress(OSError):  # The error that ended the backup is the one to report.
                path.unlink()

    def _write(self, head: bytes) -> None:
        self._headers_hash.update(head)
        self._file.write(head)
        self.written_bytes += len(head)

    def _store_chunk(self, chunks: Path, digest: bytes, content: bytes) -> int:
        """Stores a chunk, unless it exists and is intact. Returns the size of its file."""
        path = chunk_path(chunks, digest)
        self._folders.add(path.parent)
        with suppress(OSError), open(path, "rb") as file:
            # Verify the chunk before reusing it. A damaged chunk would corrupt every new backup, while
            # retention would keep deleting the good older backups.
            stored = file.read(CONTENT_BYTES_MAX + 1)
            if _decompress(stored, len(content), digest) is not None:
                return len(stored)
        stored = zlib.compress(content, 1)
        path.parent.mkdir(parents=True, exist_ok=True)
        if not path.exists():
            self._created.append(path)
        write_atomically(path, stored)
        self.written_bytes += len(stored)
        return len(stored)


def chunk_path(chunks: Path, digest: bytes) -> Path:
    name = digest.hex()
    return chunks / name[:2] / name


class BackupReader:
    """Reads a backup, and checks every record. The file is opened again for each pass."""

    def __init__(self, path: Path) -> None:
        self.path: Final = path

    def records(self) -> Iterator[Record]:
        """Yields all records except the final ``END``. Raises :class:`BackupDamaged` at the first damage, and
        for a truncated file."""
        for record, _ in self._read(with_rows=True):
            yield record

    def chunk_digests(self) -> Iterator[bytes]:
        """Yields the hashes of the shared chunks that the backup uses, without reading the chunks. Raises
        :class:`BackupDamaged`."""
        for record, digest in self._read(with_rows=False):
            if record.kind == Kind.SHARED_ROWS:
                yield digest

    def _read(self, *, with_rows: bool) -> Iterator[tuple[Record, bytes]]:
        headers_hash = hashlib.sha256()
        with open(self.path, "rb") as file:
            start = file.read(_FILE_HEADER.size)
            if len(start) < _FILE_HEADER.size or not start.startswith(MAGIC):
                raise BackupDamaged(f"{self.path} is not a backup of Quorate")
            (_, version) = _FILE_HEADER.unpack(start)
            if version != VERSION:
                raise BackupDamaged(
                    f"{self.path} has format {version}, and this release reads format {VERSION}: use the "
                    "release that wrote it, or a later one"
                )
            while True:
                offset = file.tell()
                head = file.read(_RECORD_HEADER.size)
                if len(head) < _RECORD_HEADER.size:
                    raise BackupDamaged(f"{self.path} is cut off at byte {offset + len(head)}")
                kind, size, stored_size, digest = _RECORD_HEADER.unpack(head)
                if not Kind.ABOUT <= kind <= Kind.END or max(size, stored_size) > CONTENT_BYTES_MAX:
                    raise self._make_damage_error(offset, "no record begins there")
                if kind != Kind.SHARED_ROWS:
                    content = self._read_content(file, offset, size, stored_size, digest)
                elif with_rows:
                    content = self._read_chunk(offset, size, digest)
                else:
                    content = b""
                if kind == Kind.END:
                    if content != headers_hash.digest():
                        raise self._make_damage_error(
                            offset, "records are missing or were exchanged before it"
                        )
                    if not _has_valid_trailer(file):
                        raise self._make_damage_error(
                            offset + _RECORD_HEADER.size + stored_size, "nothing should follow"
                        )
                    return
                headers_hash.update(head)
                yield Record(kind, content, offset), digest

    def _read_content(self, file: BinaryIO, offset: int, size: int, stored_size: int, digest: bytes) -> bytes:
        stored = file.read(stored_size)
        if len(stored) < stored_size:
            raise BackupDamaged(f"{self.path} is cut off at byte {file.tell()}")
        content = _decompress(stored, size, digest)
        if content is None:
            raise self._make_damage_error(offset, "the record there does not match its hash")
        return content

    def _read_chunk(self, offset: int, size: int, digest: bytes) -> bytes:
        path = chunk_path(self.path.parent / CHUNKS, digest)
        try:
            with open(path, "rb") as file:
                stored = file.read(CONTENT_BYTES_MAX + 1)
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
            raise BackupDamaged(f"{self.path} needs {path}, which cannot be read: {reason}") from None
        content = _decompress(stored, size, digest)
        if content is None:
            raise BackupDamaged(f"{path} does not match its hash, and {self.path} needs it at byte {offset}")
        return content

    def _make_damage_error(self, offset: int, reason: str) -> BackupDamaged:
        return BackupDamaged(f"{self.path} is damaged at byte {offset}: {reason}")


def _has_valid_trailer(file: BinaryIO) -> bool:
    """Whether the last record is followed by nothing, or only by the padding and hash that ``etcdctl``
    expects."""
    remaining = file.tell()
    trailer, zeros = file.read(2 * _SECTOR_BYTES), make_padding(remaining)
    if not trailer:
        return True
    digest = hashlib.sha256()
    file.seek(0)
    while part := file.read(min(remaining, _READ_BYTES)):
        digest.update(part)
        remaining -= len(part)
    digest.update(zeros)
    return trailer == zeros + digest.digest()


def _decompress(stored: bytes, size: int, digest: bytes) -> bytes | None:
    """Decompresses a record's content, but never beyond ``size``. Returns None if the result does not match
    ``size`` and ``digest``."""
    decompressor = zlib.decompressobj()
    try:
        content = decompressor.decompress(stored, size + 1)
    except zlib.error:
        return None
    is_whole = len(content) == size and decompressor.eof and not decompressor.unused_data
    return content if is_whole and hashlib.sha256(content).digest() == digest else None
