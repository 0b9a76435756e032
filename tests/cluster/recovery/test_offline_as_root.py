"""Root runs commands on directories that belong to the node's user."""

from __future__ import annotations

import os
import stat
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

import quorate
from quorate.ops.backups import saving
from quorate.shards.storage.store.atomic_files import PART_SUFFIX, replacing
from quorate.shards.storage.store.directory import DirectoryRefused, StoreDirectory, lock_directory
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


@pytest.mark.cluster
def test_root_serves_and_saves_as_the_owner_of_the_directory(
    place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONHOME", os.path.realpath(sys.base_prefix))
    port, data, backups = free_port(1), place / "data", place / "backups"
    for folder in (data, backups):
        folder.mkdir()
        os.chown(folder, USER, USER)
    node = serve(data, port, "--cluster", f"n1=127.0.0.1:{port + 100}", "--groups", "1")
    try:
        run("snapshot", "save", str(backups), url=f"quorate://127.0.0.1:{port}")
        assert list(backups.glob("*.backup")) and of_others(data) + of_others(backups) == []
    finally:
        node.end()


def save_file(data: Path) -> None:
    with saving._open_destination(data / "backup") as (path, _), replacing(path) as file:
        file.write(b"backup")


WRITERS: dict[str, Callable[[Path], object]] = {
    "a node": lambda data: StoreDirectory.open(data, "n1"),
    "a cache": lock_directory,
    "backups": lambda data: saving.lock_directory(data).__enter__(),
}


@pytest.mark.parametrize("writer", WRITERS)
def test_root_writes_nothing_in_the_directory_of_another_user(tmp_path: Path, writer: str) -> None:
    os.chown(tmp_path, USER, USER)
    with pytest.raises((OSError, DirectoryRefused), match=f"user id {USER}; run as that user"):
        WRITERS[writer](tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("link", [Path.symlink_to, Path.hardlink_to])
@pytest.mark.parametrize("name", ["backup", f".backup{PART_SUFFIX}"])
def test_a_backup_file_is_written_through_no_link_of_another_user(
    tmp_path: Path, name: str, link: Callable[[Path, Path], None]
) -> None:
    data, other = tmp_path / "data", tmp_path / "other"
    other.write_text("another file")
    data.mkdir()
    os.chown(data, USER, USER)
    link(data / name, other)
    with pytest.raises(OSError, match=r"link|run as that user") if link is Path.symlink_to else nullcontext():
        save_file(data)
    assert other.read_text() == "another file"
