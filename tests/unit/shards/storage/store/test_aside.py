"""Deleting a removed node's store leaves an operator's files."""

from __future__ import annotations

from contextlib import closing

import pytest

from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from quorate.shards.storage.store.set_aside import delete_store, list_set_aside_stores


def make_store(path, name):
    with closing(StoreDirectory.open(path, name)) as directory, closing(RocksStore.open(directory)):
        (path / "removed").touch()


@pytest.mark.parametrize("for_new_node", [False, True])
def test_only_the_files_of_stores_are_deleted(tmp_path, for_new_node):
    make_store(tmp_path, "n1")
    for number in (2, 3):
        make_store(tmp_path / f"+{number}", f"n1+{number}")
    for folder in (tmp_path, tmp_path / "+2"):
        (folder / "backups").mkdir()
        (folder / "backups" / "only").write_text("copy")
    kept = delete_store(tmp_path, for_new_node=for_new_node)
    assert (kept / "backups" / "only").read_text() == "copy"
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["only", "only"]
    assert not (tmp_path / "+3").exists()
    assert not list_set_aside_stores(tmp_path)
    if for_new_node:
        make_store(tmp_path, "n1")
        make_store(tmp_path / "+2", "n1+2")
