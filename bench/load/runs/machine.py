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

import psutil

from quorate.bench.load.runs.results import MachineInfo
from quorate.shards.runtime.process import interpreter

SYNCS: Final = 50
"""How many syncs are timed."""
_PAGE: Final = b"x" * 4096


def describe_host(directory: Path) -> MachineInfo:
    """Describes this host, and the disk that holds ``directory``. The directory must exist, because a
    temporary file is written there to measure the sync time. Raises OSError."""
    return MachineInfo(
        cpu=_read_cpu_model(),
        cores=len(os.sched_getaffinity(0)),
        memory_gb=round(psutil.virtual_memory().total / 1e9, 1),
        system=f"{platform.system()} {platform.release()}",
        python=interpreter.describe_interpreter(),
        disk=f"{_describe_disk(directory)}, {_measure_sync_us(directory):.0f} µs a sync",
    )


def _read_cpu_model() -> str:
    match = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return match[1] if match else platform.machine()


def _describe_disk(directory: Path) -> str:
    """Type and device of a directory's file system."""
    mounts = {Path(one.mountpoint): one for one in psutil.disk_partitions(all=True)}
    for folder in (directory.resolve(), *directory.resolve().parents):
        if folder in mounts:
            return f"{mounts[folder].fstype} on {mounts[folder].device or 'none'}"
    return "unknown"


def _measure_sync_us(directory: Path) -> float:
    """Returns the median time, in microseconds, of appending a page to a file and syncing it."""
    durations = []
    with TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(SYNCS):
            began = time.perf_counter()
            file.write(_PAGE)
            os.fdatasync(file.fileno())
            durations.append(time.perf_counter() - began)
    return statistics.median(durations) * 1e6
