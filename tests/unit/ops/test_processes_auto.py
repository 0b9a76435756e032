"""``--processes auto`` stays within a container's limits."""

import os

import pytest

from quorate.ops.nodes import fitness
from quorate.ops.nodes.host_processes import parse_process_count

V1 = "4:memory:/docker/a\n3:cpu,cpuacct:/docker/a\n0::/\n"
V2 = "0::/pod/a\n"
NO_MEMORY_LIMIT = str((1 << 63) - 4096)


@pytest.mark.parametrize(
    ("own", "files", "count"),
    [
        (V2, {"pod/a/cpu.max": "max 100000", "pod/a/memory.max": "max"}, 32),
        (V2, {"pod/a/cpu.max": "max 100000", "pod/cpu.max": "400000 100000"}, 3),
        (V2, {"pod/a/memory.max": str(1 << 30)}, 2),
        (V2, {"pod/a/memory.max": str(1 << 20)}, 1),
        (V1, {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 32),
        (V1, {"cpu/cpu.cfs_quota_us": "200000", "cpu/cpu.cfs_period_us": "100000"}, 1),
        (V1, {"cpu/docker/a/cpu.cfs_quota_us": "400000", "cpu/docker/a/cpu.cfs_period_us": "50000"}, 6),
        (V1, {"memory/memory.limit_in_bytes": NO_MEMORY_LIMIT}, 32),
        (V1, {"memory/docker/a/memory.limit_in_bytes": str(1 << 30)}, 2),
    ],
)
def test_auto_respects_the_cpu_and_memory_limits_of_both_versions_of_cgroups(
    tmp_path, monkeypatch, own, files, count
):
    for name, text in {"own": own, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(fitness, "_CGROUPS", tmp_path)
    monkeypatch.setattr(fitness, "_OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: range(64))
    assert parse_process_count("auto") == count
