"""Distinguishes the files that a node creates in its data directory from an operator's files."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.shards.storage.store.atomic_files import part_of
from quorate.shards.storage.store.small_file import NEW_SUFFIX
from quorate.shards.storage.store.space import BALLAST_FILE as RESERVE

SET_ASIDE_PREFIX: Final = "set-aside"
"""The name prefix of the subdirectories into which a recovery moves stores that it cannot use."""
STORE_FILES: Final = (
    "store",
    "rocks",
    "founding",
    "admission",
    "removed",
    "recovering",
    "times",
    "damaged",
    "contested",
)
"""The files of a store, in the order in which a recovery moves them into a ``set-aside`` subdirectory. The
file ``store`` moves first, so that a half-moved directory is never mistaken for a complete store."""
_OWN_FILES: Final = (*STORE_FILES, "unfinished", "view", "lock", RESERVE)


def is_own_file(path: Path) -> bool:
    """Whether ``path`` is one of the files or subdirectories that a node itself creates in its data
    directory, judged by its name."""
    return any(path.name in (own, own + NEW_SUFFIX, part_of(Path(own)).name) for own in _OWN_FILES)
