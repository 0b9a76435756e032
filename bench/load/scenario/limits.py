"""Limits for the memory and the CPU time of a process."""

from __future__ import annotations

import math
import os
import resource
from collections.abc import Mapping
from pathlib import Path
from typing import Final

_CGROUP_ROOT: Final = Path("/sys/fs/cgroup")
_PERIOD_US: Final = 10_000
"""The period of a CPU limit. A process that has used its share waits for the next period."""
_QUOTA_US_MIN: Final = 1000


class MemoryLimit:
    """A memory limit for a process. It uses a cgroup, which counts all memory including the page cache. If no
    cgroup can be created, for instance without root, it uses RLIMIT_DATA, which counts only what the process
    allocates."""

    def __init__(self, name: str, limit_bytes: int) -> None:
        self._bytes: Final = limit_bytes
        self._group: Final = _make_group(
            name, "memory", {"memory.limit_in_bytes": limit_bytes}, {"memory.max": limit_bytes}
        )

    @property
    def kind(self) -> str:
        """The mechanism that enforces the limit."""
        return "RLIMIT_DATA" if self._group is None else "control group"

    def add(self, pid: int) -> None:
        """Applies the limit to a process. Raises OSError."""
        if self._group is None:
            resource.prlimit(pid, resource.RLIMIT_DATA, (self._bytes, self._bytes))
        else:
            (self._group / "cgroup.procs").write_text(str(pid))

    def close(self) -> None:
        """Removes the control group. Its processes must have exited."""
        if self._group is not None:
            self._group.rmdir()


class CpuLimit:
    """Limits a process, with all its threads, to a share of one core."""

    def __init__(self, name: str, share: float) -> None:
        """Raises RuntimeError if no control group can be made."""
        period_us = max(_PERIOD_US, math.ceil(_QUOTA_US_MIN / share))
        quota_us = round(period_us * share)
        v1_files = {"cpu.cfs_period_us": period_us, "cpu.cfs_quota_us": quota_us}
        group = _make_group(name, "cpu", v1_files, {"cpu.max": f"{quota_us} {period_us}"})
        if group is None:
            raise RuntimeError("no control group for CPU time can be made here; run this as root")
        self._group: Final = group

    def add(self, pid: int) -> None:
        """Applies the limit to a process. Raises OSError."""
        (self._group / "cgroup.procs").write_text(str(pid))

    def close(self) -> None:
        """Removes the control group. Its processes must have exited."""
        self._group.rmdir()


def _make_group(
    name: str, controller: str, v1_files: Mapping[str, object], v2_files: Mapping[str, object]
) -> Path | None:
    """Creates a cgroup, and returns its path, or None if that fails. ``v1_files`` and ``v2_files`` map
    control files to their values, for cgroup v1 and v2 respectively."""
    is_v2 = (_CGROUP_ROOT / "cgroup.controllers").exists()
    group = (
        _CGROUP_ROOT if is_v2 else _CGROUP_ROOT / controller / _own_group(controller)
    ) / f"{name}-{os.getpid()}"
    try:
        group.mkdir()
    except OSError:
        return None
    try:
        for file, value in (v2_files if is_v2 else v1_files).items():
            (group / file).write_text(str(value))
    except OSError:
        group.rmdir()
        return None
    return group


def _own_group(controller: str) -> str:
    """This process's control group, relative to the root of the hierarchy."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controller in controllers.split(","):
            return path.lstrip("/")
    return ""
