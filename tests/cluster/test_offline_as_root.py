"""Root runs commands on a stopped node's directory, which belongs to the node's user."""

from __future__ import annotations

import os
import re
import stat
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import quorate
from quorate.ops.backups import saving
from quorate.ops.backups.archive import write_durably
from quorate.ops.nodes.new_tokens import new_token
from quorate.shards.node.access_recovery import write_token_file
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.store.directory import DirectoryRefused, StoreDirectory, lock_directory
from quorate.shards.storage.store.directory_lock import DirectoryLock
from quorate.shards.storage.store.notes_file import NotesFile
from quorate.shards.storage.store.small_file import write_small_file
from tests.helpers.devprocess import COMMAND, environment, free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.restored_nodes import run, serve
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
USER = 4321


def of_others(data: Path) -> list[Path]:
    return [path for path in data.rglob("*") if (path.lstat().st_uid, path.lstat().st_gid) != (USER, USER)]


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory that other users can enter, unlike ``tmp_path``."""
    for path in (quorate.__file__, sys.prefix, sys.base_prefix):
        if not all(parent.stat().st_mode & stat.S_IXOTH for parent in Path(path).resolve().parents):
            pytest.skip("other users cannot read this installation")
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


@pytest.mark.cluster
@pytest.mark.parametrize(
    "line",
    [
        "check data {data}",
        "access recover {data}",
        "recover {data} --yes",
        "recover {place} --also {data} --yes",
        "snapshot restore {place} {data} --name n1",
    ],
)
def test_an_offline_command_has_only_the_rights_of_the_directorys_owner(place: Path, line: str) -> None:
    data = place / "private" / "data"
    data.mkdir(parents=True)
    data.parent.chmod(0o700)
    os.chown(data, USER, USER)
    done = command(*line.format(place=place, data=data).split())
    assert done.returncode == 1 and f"who owns {data} but cannot read {data}" in done.stderr


@pytest.mark.cluster
@pytest.mark.long("scenarios")
def test_offline_commands_leave_every_file_to_the_owner_of_the_directory(place: Path) -> None:
    port, data, empty = free_port(1), place / "data", place / "empty"
    node = serve(data, port, "--cluster", f"n1=127.0.0.1:{port + 100}", "--groups", "1")
    try:
        run("snapshot", "save", str(place / "backup"), url=f"quorate://127.0.0.1:{port}")
    finally:
        node.end()
    empty.mkdir()
    (data / "lock").unlink()  # Even a command that only reads creates it.
    for path in (place / "backup", empty, data, *data.rglob("*")):
        os.chown(path, USER, USER)
    for words in (
        ("check", "data", str(data)),
        ("access", "recover", str(data)),
        ("recover", str(data), "--lock-wait=0", "--yes"),
        ("snapshot", "restore", "--lock-wait=0", str(place / "backup"), str(empty), "--name", "n1"),
    ):
        # The interpreter may have been started through a link that only root can follow.
        env = environment(PYTHONHOME=os.path.realpath(sys.base_prefix))
        subprocess.run([*COMMAND, *words], env=env, timeout=GUARD_S, check=True)
        assert of_others(data) + of_others(empty) == [], words


def test_root_gives_away_only_the_nodes_files_and_follows_no_link(tmp_path: Path) -> None:
    data, private = tmp_path / "data", tmp_path / "private"
    directory = StoreDirectory.open(data, "n1")
    os.chown(data, USER, USER)
    for folder in (private, data / "rocks"):
        folder.mkdir()
    kept = [private / "first", private / "second", data / "notes"]
    for file in (*kept, data / "rocks" / "CURRENT"):
        file.touch()
    (data / "rocks" / "folder").symlink_to(private)
    (data / "times").symlink_to(kept[0])
    (data / "view").hardlink_to(kept[1])
    directory.close()
    assert {path.stat().st_uid for path in (private, *kept)} == {0}
    assert {(data / name).stat().st_uid for name in ("store", "lock", "rocks", "rocks/CURRENT")} == {USER}


def save_file(data: Path) -> None:
    with saving._open_destination(data / "backup") as (path, _), saving._new_file(path) as file:
        file.write(b"backup")


WRITERS: dict[str, Callable[[Path], object]] = {
    "new-administrator.part": lambda data: write_token_file(data, new_token("recovery")[1]),
    "lock": lambda data: DirectoryLock(data / "lock"),
    "store.new": lambda data: write_small_file(data / "store", {}),
    "times": lambda data: NotesFile(data / "times"),
    "rocks/LOG": lock_directory,
    "rows/rocks/LOG": lock_directory,
    "+1/lock": lock_directory,
    "chunk.new": lambda data: write_durably(data / "chunk.new", b"chunk"),
    "chunks/ab/cd": lambda data: saving.lock_directory(data).__enter__(),
    f".backup{saving.PART_SUFFIX}": save_file,
}
"""By the place of a link: what would write there."""


@pytest.mark.parametrize("link", [Path.symlink_to, Path.hardlink_to])
@pytest.mark.parametrize("place", WRITERS)
def test_root_writes_through_no_link_of_another_user(
    tmp_path: Path, place: str, link: Callable[[Path, Path], None]
) -> None:
    data, private = tmp_path / "data", tmp_path / "private"
    private.write_text("root's own")
    (data / place).parent.mkdir(parents=True)
    link(data / place, private)
    for path in (data, *data.rglob("*")):
        if path.is_symlink() or path.is_dir():
            os.lchown(path, USER, USER)
    with pytest.raises((OSError, DirectoryRefused, StoreFailed), match="root follows no link"):
        WRITERS[place](data)
    assert (private.read_text(), private.stat().st_uid) == ("root's own", 0)


def test_root_follows_a_users_link_only_to_that_users_files(tmp_path: Path) -> None:
    data, disk = tmp_path / "data", tmp_path / "disk"
    for folder in (data, disk):
        folder.mkdir()
    (data / "+1").symlink_to(disk)
    (data / "backup").symlink_to(tmp_path / "missing")
    for path in (data, data / "+1", data / "backup"):
        os.lchown(path, USER, USER)
    for write in (lock_directory, save_file):
        with pytest.raises((OSError, DirectoryRefused), match="root follows no link"):
            write(data)
    os.chown(disk, USER, USER)
    lock_directory(data).release()


def test_one_module_creates_the_files_of_nodes_and_backups_and_gives_them_away() -> None:
    package = Path(quorate.__file__).parent
    unguarded = re.compile(r"chown\(|O_CREAT(?!.*O_EXCL)|\.write_(text|bytes)\(")
    found = {
        path.name
        for folder in ("shards", "ops/backups")
        for path in (package / folder).rglob("*.py")
        if unguarded.search(path.read_text())
    }
    # The last writes into a folder that it has just created.
    assert found == {"foreign_folders.py", "recovery.py"}
