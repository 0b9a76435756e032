"""One number is the version everywhere. ``tests/docs/test_generated_files.py`` finds a stale copy."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.ops.generators import version
from quorate.ops.generators.model import Unsupported
from quorate.primitives.version import VERSION


@pytest.mark.interpreted
def test_a_new_version_replaces_each_copy_and_nothing_else(monkeypatch: pytest.MonkeyPatch) -> None:
    before = version.files()
    monkeypatch.setattr(version, "VERSION", "77.88.99")
    for path, text in version.files().items():
        assert text.count("77.88.99") == (2 if path.name == "Chart.yaml" else 1), path
        assert text.replace("77.88.99", VERSION) == before[path]


@pytest.mark.interpreted
def test_a_version_that_not_all_tools_accept_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(version, "VERSION", "1.0rc1")
    with pytest.raises(Unsupported, match=r"1\.0rc1"):
        version.files()


@pytest.mark.interpreted
def test_a_file_that_lost_its_version_is_named(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "CHANGELOG.md").write_text("# News\n")
    monkeypatch.setattr(version, "ROOT", tmp_path)
    with pytest.raises(Unsupported, match=r"CHANGELOG\.md names no version"):
        version.files()
