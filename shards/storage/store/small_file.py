"""Small files that are written atomically.

Each file has one line of JSON, and that line's CRC-32C in hexadecimal on the next line. So people can read
it, and a flipped bit is detected.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

from quorate.shards.replica.messages.checksum import crc32c
from quorate.shards.storage.store.atomic_files import write_atomically

NEW_SUFFIX: Final = ".new"
"""Suffix of an unfinished folder, or of a file that an older release was writing. It can be ignored."""


class SmallFileDamaged(Exception):
    """The file's content has changed since it was written."""


def write_small_file(path: Path, fields: dict[str, Any]) -> None:
    """Replaces the file's content with ``fields``, durably. Blocks for two syncs.

    Raises ``OSError``; the file then has either its old content or ``fields``.
    """
    line = json.dumps(fields, sort_keys=True).encode()
    write_atomically(path, line + b"\n%08x\n" % crc32c(line))


def read_small_file(path: Path) -> dict[str, Any] | None:
    """The file's fields, or None if there is no file. Raises :class:`SmallFileDamaged` and ``OSError``."""
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return None
    line, _, checksum_line = content.partition(b"\n")
    if checksum_line != b"%08x\n" % crc32c(line):
        raise SmallFileDamaged(f"{path} fails its checksum")
    fields = json.loads(line)
    if not isinstance(fields, dict):
        raise SmallFileDamaged(f"{path} does not contain a JSON object")
    return fields
