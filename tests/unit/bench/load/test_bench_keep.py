"""How results are kept: whole or not at all, and in place of nothing but a file."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from quorate.bench.load.runs.results import save_atomically

pytestmark = pytest.mark.long("laboratory")


def test_a_file_behind_a_link_is_created_and_replaced(tmp_path: Path) -> None:
    save_atomically(tmp_path / "kept", b"one")
    (tmp_path / "link").symlink_to("kept")
    save_atomically(tmp_path / "link", b"two")
    assert (tmp_path / "kept").read_bytes() == b"two"
    assert (tmp_path / "link").is_symlink()
    assert sorted(file.name for file in tmp_path.iterdir()) == ["kept", "link"]


def test_a_device_is_written_to_and_not_replaced() -> None:
    save_atomically(Path("/dev/null"), b"gone")
    assert stat.S_ISCHR(os.stat("/dev/null").st_mode)


def test_a_pipe_is_written_to(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    try:
        save_atomically(tmp_path / "pipe", b"through")
        assert os.read(reader, 100) == b"through"
    finally:
        os.close(reader)


def test_a_directory_is_refused_and_nothing_is_left(tmp_path: Path) -> None:
    (tmp_path / "directory").mkdir()
    with pytest.raises(IsADirectoryError):
        save_atomically(tmp_path / "directory", b"data")
    assert [file.name for file in tmp_path.iterdir()] == ["directory"]
