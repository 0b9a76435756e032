"""The lock on a data directory, which one process at a time can hold.

It is a ``flock`` on a file, so it ends with the process that holds it. Forked children share it, and close
their copy of the file at once: see :mod:`quorate.shards.storage.store.forks`.
"""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path
from typing import Final

from quorate.shards.storage.store.forks import cancel_close_in_children, close_in_children

_PROC_DIR: Final = Path("/proc")


class AlreadyLocked(Exception):
    """The directory is locked already."""

    def __init__(self, holder: int | None) -> None:
        super().__init__(holder)
        self.holder: Final = holder
        """Pid of the process that holds the lock; None if it is not visible, for instance in another
        container."""


class DirectoryLock:
    """A lock that this process holds until :meth:`release`."""

    __slots__ = ("_descriptor",)

    def __init__(self, path: Path) -> None:
        """Locks the file ``path``, and creates it if needed. Raises :class:`AlreadyLocked` and
        ``OSError``."""
        refuse_root_in(path.parent)
        self._descriptor: int | None = _lock(path)
        close_in_children(self._close)

    def release(self) -> None:
        """Releases the lock, so that another process can lock the directory. Does nothing if it is released
        already."""
        cancel_close_in_children(self._close)
        if self._descriptor is not None:
            # Unlock explicitly. Closing alone may not release the lock, because a subprocess that another
            # thread is just starting may share the file.
            fcntl.flock(self._descriptor, fcntl.LOCK_UN)
            self._close()

    def _close(self) -> None:
        """Closes the lock file. In a forked child this does not release the lock, since the parent has the
        file open too."""
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            os.close(descriptor)


def refuse_root_in(folder: Path) -> None:
    """Raises ``OSError`` if this process is root, and ``folder`` belongs to another user. That user could put
    a link where root is about to write, and so reach any file of the host."""
    if os.geteuid() == 0 and (owner := folder.stat().st_uid) != 0:
        text = f"root must not write in the folder of user id {owner}; run as that user, or give it to root"
        raise OSError(errno.EINVAL, text, str(folder))


def _lock(path: Path, *, again: bool = True) -> int:
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, b"%d\n" % os.getpid(), 0)
        return descriptor
    except BlockingIOError:
        locked_by = os.read(descriptor, 32).strip()
        os.close(descriptor)
    except BaseException:
        os.close(descriptor)
        raise
    holder = _find_holder(path, int(locked_by) if locked_by.isdigit() else None)
    # No holder was found. Either the holder has just exited, or it was a forked child that has closed the
    # file. Retry once.
    if holder is None and again:
        return _lock(path, again=False)
    raise AlreadyLocked(holder)


def _find_holder(path: Path, locked_by: int | None) -> int | None:
    """Returns the pid of the process that holds the lock on ``path``, or None if no such process is visible.
    It first tries ``locked_by``, the pid that is written in the lock file. It then tries any other process
    that has the file open."""
    if not _PROC_DIR.is_dir():
        return locked_by
    real_path = os.path.realpath(path)
    pids = [int(name) for name in os.listdir(_PROC_DIR) if name.isdigit()]
    for pid in sorted(pids, key=lambda pid: pid != locked_by):
        try:
            if any(os.readlink(entry) == real_path for entry in (_PROC_DIR / str(pid) / "fd").iterdir()):
                return pid
        except PermissionError:
            if pid == locked_by:
                return pid  # The process belongs to another user.
        except OSError:
            continue  # The process has just ended, or closed a file.
    return None
