"""A small file that is changed in place and never synced. It outlives the process, but perhaps not a power
failure."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import Final

from quorate.shards.replica.interfaces.store import StoreFailed

_DISK_FULL_ERRNOS: Final = (errno.ENOSPC, errno.EDQUOT)


class NotesFile:
    """The file that holds the saved log times; see :class:`quorate.shards.storage.store.log_times.Notes`."""

    __slots__ = ("_descriptor",)

    def __init__(self, path: Path) -> None:
        """Opens the file, and creates it if needed. Raises :class:`StoreFailed`."""
        try:
            self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        except OSError as error:
            raise StoreFailed(f"cannot open {path}: {error.strerror}") from error

    def read(self, offset: int, size: int) -> bytes:
        """Reads ``size`` bytes at ``offset``, or fewer at the end of the file. Raises
        :class:`StoreFailed`."""
        try:
            return os.pread(self._descriptor, size, offset)
        except OSError as error:
            raise StoreFailed(f"cannot read the notes of log time: {error.strerror}") from error

    def write(self, offset: int, data: bytes) -> None:
        """Writes ``data`` at ``offset``; does nothing while the disk is full. Raises
        :class:`StoreFailed`."""
        try:
            os.pwrite(self._descriptor, data, offset)
        except OSError as error:
            if error.errno not in _DISK_FULL_ERRNOS:
                raise StoreFailed(f"cannot write the notes of log time: {error.strerror}") from error

    def close(self) -> None:
        """Closes the file."""
        os.close(self._descriptor)
