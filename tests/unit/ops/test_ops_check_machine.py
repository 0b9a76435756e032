"""``quorate check perf`` and ``data``: what they say of a computer, and their exit codes."""

from __future__ import annotations

import errno
import json
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.ops.cli.app import run
from quorate.ops.nodes import fitness
from quorate.ops.nodes.fitness import Measurements, rate_host
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore

GOOD = Measurements(
    syncs_ms=[0.5] * 99 + [3.0],
    pause_ms=2,
    processors=4,
    steps=30,
    drift=1e-5,
    clock_us=0.05,
    files=1 << 20,
    memory=4 << 30,
    space=100 << 30,
    filesystem="ext4",
    python_build="optimized",
)


def test_a_good_machine_is_fit_without_remarks() -> None:
    assert {(one.verdict, one.reason) for one in rate_host(GOOD, 16)} == {("fit", "")}


@pytest.mark.parametrize(
    ("measured", "check", "verdict"),
    [
        ({"syncs_ms": [0.5] * 90 + [30.0] * 10}, "disk sync", "weak"),
        ({"syncs_ms": [150.0] * 20}, "disk sync", "unfit"),
        ({"pause_ms": 100}, "pauses", "weak"),
        ({"pause_ms": 900}, "pauses", "unfit"),
        ({"processors": 1}, "processors", "weak"),
        ({"steps": 5}, "speed", "weak"),
        ({"python_build": "not optimized"}, "python build", "weak"),
        ({"drift": 0.02}, "clock rate", "unfit"),
        ({"clock_us": 3}, "clock", "weak"),
        ({"files": 1024}, "open files", "weak"),
        ({"memory": 200 << 20}, "memory", "weak"),
        ({"memory": 50 << 20}, "memory", "unfit"),
        ({"space": 2 << 30}, "free space", "weak"),
        ({"space": 1 << 20}, "free space", "unfit"),
        ({"filesystem": "nfs4"}, "file system", "weak"),
        ({"filesystem": "tmpfs"}, "file system", "unfit"),
    ],
)
def test_each_weakness_is_named_with_its_reason(measured: dict[str, Any], check: str, verdict: str) -> None:
    found = [one for one in rate_host(replace(GOOD, **measured), 16) if one.verdict != "fit"]
    assert [(one.check, one.verdict) for one in found] == [(check, verdict)]
    assert found[0].reason


def test_this_machine_is_measured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(fitness, "_SYNC_TEST_S", 0.0)
    monkeypatch.setattr(fitness, "_PAUSE_TEST_S", 0.01)
    code = run(["check", "perf", str(tmp_path), "-w", "json"])
    result = json.loads(capsys.readouterr().out)
    assert code == (0 if result["fit"] else 1)
    assert len(result["findings"]) == len(rate_host(GOOD, 16))
    assert list(tmp_path.iterdir()) == []


def test_measuring_a_disk_leaves_room_for_the_node_on_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fitness, "_SYNC_TEST_S", 0.1)
    monkeypatch.setattr(fitness, "_FILE_MAX", 3 * 4096)
    sizes = []
    sync = os.fdatasync

    def watched(file: int) -> None:
        sizes.append(os.fstat(file).st_size)
        sync(file)

    monkeypatch.setattr(os, "fdatasync", watched)
    assert len(fitness.sync_times(tmp_path)) == len(sizes) >= 20
    assert max(sizes) == 3 * 4096


def test_a_full_disk_is_judged_like_any_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(file: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fdatasync", refuse)
    syncs = fitness.sync_times(tmp_path)
    found = rate_host(replace(GOOD, syncs_ms=syncs, space=0), 16)
    assert [one.check for one in found if one.verdict == "unfit"] == ["disk sync", "free space"]


def test_data_is_sound_damaged_or_in_use(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    data = tmp_path / "n1"
    directory = StoreDirectory.open(data, "n1")
    RocksStore.open(directory).close()
    assert run(["check", "data", str(data)]) == 1
    assert "is already open" in capsys.readouterr().err
    directory.close()
    assert run(["check", "data", str(data)]) == 0
    assert capsys.readouterr().out.endswith("sound: 2 rows\n")
    (data / "rocks" / "CURRENT").unlink()
    assert run(["check", "data", str(data)]) == 1
    assert run(["check", "data", str(tmp_path)]) == 1
    assert "is not the directory of a node" in capsys.readouterr().err
