"""Which entries of a data directory a node has made, and which user they belong to."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.shards.storage.store.small_file import NEW_SUFFIX
from quorate.shards.storage.store.space import FILE as RESERVE

ASIDE: Final = "set-aside"
"""How the names of stores begin that were set aside."""
STORE_FILES: Final = ("store", "rocks", "founding", "admission", "removed", "recovering", "times", "damaged")
"""``store`` moves first: a directory without it never counts as whole."""
_OWN_FILES: Final = (*STORE_FILES, "unfinished", "view", "lock", RESERVE)


def is_own_file(path: Path) -> bool:
    """Whether a node has made this entry of its data directory."""
    return path.name.removesuffix(NEW_SUFFIX) in _OWN_FILES


def give_to_owner(data: Path) -> None:
    """As root, gives the node's files to the user who owns their directory. That user's node could not open
    them otherwise. An operator's files stay as they are."""
    if os.geteuid() != 0:
        return
    with suppress(OSError):  # The directory may have been set aside.
        folder = os.open(data, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            owner = os.fstat(folder)
            for name in os.listdir(folder) if owner.st_uid else []:
                if is_own_file(Path(name)) or name.startswith(ASIDE):
                    _give(folder, name, owner)
        finally:
            os.close(folder)


def _give(folder: int, name: str, owner: os.stat_result) -> None:
    """Follows no link, hard or symbolic: the owner could have pointed it at any file of root."""
    # Some file systems refuse root. The node then names the file that it cannot open.
    with suppress(OSError):
        entry = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=folder)
        try:
            found = os.fstat(entry)
            is_folder = stat.S_ISDIR(found.st_mode)
            for inner in os.listdir(entry) if is_folder else []:
                _give(entry, inner, owner)
            if found.st_uid == 0 and (is_folder or (stat.S_ISREG(found.st_mode) and found.st_nlink == 1)):
                os.fchown(entry, owner.st_uid, owner.st_gid)
        finally:
            os.close(entry)
