"""The free space of a disk: when a node takes no new data, and when its store writes nothing."""

from __future__ import annotations

import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.storage.store import space as space_module
from quorate.shards.storage.store.space import BALLAST_FILE, DiskSpace

pytestmark = pytest.mark.interpreted
MIB = 1 << 20


class Disk:
    """A disk of 400 MiB, with a clock. A node keeps 100 MiB there free, and 25 of them by its file."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, directory: Path) -> None:
        self.free_mib, self.now, self.looks = 300, 0.0, 0
        self._file = directory / BALLAST_FILE
        monkeypatch.setattr(space_module.os, "statvfs", self._statvfs)

    def _statvfs(self, _: object) -> SimpleNamespace:
        self.looks += 1
        kept = 25 if self._file.exists() else 0
        return SimpleNamespace(f_bavail=self.free_mib - kept, f_frsize=MIB, f_blocks=400)


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Disk:
    return Disk(monkeypatch, tmp_path)


def test_a_node_takes_no_new_data_until_there_is_clearly_more_space(disk: Disk, tmp_path: Path) -> None:
    space, shortage, found = DiskSpace(tmp_path), Shortage.NONE, []
    for disk.free_mib in (300, 101, 99, 110, 15, 30, 124, 126, 101):
        shortage = space.check(shortage)
        found.append(shortage)
    assert found == [0, 0, 1, 1, 2, 1, 1, 0, 0]


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux, for posix_fallocate")
def test_space_that_was_kept_is_given_up_when_another_program_takes_all(disk: Disk, tmp_path: Path) -> None:
    space = DiskSpace(tmp_path, keeps=True, now=lambda: disk.now)
    assert space.should_create_ballast
    space.create_ballast()
    assert not space.should_create_ballast
    assert (tmp_path / BALLAST_FILE).stat().st_size == 25 * MIB
    disk.free_mib, disk.now = 25, 1.0
    assert not space.has_room(5 * MIB)  # The other program may still be writing.
    disk.now = 1.6
    assert space.has_room(5 * MIB)
    assert not (tmp_path / BALLAST_FILE).exists()
    disk.free_mib, disk.now = 12, 2.0
    assert not space.has_room()
    assert space.check(Shortage.LOW) == Shortage.SEVERE


def test_large_writes_count_although_the_disk_is_looked_at_seldom(disk: Disk, tmp_path: Path) -> None:
    space = DiskSpace(tmp_path, now=lambda: disk.now)
    looks = disk.looks
    assert all(space.has_room(MIB) for _ in range(200))
    assert disk.looks <= looks + 1
    disk.free_mib = 50
    assert not space.has_room(100 * MIB)


def test_a_node_that_stops_waits_for_no_space(disk: Disk, tmp_path: Path) -> None:
    space = DiskSpace(tmp_path, now=lambda: disk.now)
    disk.free_mib, disk.now = 0, 1.0
    space.is_stopping = True
    assert not space.wait_for_room()
