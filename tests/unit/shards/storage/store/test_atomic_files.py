"""A file has its old content or all of the new, even with concurrent writers."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from quorate.shards.storage.store.atomic_files import part_of, replacing, write_atomically
from quorate.shards.storage.store.own_files import is_own_file


def test_a_failed_write_leaves_only_the_old_file(tmp_path):
    path = tmp_path / "file"
    write_atomically(path, b"old")
    with pytest.raises(KeyboardInterrupt), replacing(path) as file:
        file.write(b"new")
        raise KeyboardInterrupt
    assert list(tmp_path.iterdir()) == [path] and path.read_bytes() == b"old"


def test_the_content_is_synced_before_its_name_and_the_name_before_the_return(tmp_path, monkeypatch):
    path, synced = tmp_path / "file", []
    monkeypatch.setattr(os, "fsync", lambda file: synced.append((os.fstat(file).st_ino, path.exists())))
    write_atomically(path, b"new")
    assert synced == [(path.stat().st_ino, False), (tmp_path.stat().st_ino, True)]


def test_a_leftover_gets_no_content_and_passes_on_no_permissions(tmp_path):
    path = tmp_path / "store"
    part_of(path).touch(0o644)
    assert is_own_file(part_of(path))
    with part_of(path).open("rb") as leftover:
        write_atomically(path, b"secret")
        assert leftover.read() == b""
    assert list(tmp_path.iterdir()) == [path] and path.stat().st_mode & 0o777 == 0o600


def test_a_writer_that_may_not_wait_does_not_disturb_the_first(tmp_path):
    path = tmp_path / "file"
    with replacing(path) as file:
        file.write(b"first")
        with pytest.raises(LookupError), replacing(path, if_busy=LookupError()):
            pytest.fail("two writers")
    assert path.read_bytes() == b"first"


def test_writers_take_turns(tmp_path):
    path, contents = tmp_path / "file", [bytes([number]) * 50_000 for number in range(40)]

    def write_and_read(content):
        write_atomically(path, content)
        return path.read_bytes()

    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(write_and_read, contents)) <= set(contents)
    assert list(tmp_path.iterdir()) == [path]


def test_only_one_writer_creates_a_file(tmp_path):
    path = tmp_path / "file"

    def create(content):
        with suppress(FileExistsError):
            write_atomically(path, content, overwrites=False)
            return content

    with ThreadPoolExecutor(8) as pool:
        created = list(filter(None, pool.map(create, [b"%d" % number for number in range(40)])))
    assert created == [path.read_bytes()]
