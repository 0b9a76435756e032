"""Saves a backup of a running cluster, through a client."""

from __future__ import annotations

import json
import os
import secrets
import struct
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio
import xxhash

from quorate.ops.backups.archive import CHUNKS, BackupWriter, Kind, count_entries
from quorate.ops.backups.cuts import Cut, CutLost
from quorate.ops.backups.retention import check_replaceable, next_backup_path, remove_old
from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import UNAVAILABLE, Failure
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.client.client import Client
from quorate.shards.engine.snapshots.backups import StateHead, decode_state_end, decode_state_head
from quorate.shards.storage.store.atomic_files import replacing
from quorate.shards.storage.store.directory_lock import AlreadyLocked, DirectoryLock, refuse_root_in

CHUNK_BYTES: Final = 512 << 10
"""The usual size of a chunk of rows."""
_CHUNK_BYTES_MIN: Final = CHUNK_BYTES // 4
_CHUNK_BYTES_MAX: Final = CHUNK_BYTES * 4
_TRIES_MAX: Final = 10
"""The maximum number of attempts to take a cut, and to read group 0."""
_PAUSE_S: Final = 0.2
_ROW: Final = struct.Struct(">II")

ProgressCallback = Callable[[tuple[int, int]], object]
"""A progress callback. It receives (groups saved, total groups)."""


class Saved(NamedTuple):
    """A finished backup."""

    path: Path
    groups: int
    entries: int
    """The number of rows that belong to primitives."""
    size: int
    """Bytes of all rows."""
    written: int
    """Bytes written for this backup."""


class _Lost(Exception):
    """Raised when the node that was sending a group's state no longer knows the transfer."""


async def save(
    client: Client, target: Path, *, keep: int | None = None, tell: ProgressCallback = lambda _: None
) -> Saved:
    """Saves a backup to the file ``target``, or as a new file into the directory ``target``. Backups in a
    directory share the rows that have not changed. An earlier backup of this cluster is replaced once the new
    one is complete.

    The backup shows one moment of all primitives; see ``cuts.py``. ``keep`` is the number of backups to keep
    in the directory. ``tell`` is a progress callback that is called before each group. Raises Failure.
    """
    with _open_destination(target) as (path, chunks):
        check_replaceable(path, (await client.shard_map()).cluster_id.hex())
        busy = Failure(f"another process saves a backup to {path}: wait for it, or choose another file")
        with replacing(path, if_busy=busy) as file:
            writer = BackupWriter(file, chunks)

            async def add(kind: int, content: bytes) -> None:
                writer.add(kind, content)

            job = BackupJob(client, add, tell)
            try:
                await job.run()
                writer.end()
                file.flush()
            except BaseException:
                writer.abandon()
                raise
        if chunks is not None and keep is not None:
            remove_old(target, keep, path)
    return Saved(path, job.groups, job.entries, job.size, writer.written_bytes)


@contextmanager
def _open_destination(target: Path) -> Iterator[tuple[Path, Path | None]]:
    """Yields the path of the new backup, and the directory of shared chunks (None if ``target`` is a file).
    If ``target`` is a directory, it stays locked during the block."""
    is_link = target.is_symlink()
    if is_link:
        refuse_root_in(target.parent)
    if not target.is_dir():
        if target.exists() and not target.is_file():  # The new file would replace the device or pipe.
            raise Failure(f"{target} is a device or a pipe: save the backup to a file or a directory")
        yield (target.resolve() if is_link else target), None
        return
    with lock_directory(target):
        yield next_backup_path(target, time.time()), target / CHUNKS


@contextmanager
def lock_directory(directory: Path) -> Iterator[None]:
    """Locks a directory, so that no other process saves or removes backups there. Raises Failure."""
    try:
        lock = DirectoryLock(directory / "lock")
    except AlreadyLocked as error:
        holder = "another process" if error.holder is None else f"process {error.holder}"
        raise Failure(f"{directory} is in use by {holder}, which is a backup or a node") from None
    except PermissionError:
        owner = (directory / "lock" if os.path.exists(directory / "lock") else directory).stat().st_uid
        if owner == os.geteuid():
            raise
        raise Failure(
            f"cannot save {directory}: permission denied for user id {os.geteuid()}, since the backups "
            f"belong to id {owner}; save as that user, or change their owner; on hosts that share backups, "
            "the user needs the same id"
        ) from None
    try:
        yield
    finally:
        lock.release()


class BackupJob:
    """Reads the cluster's groups into a backup."""

    def __init__(
        self, client: Client, add: Callable[[int, bytes], Awaitable[None]], tell: ProgressCallback
    ) -> None:
        """``add`` is called with the kind and the content of each record. ``tell`` is the progress
        callback."""
        self._client: Final = client
        self._add: Final = add
        self._report_progress: Final = tell
        self._heads: Final[dict[int, StateHead]] = {}
        self._sizes: Final[dict[int, tuple[int, int]]] = {}
        """For each group, its number of entries and its size in bytes."""

    @property
    def groups(self) -> int:
        """The number of groups in the backup, not counting group 0."""
        return len(self._heads) - 1

    @property
    def entries(self) -> int:
        """The number of saved rows that belong to primitives."""
        return sum(entries for entries, _ in self._sizes.values())

    @property
    def size(self) -> int:
        """Bytes of all rows."""
        return sum(size for _, size in self._sizes.values())

    async def run(self) -> None:
        """Saves all groups. Group 0 comes last, so that its saved state includes every slot move that the
        other groups have seen."""
        shard_map = await self._client.shard_map()
        about: dict[str, Any] = {"cluster": shard_map.cluster_id.hex(), "time": time.time()}
        await self._add(Kind.ABOUT, json.dumps(about).encode())
        await self._save_from_cut()
        await self._save_system_group()

    async def _save_from_cut(self) -> None:
        """Saves the data groups from one consistent cut, and retries with a new cut if that cut is lost. An
        earlier attempt may have saved a group that has since been removed. That group stays in the file,
        which is harmless because the new cut has its slots at later epochs."""
        for attempt in range(1, _TRIES_MAX + 1):
            cut = Cut(self._client)
            try:
                await cut.open(patience=attempt)
                for done, group in enumerate(sorted(cut.heads)):
                    self._report_progress((done, len(cut.heads)))
                    await self._save_group_from_cut(cut, group)
                return
            except CutLost as error:
                reason = str(error)
            finally:
                await cut.close()
            await trio.sleep(_PAUSE_S * attempt)
        raise Failure(
            f"cannot save all groups together in {_TRIES_MAX} tries ({reason}): check `quorate status`, or "
            "run `quorate pause`, and try again",
            UNAVAILABLE,
        )

    async def _save_group_from_cut(self, cut: Cut, group: int) -> None:
        try:
            async with aclosing(_read_rows(partial(cut.read_piece, group))) as rows:
                await self._write_group(group, rows)
        except _Lost:
            raise CutLost(f"the cursor of group {group} was lost") from None
        if self._heads[group] != decode_state_head(cut.heads[group]):
            raise CutLost(f"a late request has opened group {group} again")
        cut.mark_saved(group)

    async def _save_system_group(self) -> None:
        for _ in range(_TRIES_MAX):
            read = partial(administer, self._client, "backup", SYSTEM_GROUP, secrets.randbits(62))
            try:
                async with aclosing(_read_rows(read)) as rows:
                    await self._write_group(SYSTEM_GROUP, rows)
                return
            except _Lost:  # The group has a new leader, so the transfer must start again.
                await trio.sleep(_PAUSE_S)
        raise Failure(f"the leader of group {SYSTEM_GROUP} changes all the time")

    async def _write_group(self, group: int, rows: AsyncIterator[tuple[bytes, bytes]]) -> None:
        """Saves the state of a group. Raises :class:`_Lost` if the transfer must start again."""
        _, head = await anext(rows)
        await self._add(Kind.GROUP, group.to_bytes(4, "big") + head)
        # At a GROUP record, a reader discards any earlier copy of the group, even if the new copy is never
        # finished. So do the same here.
        self._heads.pop(group, None)
        self._sizes.pop(group, None)
        chunk: list[bytes] = []
        keys: list[bytes] = []
        chunk_size = count = entries = size = 0
        digest = xxhash.xxh3_128()
        async for key, row in rows:
            if key:
                chunk.append(row)
                keys.append(key)
                chunk_size += len(row)
            if chunk and (not key or is_chunk_boundary(key, len(row), chunk_size)):
                digest.update(content := b"".join(chunk))
                await self._add(Kind.ROWS, content)
                count, size, entries = count + len(chunk), size + chunk_size, entries + count_entries(keys)
                chunk, keys, chunk_size = [], [], 0
            if not key:
                break
        if decode_state_end(row) != (count, digest.digest()):
            raise Failure(f"the state of group {group} was changed on the way: try again")
        await self._add(Kind.GROUP_END, row)
        self._heads[group] = decode_state_head(head)
        self._sizes[group] = entries, size


def is_chunk_boundary(key: bytes, size: int, chunk_size: int) -> bool:
    """Whether a chunk ends with this row. The decision depends mainly on the row's key and size, not on
    earlier rows. So when some rows change, later boundaries stay the same."""
    if chunk_size < _CHUNK_BYTES_MIN:
        return False
    key_hash = xxhash.xxh3_64_intdigest(key) >> 32
    return key_hash * CHUNK_BYTES < size << 32 or chunk_size >= _CHUNK_BYTES_MAX


async def _read_rows(read: Callable[[int], Awaitable[bytes]]) -> AsyncGenerator[tuple[bytes, bytes]]:
    """Yields the rows of a group's state transfer, as (key, encoded row) pairs. The first and the last pair
    have an empty key. They carry the transfer's header and trailer instead of a row. ``read(n)`` returns the
    transfer's ``n``-th piece."""
    number, buffer = 0, b""
    is_first = True
    while True:
        piece = await read(number)
        if not piece:
            raise _Lost
        number += 1
        buffer += piece
        offset = 0
        while len(buffer) - offset >= _ROW.size:
            key_size, value_size = _ROW.unpack_from(buffer, offset)
            value_start = offset + _ROW.size + key_size
            end = value_start + value_size
            if end > len(buffer):
                break
            if key_size:
                yield buffer[offset + _ROW.size : value_start], buffer[offset:end]
            else:
                yield b"", buffer[value_start:end]
                if not is_first:
                    return
            is_first = False
            offset = end
        buffer = buffer[offset:]
