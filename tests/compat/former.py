"""The former releases with which today's must work, from archives in ``tests/fixtures/releases``.

After a release, put its commit last into :data:`LEVELS` and :data:`VERSIONS`. Then add its archive, from a
clone that has the commit::

    .venv/bin/python -m tests.compat.former COMMIT
"""

from __future__ import annotations

import subprocess
import sys
import tarfile
from io import BytesIO
from pathlib import Path
from typing import Final

from tests.helpers.archives import unpack

ROOT: Final = Path(__file__).resolve().parents[2]
ARCHIVES: Final = ROOT / "tests" / "fixtures" / "releases"
LEVELS: Final = {
    "a58100e": 1,
    "90a6625": 2,
    "7963c63": 4,
    "b80184d": 5,
    "d64f9b6c": 7,
    "2cee5d30": 12,
    "16af584d": 13,
    "09598317": 14,
    "6ef6b1d1": 15,
    "a60e13cd3": 16,
}
"""Their commits, each with the highest level that it knows."""
RELEASES: Final = tuple(LEVELS)
"""The first one's clients and nodes state no range of versions."""
VERSIONS: Final = {"1.0": "16af584d", "1.1": "09598317", "1.2": "6ef6b1d1", "1.3": "a60e13cd3"}
"""The releases that have a version number."""
ON_DATABASE: Final = "e0cc8e42"
"""The last release whose journal in PostgreSQL has format 1."""
PACKAGES: Final = ("quorate", "ops", "shards", "router", "raftgroup", "primitives")


def get_name(commit: str) -> str:
    """Returns the version of a release, or its commit if it has no version number."""
    return next((version for version, released in VERSIONS.items() if released == commit), commit)


def take_former_release(directory: Path, release: str = RELEASES[0]) -> Path:
    """Puts the packages of a release into ``directory``, and returns it for PYTHONPATH."""
    directory.mkdir(exist_ok=True)
    unpack(ARCHIVES / f"{get_name(release)}.tar.xz", directory)
    program = directory / "quorate" / "__main__.py"
    if not program.exists():  # Otherwise `python -m quorate` would find today's.
        program.write_text("from ops.main import main\n\nmain()\n")
    return directory


def add_release(commit: str) -> Path:
    """Writes the archive of a release, with the commit's own times and without tests or benchmarks."""
    plain = subprocess.run(
        ["git", "-C", str(ROOT), "archive", commit, *PACKAGES], capture_output=True, check=True
    ).stdout
    path = ARCHIVES / f"{get_name(commit)}.tar.xz"
    with tarfile.open(fileobj=BytesIO(plain)) as source, tarfile.open(path, "w:xz", preset=9) as archive:
        for member in source:
            archive.addfile(member, source.extractfile(member) if member.isfile() else None)
    return path


if __name__ == "__main__":
    for name in sys.argv[1:]:
        written = add_release(name)
        print(f"{written}: {written.stat().st_size} bytes")
