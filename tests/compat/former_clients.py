"""The Go and Java clients of an older commit, with which today's code must work.

This command writes their archive, in a clone that has the commit::

    .venv/bin/python -m tests.compat.former_clients
"""

from __future__ import annotations

import lzma
import subprocess
from pathlib import Path
from typing import Final

from tests.compat.former import VERSIONS, take_former_release
from tests.helpers.archives import unpack

ROOT: Final = Path(__file__).resolve().parents[2]
COMMIT: Final = "e0cc8e42"
ARCHIVE: Final = ROOT / "tests" / "fixtures" / f"clients_{COMMIT}.tar.xz"


def take_former_clients() -> Path:
    """Unpacks them, and returns the folder that has ``go`` and ``java``."""
    folder = ROOT / "build" / f"clients_{COMMIT}"  # Go's build cache only helps if the path stays the same.
    unpack(ARCHIVE, folder)
    return folder / "router" / "languages"


def take_clients_of(version: str) -> Path:
    """Like :func:`take_former_clients`, for a release that has a version number."""
    folder = ROOT / "build" / f"release_{version}"
    folder.parent.mkdir(exist_ok=True)
    return take_former_release(folder, VERSIONS[version]) / "router" / "languages"


if __name__ == "__main__":
    command = ["git", "archive", COMMIT, "router/languages/go", "router/languages/java"]
    size = ARCHIVE.write_bytes(lzma.compress(subprocess.check_output(command, cwd=ROOT), preset=9))
    print(f"{ARCHIVE}: {size} bytes")
