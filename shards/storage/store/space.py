"""Watches the disk's free space, so that no write of the store fails because the disk is full.

RocksDB cannot continue after a write to its log has failed. So the store checks the free space before each
write, and waits while there is no room. A ballast file reserves some space, in case another program suddenly
fills the disk. The node then deletes that file. This frees room for the few writes that the node must still
make while it refuses new data.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.shards.replica.interfaces.surroundings import Shortage

_MIB: Final = 1 << 20
RESERVE_BYTES_MAX: Final = 256 * _MIB
"""The upper limit on the reserve, the free space below which the node accepts no new data. On a small disk,
the reserve is a quarter of the disk instead."""
_RESERVE_DIVISOR: Final = 4
_BALLAST_DIVISOR: Final = 4
"""The ballast file, which the node deletes when the disk is full, has ``reserve // _BALLAST_DIVISOR``
bytes."""
_SEVERE_DIVISOR: Final = 6
"""With less than ``reserve // _SEVERE_DIVISOR`` bytes free, followers accept no entries."""
_ROOM_DIVISOR: Final = 8
"""With less than ``reserve // _ROOM_DIVISOR`` bytes free, the store writes nothing."""
_RECHECK_INTERVAL_S: Final = 0.005
"""While there is room, writes reuse a measurement of the free space for this long."""
_WAIT_S: Final = 0.02
_BALLAST_RELEASE_DELAY_S: Final = 0.5
"""The disk must have been full for this long before the ballast file is deleted. Otherwise the program that
is filling the disk would take the freed space, too."""
BALLAST_FILE: Final = ".reserve"


def directory_bytes(directory: Path) -> int:
    """The size of all files in a directory and below it."""
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            try:
                total += os.lstat(os.path.join(folder, name)).st_size
            except FileNotFoundError:
                continue  # The store has just deleted this file.
    return total


def _free_and_size(directory: Path) -> tuple[int, int]:
    status = os.statvfs(directory)
    return status.f_bavail * status.f_frsize, status.f_blocks * status.f_frsize


class DiskSpace:
    """The free space of the disk with a node's data. :meth:`has_room` may be called on any thread."""

    __slots__ = (
        "_ballast_file",
        "_bytes_left",
        "_checked_s",
        "_directory",
        "_full_since_s",
        "_measure",
        "_now",
        "free",
        "is_stopping",
        "is_wanted",
        "keeps",
        "reserve",
        "table_bytes",
    )

    def __init__(
        self,
        directory: Path,
        *,
        keeps: bool = False,
        now: Callable[[], float] = time.monotonic,
        measure: Callable[[Path], tuple[int, int]] = _free_and_size,
    ) -> None:
        """``keeps`` says whether to keep a ballast file: a placeholder that is deleted to free space when the
        disk is full. The attribute ``keeps`` may be changed later. The simulator replaces ``measure``."""
        self._directory: Final = directory
        self._ballast_file: Final = directory / BALLAST_FILE
        self.keeps = keeps
        self._now: Final = now
        self._checked_s = 0.0
        self._bytes_left = 0
        """The free bytes at the last check, minus the bytes written since then."""
        self._full_since_s: float | None = None
        """The time since which the disk has been full; None while it has room."""
        self.table_bytes = 0
        """The size of the store's tables, which the store updates."""
        self.is_wanted = False
        """True while a snapshot or slot move is waiting for disk space on this node, so that the store frees
        the space of deleted rows sooner."""
        self.is_stopping = False
        """Set when the node stops, so that :meth:`wait_for_room` stops waiting."""
        self._measure: Final = measure
        self.free, size = measure(directory)
        self.reserve: Final = min(RESERVE_BYTES_MAX, size // _RESERVE_DIVISOR)
        if not self.has_room():
            self._release_ballast()

    def has_room(self, size: int = 0) -> bool:
        """Whether the store may write ``size`` bytes. Call it before each write; it is cheap."""
        now = self._now()
        needed = self.reserve // _ROOM_DIVISOR + size
        if self._bytes_left >= needed and now - self._checked_s < _RECHECK_INTERVAL_S:
            self._bytes_left -= size
            return True
        self._checked_s = now
        self._bytes_left = self._measure_free()
        if self._bytes_left < needed and self._release_ballast_if_due():
            self._bytes_left = self._measure_free()
        if self._bytes_left < needed:
            return False
        self._full_since_s = None
        self._bytes_left -= size
        return True

    def wait_for_room(self) -> bool:
        """Blocks until the store may write. False if the node stops before that."""
        while not self.has_room():
            if self.is_stopping:
                return False
            time.sleep(_WAIT_S)
        return True

    def check(self, previous_shortage: int) -> int:
        """Measures the disk's free space, and returns how short of space it is, as a :class:`Shortage`.
        ``previous_shortage`` is the result of the last call. Call it several times a second."""
        free = self._measure_free()
        if free < self.reserve // _SEVERE_DIVISOR:
            if self._release_ballast_if_due():
                return self.check(previous_shortage)
            return Shortage.SEVERE
        self._full_since_s = None
        if free < self.reserve or (previous_shortage and self.is_low):
            return Shortage.LOW
        return Shortage.NONE

    @property
    def is_low(self) -> bool:
        """Whether the free space at the last check was below 1.25 times the reserve. The reserve is the space
        that the node keeps free. A node that refuses data for lack of space accepts data again only when this
        is False. The margin keeps the node from flapping between the two states."""
        return self.free < self.reserve + self.reserve // 4

    def _measure_free(self) -> int:
        try:
            self.free = self._measure(self._directory)[0]
        except FileNotFoundError as error:
            raise FileNotFoundError(error.errno, "it was deleted while in use", error.filename) from None
        return self.free

    @property
    def spare(self) -> int:
        """The free bytes that are available for new data, as of the last check. This excludes the reserve,
        and the space for a ballast file that has yet to be created."""
        needs_ballast = self.keeps and not self._ballast_file.exists()
        return self.free - self.reserve - (self.reserve // _BALLAST_DIVISOR if needs_ballast else 0)

    @property
    def should_create_ballast(self) -> bool:
        """Whether to create the ballast file now. The ballast file is a placeholder that is deleted to free
        space when the disk is full. True if the file is enabled, does not exist yet, and fits on the disk
        with room to spare."""
        if not hasattr(os, "posix_fallocate"):
            return False
        return self.keeps and self.free >= 2 * self.reserve and not self._ballast_file.exists()

    def create_ballast(self) -> None:
        """Creates the ballast file, which reserves space for when the disk is full. May take long on a file
        system that cannot reserve space. Raises ``OSError``."""
        descriptor = os.open(self._ballast_file, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            if sys.platform != "darwin":
                os.posix_fallocate(descriptor, 0, self.reserve // _BALLAST_DIVISOR)
        except OSError:
            self._ballast_file.unlink(missing_ok=True)
            raise
        finally:
            os.close(descriptor)

    def _release_ballast_if_due(self) -> bool:
        """Deletes the ballast file, which only reserves space, once the disk has been full for a while.
        Returns whether that has freed space."""
        now = self._now()
        if self._full_since_s is None:
            self._full_since_s = now
        return now - self._full_since_s >= _BALLAST_RELEASE_DELAY_S and self._release_ballast()

    def _release_ballast(self) -> bool:
        """Deletes the ballast file, which only reserves space for when the disk is full. Returns whether that
        has freed space."""
        with suppress(FileNotFoundError):
            had_content = self._ballast_file.stat().st_size > 0
            self._ballast_file.unlink()
            return had_content
        return False
