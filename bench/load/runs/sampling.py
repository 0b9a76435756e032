"""The CPU time, memory and disk writes of processes, as the Linux kernel counts them in ``/proc``."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from quorate.bench.load.runs.results import Cost

_PROC: Final = Path("/proc")
_TICKS_PER_SECOND: Final = os.sysconf("SC_CLK_TCK")
_STATE, _PARENT, _USER, _SYSTEM, _CHILDREN_USER, _CHILDREN_SYSTEM, _STARTED = 0, 1, 11, 12, 13, 14, 19
"""Indexes of fields in ``/proc/PID/stat``, counted from the field after the program name."""


@dataclass(frozen=True, slots=True)
class ProcessUsage:
    """The CPU time and disk writes of a process since it started."""

    cpu_seconds: float
    written_bytes: int | None
    """The bytes written to files; None if the kernel does not report them."""


def read_usage(pid: int) -> ProcessUsage:
    """The usage of a process so far. Raises ProcessLookupError if it has ended."""
    try:
        fields = _read_stat(_PROC / str(pid))
        written = _written_bytes(pid)
    except FileNotFoundError:
        fields, written = ["X"], None
    if fields[_STATE] in "ZX":
        raise ProcessLookupError(f"there is no process {pid}")
    return ProcessUsage((int(fields[_USER]) + int(fields[_SYSTEM])) / _TICKS_PER_SECOND, written)


def read_usage_with_children(pid: int) -> ProcessUsage:
    """The usage of a process and its children so far, including exited ones. Raises
    ProcessLookupError."""
    while True:
        children = _children(pid)
        own_usage = read_usage(pid)
        try:
            fields = _read_stat(_PROC / str(pid))
            child_usages = [
                ProcessUsage(exact_cpu_seconds(child), _written_bytes(child)) for child in children
            ]
        except OSError:
            if _children(pid) == children:
                raise
            continue
        # Retry if the children changed, because one that just exited may have been counted twice.
        if _children(pid) == children:
            break
    exited_children_s = (int(fields[_CHILDREN_USER]) + int(fields[_CHILDREN_SYSTEM])) / _TICKS_PER_SECOND
    written = [one.written_bytes for one in child_usages if one.written_bytes is not None]
    return ProcessUsage(
        own_usage.cpu_seconds + exited_children_s + sum(one.cpu_seconds for one in child_usages),
        None if own_usage.written_bytes is None else own_usage.written_bytes + sum(written),
    )


def _children(pid: int) -> set[int]:
    pids = set()
    for entry in _PROC.iterdir():
        try:
            if entry.name.isdigit() and int(_read_stat(entry)[_PARENT]) == pid:
                pids.add(int(entry.name))
        except OSError:
            continue  # The process has ended, or belongs to another user.
    return pids


def exact_cpu_seconds(pid: int) -> float:
    """Returns a process's CPU time, read from its CPU clock. The clock's id is computed as in
    ``clock_getcpuclockid``. The clock is more exact than ``/proc/PID/stat``, whose rounding errors add up
    over many processes. Raises OSError."""
    return time.clock_gettime(~pid << 3 | 2)


class ThreadTimes(NamedTuple):
    """CPU time of one thread, in seconds."""

    name: str
    user: float
    system: float


def read_thread_times(pid: int) -> dict[int, ThreadTimes]:
    """Returns the CPU time of each thread of a process, by thread id. The main thread's id equals the process
    id. Raises ProcessLookupError."""
    times = {}
    try:
        for entry in (_PROC / str(pid) / "task").iterdir():
            try:
                fields, name = _read_stat(entry), (entry / "comm").read_text().strip()
            except FileNotFoundError, ProcessLookupError:
                continue  # The thread has ended.
            user, system = int(fields[_USER]) / _TICKS_PER_SECOND, int(fields[_SYSTEM]) / _TICKS_PER_SECOND
            times[int(entry.name)] = ThreadTimes(name, user, system)
    except FileNotFoundError:
        raise ProcessLookupError(f"there is no process {pid}") from None
    return times


def resident_mb(pid: int) -> float:
    """Resident memory of a process. Raises ProcessLookupError."""
    try:
        pages = int((_PROC / str(pid) / "statm").read_text().split()[1])
    except FileNotFoundError:
        raise ProcessLookupError(f"there is no process {pid}") from None
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6


def age_s(pid: int) -> float:
    """Returns the seconds since a process started. Raises FileNotFoundError if there is no such process."""
    return (
        time.clock_gettime(time.CLOCK_BOOTTIME)
        - int(_read_stat(_PROC / str(pid))[_STARTED]) / _TICKS_PER_SECOND
    )


def command_line(pid: int) -> bytes:
    """The command line of a process. Raises OSError."""
    return (_PROC / str(pid) / "cmdline").read_bytes()


def find_processes(command: bytes) -> list[int]:
    """Returns the ids of all processes whose command line equals ``command``."""
    pids = []
    for entry in _PROC.iterdir():
        if not entry.name.isdigit():
            continue
        try:
            if command_line(int(entry.name)) == command:
                pids.append(int(entry.name))
        except OSError:
            continue  # The process has ended, or belongs to another user.
    return pids


def _read_stat(process: Path) -> list[str]:
    """Returns the fields that follow the program name in the ``stat`` file of a process or thread."""
    return (process / "stat").read_text().rpartition(")")[2].split()


def _written_bytes(pid: int) -> int | None:
    try:
        lines = (_PROC / str(pid) / "io").read_text().splitlines()
    except PermissionError:
        return None
    return next((int(line.split()[1]) for line in lines if line.startswith("write_bytes:")), None)


class Meter:
    """Measures the resources that some processes use after the meter is created."""

    def __init__(
        self, pids: Sequence[int], syncs: Callable[[], int] | None = None, parent: int | None = None
    ) -> None:
        """``syncs`` returns the servers' number of disk syncs, if they count them. ``parent`` names one of
        ``pids`` whose child processes are measured too. The memory of that process and its children is not
        reported, because most of it is shared. Raises ProcessLookupError."""
        self._parent: Final = parent
        self._count_syncs: Final = syncs
        # Read the CPU time before the sync counts. Busy servers are slow to report their syncs, and the load
        # is already running.
        self._initial_usage: Final = {pid: self._read_usage(pid) for pid in pids}
        self._initial_syncs: Final = 0 if syncs is None else syncs()

    def _read_usage(self, pid: int) -> ProcessUsage:
        return read_usage_with_children(pid) if pid == self._parent else read_usage(pid)

    def read(self, pids: Sequence[int]) -> Cost | None:
        """Returns the usage since this meter was created. Returns None if ``pids`` is empty, or if a process
        was replaced. Raises ProcessLookupError."""
        if not pids or set(pids) != self._initial_usage.keys():
            return None
        current_usage = {pid: self._read_usage(pid) for pid in pids}
        written: int | None = 0
        for pid, usage in current_usage.items():
            before = self._initial_usage[pid].written_bytes
            if written is None or usage.written_bytes is None or before is None:
                written = None
            else:
                written += usage.written_bytes - before
        return Cost(
            cpu_seconds=sum(
                usage.cpu_seconds - self._initial_usage[pid].cpu_seconds
                for pid, usage in current_usage.items()
            ),
            resident_mb=[round(resident_mb(pid), 1) for pid in pids if pid != self._parent],
            written_bytes=written,
            syncs=None if self._count_syncs is None else self._count_syncs() - self._initial_syncs,
        )
