"""Small file systems in memory, which only root can mount, and data that does not fit on them."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import quorate.blocking
import quorate.testing
from tests.helpers.devprocess import quorate as command

NEEDS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a disk")


@contextmanager
def a_disk(path: Path, mib: int) -> Iterator[Path]:
    path.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", str(path)]
    made = subprocess.run(mount, check=False, capture_output=True, text=True)
    if made.returncode:
        pytest.skip(f"this host mounts no tmpfs: {made.stderr}")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def fill(disk: Path, left: int = 0) -> None:
    """Takes all free space but ``left`` bytes, with the file ``other``."""
    with (disk / "other").open("wb", buffering=0) as file:
        while (free := shutil.disk_usage(disk).free) > left:
            try:
                file.write(bytes(min(1 << 20, free - left)))
            except OSError:  # Another process has taken the rest.
                return


def large_backup(path: Path) -> Path:
    """Saves a backup of 27 MiB."""
    with quorate.testing.cluster(1) as cluster, quorate.blocking.connect(cluster.url) as client:
        for key in range(54):
            client.map("large").put(key, os.urandom(1 << 19))
        assert command("snapshot", "save", str(path), url=cluster.url).returncode == 0
    return path
