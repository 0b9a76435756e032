"""Root runs commands on a stopped node's directory, which belongs to the node's user."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quorate.shards.storage.store.directory import StoreDirectory
from tests.cluster.test_restored_clusters import run, serve
from tests.helpers.devprocess import free_port

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
USER = 4321


def of_others(data: Path) -> list[Path]:
    return [path for path in data.rglob("*") if (path.lstat().st_uid, path.lstat().st_gid) != (USER, USER)]


@pytest.mark.cluster
@pytest.mark.long("scenarios")
def test_offline_commands_leave_every_file_to_the_owner_of_the_directory(tmp_path: Path) -> None:
    port, data, empty = free_port(1), tmp_path / "data", tmp_path / "empty"
    node = serve(data, port, "--cluster", f"n1=127.0.0.1:{port + 100}", "--groups", "1")
    try:
        run("snapshot", "save", str(tmp_path / "backup"), url=f"quorate://127.0.0.1:{port}")
    finally:
        node.end()
    empty.mkdir()
    (data / "lock").unlink()  # Even a command that only reads creates it.
    for path in (empty, data, *data.rglob("*")):
        os.chown(path, USER, USER)
    for words in (
        ("check", "data", str(data)),
        ("recover", str(data), "--yes"),
        ("snapshot", "restore", str(tmp_path / "backup"), str(empty), "--name", "n1"),
    ):
        run(*words)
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
