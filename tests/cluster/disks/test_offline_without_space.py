"""Commands that write a store fail with advice on a full disk, and succeed once it has space."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.helpers.devprocess import quorate as command
from tests.helpers.small_disks import NEEDS_ROOT, a_disk, fill, large_backup

pytestmark = [pytest.mark.cluster, NEEDS_ROOT, pytest.mark.long("faults")]


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return large_backup(tmp_path_factory.mktemp("backup") / "file")


def restore(backup: Path, data: Path) -> tuple[int, str]:
    result = command("snapshot", "restore", str(backup), str(data), "--name", "n1", "--lock-wait=0")
    return result.returncode, result.stderr


@pytest.mark.parametrize("mib", [8, 20, 36])
def test_a_restore_onto_a_small_disk_fails_and_leaves_nothing(backup: Path, tmp_path: Path, mib: int) -> None:
    """The smaller disks lack room for the write-ahead log, and the largest for a table."""
    with a_disk(tmp_path / "disk", mib) as disk:
        code, said = restore(backup, disk / "n1")
        assert (code, f"the disk of {disk / 'n1'} has no space left" in said) == (1, True), said
        assert not os.listdir(disk)


def test_a_recovery_on_a_full_disk_fails_and_can_be_repeated(backup: Path, tmp_path: Path) -> None:
    with a_disk(tmp_path / "disk", 200) as disk:
        assert restore(backup, disk / "n1")[0] == 0
        recover = ("recover", str(disk / "n1"), "--yes", "--lock-wait=0")
        assert command(*recover).returncode == 0  # Empties the write-ahead log, so the store opens below.
        for left in (4 << 20, 0):
            fill(disk, left)
            result = command(*recover)
            assert (result.returncode, "space" in result.stderr) == (1, True), result.stderr
            (disk / "other").unlink()
        assert command(*recover).returncode == 0
