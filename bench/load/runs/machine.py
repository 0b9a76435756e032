"""Describes the host that a benchmark runs on."""

from __future__ import annotations

import os
import platform
import re
import statistics
import time
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

from quorate.bench.load.runs.results import MachineInfo
from quorate.shards.runtime.process import interpreter

SYNCS: Final = 50
"""How many syncs are timed."""
_PAGE: Final = b"x" * 4096


def describe(directory: Path) -> MachineInfo:
    """Describes this host, and the disk that holds the existing ``directory``. Briefly writes there to time
    syncs. Raises OSError."""
    return MachineInfo(
        cpu=_cpu(),
        cores=len(os.sched_getaffinity(0)),
        memory_gb=round(_memory_gb(), 1),
        system=f"{platform.system()} {platform.release()}",
        python=interpreter.description(),
        disk=f"{_disk(directory)}, {_sync_us(directory):.0f} µs a sync",
    )


def _cpu() -> str:
    found = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return found[1] if found else platform.machine()


def _memory_gb() -> float:
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9


def _disk(directory: Path) -> str:
    """Type and device of a directory's file system."""
    best, found = "", "unknown"
    for line in Path("/proc/self/mounts").read_text().splitlines():
        device, point, kind = line.split()[:3]
        point = point.encode().decode("unicode_escape")
        if Path(point) in (directory.resolve(), *directory.resolve().parents) and len(point) >= len(best):
            best, found = point, f"{kind} on {device}"
    return found


def _sync_us(directory: Path) -> float:
    """Returns the median time, in microseconds, of appending a page to a file and syncing it."""
    taken = []
    with TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(SYNCS):
            began = time.perf_counter()
            file.write(_PAGE)
            os.fdatasync(file.fileno())
            taken.append(time.perf_counter() - began)
    return statistics.median(taken) * 1e6
