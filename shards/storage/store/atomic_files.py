"""Writes files so that readers, and the next start after a crash, find the old content or all of the new."""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

PART_SUFFIX: Final = ".part"
"""The suffix of a hidden file that is being written. After a crash it can be ignored."""
PUBLIC: Final = 0o666
"""The mode of a file that has no secrets. The umask applies."""


def part_of(path: Path) -> Path:
    """The file that has the new content of ``path`` until it is complete."""
    return path.with_name(f".{path.name}{PART_SUFFIX}")


@contextmanager
def replacing(path: Path, mode: int = 0o600, *, if_busy: Exception | None = None) -> Iterator[BinaryIO]:
    """Yields a new file, which is synced and renamed to ``path`` unless the block raises an error.

    Writers of one path take turns. With ``if_busy``, a writer raises that error instead of waiting. Raises
    ``OSError``.
    """
    part = part_of(path)
    with _create_locked(part, mode, if_busy) as file:
        try:
            yield file
            file.flush()
            os.fsync(file.fileno())
            part.rename(path)
        except BaseException:
            with suppress(OSError):  # The first error is the one to report.
                part.unlink()
            raise
    sync_directory(path.parent)


def write_atomically(path: Path, content: bytes, mode: int = 0o600, *, overwrites: bool = True) -> None:
    """Writes a file durably, with two syncs. Without ``overwrites``, raises FileExistsError if it exists."""
    with replacing(path, mode) as file:
        if not overwrites and os.path.lexists(path):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path))
        file.write(content)


def sync_directory(path: Path) -> None:
    """Makes a directory's list of files durable. Raises ``OSError``."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _create_locked(part: Path, mode: int, if_busy: Exception | None) -> BinaryIO:
    """Creates and locks ``part``. It never writes into a file that exists: another user may have put that
    file there, to read the content."""
    while True:
        with (
            suppress(FileNotFoundError),
            open(os.open(part, os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as leftover,
        ):
            if _lock(leftover, part, if_busy):
                part.unlink()
        with (
            suppress(FileExistsError),
            open(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as new,
        ):
            if _lock(new, part, if_busy):
                return open(os.dup(new.fileno()), "wb")


def _lock(file: BinaryIO, part: Path, if_busy: Exception | None) -> bool:
    """Locks an open file. Returns whether it is still ``part``, which another writer may have renamed or
    removed meanwhile."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX if if_busy is None else fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        if if_busy is not None and isinstance(error, BlockingIOError):
            raise if_busy from None
        return True  # The file system has no locks.
    try:
        return os.path.samestat(os.fstat(file.fileno()), part.stat())
    except FileNotFoundError:
        return False
