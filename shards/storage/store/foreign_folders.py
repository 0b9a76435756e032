"""Lets root write safely into a folder of another user, such as a node's data directory or a folder of
backups.

That user can put a link where root is about to write, and so reach any file of the host. So the store and the
backups create files only by :func:`open_to_write`, and change owners only by :func:`give_to_owner`. RocksDB
opens its files by itself, so :func:`refuse_links` also checks a folder when the folder is locked.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path


def open_to_write(path: Path, flags: int = os.O_WRONLY | os.O_TRUNC) -> int:
    """Opens a file, and creates it (mode 0600) if there is none. When root opens a file in another user's
    folder, hard and symbolic links are refused. Raises ``OSError``."""
    flags |= os.O_CREAT | os.O_CLOEXEC
    if not _is_root_in_foreign_dir(path.parent):
        return os.open(path, flags, 0o600)
    try:
        descriptor = os.open(path, flags & ~os.O_TRUNC | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    except OSError as error:
        if error.errno == errno.ELOOP:
            raise _link_error(path) from None
        raise
    try:
        status = os.fstat(descriptor)
        if _is_foreign_hard_link(status, path.parent.stat().st_uid) or not stat.S_ISREG(status.st_mode):
            raise _link_error(path)
        if flags & os.O_TRUNC:
            os.ftruncate(descriptor, 0)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def refuse_links(folder: Path, is_used: Callable[[str], bool]) -> None:
    """Keeps root from writing through a link that another user has placed in ``folder``. Does nothing unless
    this process runs as root and the folder belongs to another user.

    Checks the entries for whose names ``is_used`` returns true, and everything below them. Raises ``OSError``
    for a link to a file that the folder's owner does not own. Root's own symbolic links are accepted.
    """
    if not _is_root_in_foreign_dir(folder):
        return
    owner = folder.stat().st_uid
    pending_paths = [path for path in folder.iterdir() if is_used(path.name)]
    visited_dirs: set[tuple[int, int]] = set()
    while pending_paths:
        path = pending_paths.pop()
        status = path.lstat()
        is_link = stat.S_ISLNK(status.st_mode)
        if is_link and status.st_uid != 0 and not (path.exists() and path.stat().st_uid == status.st_uid):
            raise _link_error(path)
        if _is_foreign_hard_link(status, owner):
            raise _link_error(path)
        if path.is_dir():
            status = path.stat()
            if (status.st_dev, status.st_ino) not in visited_dirs:
                visited_dirs.add((status.st_dev, status.st_ino))
                pending_paths.extend(path.iterdir())


def give_to_owner(folder: Path, is_used: Callable[[str], bool]) -> None:
    """If this process runs as root, makes the folder's owner the owner of the folder's entries. Only entries
    whose name ``is_used`` accepts are changed. Without this, the folder's owner could not open the files that
    root has written."""
    if os.geteuid() != 0:
        return
    with suppress(OSError):  # The folder may have been renamed meanwhile.
        folder_fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            owner = os.fstat(folder_fd)
            for name in os.listdir(folder_fd) if owner.st_uid else []:
                if is_used(name):
                    _chown_recursively(folder_fd, name, owner)
        finally:
            os.close(folder_fd)


def _chown_recursively(folder: int, name: str, owner: os.stat_result) -> None:
    """Changes the owner of the entry ``name`` in the open ``folder``, and of everything below it, from root
    to ``owner``. Follows no link, hard or symbolic."""
    # Some file systems do not let root change owners. The node later reports the file that it cannot open.
    with suppress(OSError):
        entry = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=folder)
        try:
            status = os.fstat(entry)
            is_folder = stat.S_ISDIR(status.st_mode)
            for child_name in os.listdir(entry) if is_folder else []:
                _chown_recursively(entry, child_name, owner)
            if status.st_uid == 0 and (is_folder or (stat.S_ISREG(status.st_mode) and status.st_nlink == 1)):
                os.fchown(entry, owner.st_uid, owner.st_gid)
        finally:
            os.close(entry)


def _is_root_in_foreign_dir(folder: Path) -> bool:
    return os.geteuid() == 0 and folder.stat().st_uid != 0


def _is_foreign_hard_link(status: os.stat_result, owner: int) -> bool:
    """Whether the file has several hard links, and does not belong to ``owner``."""
    return not stat.S_ISDIR(status.st_mode) and status.st_nlink > 1 and status.st_uid != owner


def _link_error(path: Path) -> OSError:
    text = (
        f"root follows no link at {path.name} in another user's folder; remove it, or run this as that user"
    )
    return OSError(errno.ELOOP, text, str(path))
