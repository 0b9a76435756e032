"""A data directory belongs to one node, is used by one process at a time, and keeps its records."""

from __future__ import annotations

import errno
import importlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.checksum import crc32c
from quorate.shards.storage.store.atomic_files import sync_directory
from quorate.shards.storage.store.directory import FORMAT_VERSION, DirectoryRefused, InUse, StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file, write_small_file

HOLDER = """
import sys
from pathlib import Path
from quorate.shards.storage.store.directory import StoreDirectory
directory = StoreDirectory.open(Path(sys.argv[1]), "n1")
print(directory.store_id.hex(), flush=True)
sys.stdin.read()
"""


def test_new_directory_is_private_and_keeps_its_id(tmp_path: Path) -> None:
    path = tmp_path / "deep" / "data"
    directory = StoreDirectory.open(path, "n1")
    store_id = directory.store_id
    directory.close()
    directory.close()
    assert len(store_id) == 16
    assert path.stat().st_mode & 0o777 == 0o700
    assert all(file.stat().st_mode & 0o077 == 0 for file in path.iterdir())
    directory = StoreDirectory.open(path, "n1")
    assert directory.store_id == store_id
    assert not directory.has_database
    directory.close()


def test_two_new_directories_have_different_ids(tmp_path: Path) -> None:
    one, other = StoreDirectory.open(tmp_path / "1", "n1"), StoreDirectory.open(tmp_path / "2", "n1")
    assert one.store_id != other.store_id
    one.close()
    other.close()


def test_directory_open_to_others_is_made_private(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir(mode=0o755)
    StoreDirectory.open(tmp_path / "data", "n1").close()
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o700


def test_directory_in_use_names_the_process_that_holds_it(tmp_path: Path) -> None:
    path = tmp_path / "data"
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER, str(path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        store_id = bytes.fromhex(holder.stdout.readline().decode())
        with pytest.raises(DirectoryRefused, match=f"in use by process {holder.pid}: stop it"):
            StoreDirectory.open(path, "n1")
        holder.kill()
    # The lock ends with its process.
    directory = StoreDirectory.open(path, "n1")
    assert directory.store_id == store_id
    with pytest.raises(InUse, match="already open in this process"):
        StoreDirectory.open(path, "n1")
    directory.close()


def test_directory_of_another_node_is_refused(tmp_path: Path) -> None:
    StoreDirectory.open(tmp_path / "data", "n1").close()
    with pytest.raises(DirectoryRefused, match="directory of node 'n1', not of 'n2'"):
        StoreDirectory.open(tmp_path / "data", "n2")
    StoreDirectory.open(tmp_path / "data", "n1").close()


def test_directory_with_other_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "notes.txt").write_text("mine")
    with pytest.raises(DirectoryRefused, match=r"has other files \(notes.txt\)"):
        StoreDirectory.open(tmp_path, "n1")


def test_a_new_volume_or_home_directory_counts_as_empty(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir(mode=0o700)
    (tmp_path / ".profile").write_text("")
    StoreDirectory.open(tmp_path, "n1").close()
    StoreDirectory.open(tmp_path, "n1").close()


@pytest.fixture
def as_nobody() -> Iterator[Path]:
    """A directory of root that others may write, opened by a process without root's rights."""
    if os.geteuid() != 0:
        pytest.skip("only root can give up its rights")
    with tempfile.TemporaryDirectory() as made:
        Path(made).chmod(0o711)  # Others can pass, but neither list nor sync it.
        path = Path(made) / "volume"
        path.mkdir()
        path.chmod(0o777)
        importlib.import_module("pickle")  # Otherwise rocksdict imports it as nobody, who may not read it.
        os.seteuid(65534)
        try:
            yield path
        finally:
            os.seteuid(0)


def test_a_writable_directory_may_belong_to_another_user(as_nobody: Path) -> None:
    directory = StoreDirectory.open(as_nobody, "n1")
    RocksStore.open(directory).close()
    directory.close()
    assert all(file.stat().st_mode & 0o077 == 0 for file in as_nobody.iterdir())


def test_a_file_that_another_user_left_is_named(as_nobody: Path) -> None:
    os.seteuid(0)
    StoreDirectory.open(as_nobody, "n1").close()
    as_nobody.chmod(0o777)
    os.seteuid(65534)
    with pytest.raises(DirectoryRefused, match=rf"Permission denied \({as_nobody}/lock\)"):
        StoreDirectory.open(as_nobody, "n1")


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux, for /proc")
def test_the_whole_path_of_a_new_store_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "made by a script").mkdir()
    path = tmp_path / "made by a script" / "and" / "by" / "the node"
    synced = set()
    fsync = os.fsync

    def noted(descriptor: int) -> None:
        synced.add(os.readlink(f"/proc/self/fd/{descriptor}"))
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", noted)
    StoreDirectory.open(path, "n1").close()
    assert {str(path), *(str(parent) for parent in path.parents)} <= synced


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux, for /proc")
def test_a_path_may_lead_through_directories_that_cannot_be_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(OSError, match="Invalid argument"):
        sync_directory(Path("/proc"))
    fsync = os.fsync

    def as_below_proc(descriptor: int) -> None:
        if os.readlink(f"/proc/self/fd/{descriptor}") == str(tmp_path.parent):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", as_below_proc)
    StoreDirectory.open(tmp_path, "n1").close()


def test_path_that_is_no_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    for path in (tmp_path / "file", tmp_path / "file" / "below"):
        with pytest.raises(DirectoryRefused, match="directory"):
            StoreDirectory.open(path, "n1")


@pytest.mark.parametrize("format_version", [2, FORMAT_VERSION + 1])
def test_another_format_is_refused(tmp_path: Path, format_version: int) -> None:
    StoreDirectory.open(tmp_path / "data", "n1").close()
    fields = read_small_file(tmp_path / "data" / "store")
    assert fields is not None
    write_small_file(tmp_path / "data" / "store", {**fields, "format": format_version})
    with pytest.raises(DirectoryRefused, match=f"has format {format_version}, but this release"):
        StoreDirectory.open(tmp_path / "data", "n1")


def test_a_directory_of_a_higher_level_is_refused_by_programs_that_do_not_know_it(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    store = tmp_path / "data" / "store"
    assert (read_small_file(store) or {})["level"] == LEVEL_MIN
    directory.raise_level(LEVEL)
    directory.raise_level(LEVEL - 1)  # A late call changes nothing.
    directory.mark_database_created()
    directory.close()
    fields = read_small_file(store) or {}
    assert (fields["format"], fields["level"], fields["database"]) == (FORMAT_VERSION, LEVEL, True)
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    assert (directory.level, directory.has_database) == (LEVEL, True)
    directory.close()
    write_small_file(store, {**fields, "level": LEVEL + 1})
    with pytest.raises(DirectoryRefused, match=f"level {LEVEL + 1}, but this release knows levels"):
        StoreDirectory.open(tmp_path / "data", "n1")


def test_founding_set_is_recorded_once(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    assert directory.founding is None
    stores = {"n1": directory.store_id, "n2": bytes(16), "n3": bytes(range(16))}
    directory.record_founding(stores)
    directory.record_founding(stores)
    with pytest.raises(InvariantViolation):
        directory.record_founding({**stores, "n3": bytes(16)})
    directory.close()
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    assert directory.founding == stores
    directory.close()


def test_marked_directory_never_opens_again(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    assert not directory.is_damaged
    directory.mark_damaged("a first reason")
    directory.mark_damaged("a second reason")
    assert directory.is_damaged
    directory.close()
    for _ in range(2):
        with pytest.raises(StoreDamaged, match="a first reason"):
            StoreDirectory.open(tmp_path / "data", "n1")
    (tmp_path / "data" / "damaged").write_bytes(b"")
    with pytest.raises(StoreDamaged, match="the reason cannot be read"):
        StoreDirectory.open(tmp_path / "data", "n1")


@pytest.mark.parametrize("name", ["store", "founding", "recovering"])
def test_altered_small_file_is_damage(tmp_path: Path, name: str) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    directory.record_founding({"n1": directory.store_id})
    directory.mark_recovering(5)
    directory.close()
    content = bytearray((tmp_path / "data" / name).read_bytes())
    content[len(content) // 2] ^= 1
    (tmp_path / "data" / name).write_bytes(content)

    def use() -> None:
        opened = StoreDirectory.open(tmp_path / "data", "n1")
        try:
            assert opened.required_round >= 0
        finally:
            opened.close()

    for _ in range(2):
        with pytest.raises(StoreDamaged):
            use()


@pytest.mark.parametrize("left", ["rocks", "founding"])
def test_store_without_its_identity_file_is_damage(tmp_path: Path, left: str) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    directory.record_founding({"n1": directory.store_id})
    directory.close()
    (tmp_path / "data" / "store").unlink()
    if left == "rocks":
        (tmp_path / "data" / "founding").unlink()
        (tmp_path / "data" / "rocks").mkdir()
    with pytest.raises(StoreDamaged, match=f"has {left} but no file"):
        StoreDirectory.open(tmp_path / "data", "n1")


def test_half_written_file_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "store.new").write_bytes(b'{"format')
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    assert len(directory.store_id) == 16
    directory.close()


def test_small_file_has_its_written_content_or_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "small"
    assert read_small_file(path) is None
    write_small_file(path, {"b": 1, "a": "text"})
    assert read_small_file(path) == {"a": "text", "b": 1}
    content = path.read_bytes()
    for length in range(len(content)):
        path.write_bytes(content[:length])
        with pytest.raises(SmallFileDamaged):
            read_small_file(path)
    line = json.dumps([1]).encode()
    path.write_bytes(line + b"\n%08x\n" % crc32c(line))
    with pytest.raises(SmallFileDamaged, match="not contain a JSON object"):
        read_small_file(path)


def test_an_outdated_store_file_does_not_discard_the_database_of_a_member(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path, "n1")
    before = (tmp_path / "store").read_bytes()
    RocksStore.open(directory).close()
    directory.record_admission(b"admitted")
    directory.close()
    (tmp_path / "store").write_bytes(before)
    directory = StoreDirectory.open(tmp_path, "n1")
    with pytest.raises(StoreDamaged, match="older than its database"):
        RocksStore.open(directory)
    directory.close()
    assert (tmp_path / "rocks" / "CURRENT").exists()
