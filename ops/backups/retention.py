"""Deletes old backups from a directory, and the chunks that only they used."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from quorate.ops.backups.archive import CHUNKS, BackupDamaged, BackupReader
from quorate.ops.cli.exits import notice
from quorate.shards.store.small_file import sync_directory

SUFFIX: Final = ".backup"
PART_SUFFIX: Final = ".part"
"""Suffix of a backup that is being written. After an interruption the file can be deleted."""


def backups_in(directory: Path) -> list[Path]:
    """The finished backups in a directory, the oldest first. Raises ``OSError`` if it cannot be read, which
    ``glob`` would not."""
    names = os.listdir(directory)
    return sorted(directory / name for name in names if name.endswith(SUFFIX) and not name.startswith("."))


def remove_old(directory: Path, keep: int) -> None:
    """Deletes the oldest backups beyond ``keep``, what interrupted ones have left, and the chunks that no
    backup needs any more. The caller has locked the directory."""
    found = backups_in(directory)
    for path in (*found[:-keep], *directory.glob(f".*{SUFFIX}{PART_SUFFIX}")):
        path.unlink()
    sync_directory(directory)  # Else a backup could come back without its chunks.
    used: set[str] = set()
    try:
        for path in found[-keep:]:
            used.update(digest.hex() for digest in BackupReader(path).shared())
    except BackupDamaged as error:
        notice(f"{error}; chunks stay until it is removed")
        return
    for chunk in directory.glob(f"{CHUNKS}/??/*"):
        if chunk.name not in used:
            chunk.unlink()
