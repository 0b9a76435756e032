"""Measures this process's memory and CPU time, for the node's status report."""

from __future__ import annotations

import resource
import sys
import time
from pathlib import Path
from typing import Final

from quorate.router.wire.status import ResourceUse
from quorate.shards.runtime.process.round_pacing import read_cpu_wait_s

WINDOW_S: Final = 1.0
"""The shortest time over which CPU usage is averaged."""
_STATM: Final = Path("/proc/self/statm")
_PAGE_BYTES: Final = resource.getpagesize()


class ProcessUsage:
    """Measures the memory and CPU use of this process. Create this object before the Raft groups are loaded.
    Only memory that is allocated after its creation is attributed to the groups."""

    __slots__ = ("_baseline_bytes", "_cpu_s", "_percent", "_since_s")

    def __init__(self) -> None:
        self._baseline_bytes: Final = resident_bytes()
        self._since_s = time.monotonic()
        self._cpu_s = time.process_time()
        self._percent: float | None = None

    def cpu_ms(self) -> int:
        """The CPU time that the process has used."""
        return time.process_time_ns() // 1_000_000

    def queued_ms(self) -> int:
        """The total time that the calling thread has waited for a CPU; 0 if the system does not report it."""
        return int(read_cpu_wait_s() * 1000)

    def describe(self, groups: int) -> ResourceUse:
        """Returns the memory and CPU time of a node with ``groups`` replicas."""
        now_s, cpu_s = time.monotonic(), time.process_time()
        if now_s - self._since_s >= WINDOW_S:
            self._percent = round(100 * (cpu_s - self._cpu_s) / (now_s - self._since_s), 2)
            self._since_s, self._cpu_s = now_s, cpu_s
        bytes_now = resident_bytes()
        return {
            "resident_bytes": bytes_now,
            "group_bytes": max(0, bytes_now - self._baseline_bytes) // max(1, groups),
            "cpu_percent": self._percent,
            "cpu_s": round(cpu_s, 3),
        }


def resident_bytes() -> int:
    """Resident memory of the process, or its peak where the system does not report the current value."""
    try:
        return int(_STATM.read_text().split()[1]) * _PAGE_BYTES
    except OSError:
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024
