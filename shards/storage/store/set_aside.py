"""Disposes of stores that no node can use. A store that may hold the last copy of a group is moved aside.
Other unusable stores are deleted.

A store that is set aside stays in the data directory, because that directory is often a separate file system.
Only an operator deletes such a store.
"""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path

from quorate.shards.replica.system.hosts import NAME_TAKEN
from quorate.shards.storage.store.atomic_files import sync_directory
from quorate.shards.storage.store.directory import lock_directory
from quorate.shards.storage.store.own_files import SET_ASIDE_PREFIX, STORE_FILES, is_own_file
from quorate.shards.storage.store.small_file import NEW_SUFFIX, write_small_file


def delete_store(data: Path, *, for_new_node: bool) -> Path | None:
    """Deletes the store of a node that the cluster has removed, and the stores of the additional nodes that
    ``serve --processes`` ran in its subdirectories.

    An operator's files, such as backups, are kept. With ``for_new_node`` they are moved into a subdirectory,
    because a new node refuses a directory with foreign files. Returns the directory that has the kept files,
    or None if there are none. Raises ``OSError``.
    """
    operator_files = []
    # The file `removed` is deleted last. While it exists, no node uses the remaining files, and the next
    # start can finish an interrupted deletion.
    for path in sorted(data.iterdir()):
        if path.name.startswith("+") and path.name[1:].isdigit() and path.is_dir():
            if delete_store(path, for_new_node=for_new_node) is None:
                remove_if_empty(path)
        elif not is_own_file(path):
            operator_files += [] if path.name.startswith((".", SET_ASIDE_PREFIX, "lost+found")) else [path]
        elif path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name != "removed":
            path.unlink()
    kept_dir = data if operator_files else None
    if operator_files and for_new_node:
        kept_dir = _next_set_aside_path(data, "-files")
        kept_dir.mkdir(mode=0o700)
        for path in operator_files:
            path.rename(kept_dir / path.name)
    (data / "removed").unlink(missing_ok=True)
    return kept_dir


def remove_if_empty(directory: Path) -> None:
    """Removes a node's directory if it is empty. A symbolic link or a mount point is kept, so that the next
    node in its place uses the same disk. Raises ``OSError``."""
    if not directory.is_symlink() and not os.path.ismount(directory) and not os.listdir(directory):
        directory.rmdir()


def list_set_aside_stores(data: Path) -> list[Path]:
    """Returns the ``set-aside*`` subdirectories of a data directory that keep unusable stores. Subdirectories
    with an operator's files are left out."""
    return sorted(path for path in data.glob(f"{SET_ASIDE_PREFIX}*") if not path.name.endswith("-files"))


def set_main_store_aside(data: Path) -> None:
    """Moves the store in ``data`` into a subdirectory instead of deleting it. Call it for a store that
    ``quorate recover`` cannot use. Also marks the recovery as unfinished, so that no node starts in the
    emptied directory.

    Other files stay, and so do the stores of the additional nodes of ``serve --processes``. After an
    interruption, a second call moves the rest. Raises ``OSError`` and ``DirectoryRefused``.
    """
    lock = lock_directory(data)
    try:
        write_small_file(data / "unfinished", {})  # Else `serve` could bootstrap an empty cluster here.
        staging_dir = data / f"{SET_ASIDE_PREFIX}{NEW_SUFFIX}"
        for name in STORE_FILES:
            if os.path.lexists(data / name):
                staging_dir.mkdir(mode=0o700, exist_ok=True)
                (data / name).rename(staging_dir / name)
        if staging_dir.exists():
            sync_directory(staging_dir)
            staging_dir.rename(_next_set_aside_path(data, ""))
        sync_directory(data)
    finally:
        lock.release()


def set_extra_store_aside(path: Path) -> bool:
    """Takes an additional node's store out of use without deleting it. Additional nodes are those that
    ``serve --processes`` runs. Renames the node's directory ``path``, or the link to it, and returns True.

    A mount point cannot be renamed. In that case, the node is marked as removed instead, so that ``serve``
    leaves it alone, and the result is False. Raises ``OSError`` and ``DirectoryRefused``.
    """
    lock = lock_directory(path)
    try:
        path.rename(_next_set_aside_path(path.parent, path.name))
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        write_small_file(path / "removed", {"reason": f"the node of this directory {NAME_TAKEN}"})
        return False
    finally:
        lock.release()
    sync_directory(path.parent)
    return True


def _next_set_aside_path(data: Path, suffix: str) -> Path:
    number = 1  # A loop, because mypyc would turn an endless generator expression into a list.
    while os.path.lexists(path := data / f"{SET_ASIDE_PREFIX}-{number}{suffix}"):
        number += 1
    return path
