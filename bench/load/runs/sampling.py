"""The CPU time, memory and disk writes of processes."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

import psutil

from quorate.bench.load.runs.results import Cost


@dataclass(frozen=True, slots=True)
class ProcessUsage:
    """The CPU time and disk writes of a process since it started."""

    cpu_seconds: float
    written_bytes: int | None
    """The bytes written to files; None if the kernel does not report them."""


@contextmanager
def _process(pid: int) -> Iterator[psutil.Process]:
    """Yields a process. Raises ProcessLookupError if it has ended, or ends in the block."""
    try:
        yield psutil.Process(pid)
    except psutil.NoSuchProcess:
        raise ProcessLookupError(f"there is no process {pid}") from None


def read_usage(pid: int) -> ProcessUsage:
    """The usage of a process so far. Raises ProcessLookupError if it has ended."""
    with _process(pid) as process:
        if process.status() in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD):
            raise psutil.NoSuchProcess(pid)
        times = process.cpu_times()
        return ProcessUsage(times.user + times.system, _written_bytes(process))


def read_usage_with_children(pid: int) -> ProcessUsage:
    """The usage of a process and its children so far, including exited ones. Raises
    ProcessLookupError."""
    with _process(pid) as parent:
        while True:
            children = parent.children()
            own_usage, times = read_usage(pid), parent.cpu_times()
            try:
                child_usages = [
                    ProcessUsage(exact_cpu_seconds(child.pid), _written_bytes(child)) for child in children
                ]
            except OSError, psutil.NoSuchProcess:
                if parent.children() == children:
                    raise
                continue
            # Retry if the children changed, because one that just exited may have been counted twice.
            if parent.children() == children:
                break
    exited_children_s = times.children_user + times.children_system
    written = [one.written_bytes for one in child_usages if one.written_bytes is not None]
    return ProcessUsage(
        own_usage.cpu_seconds + exited_children_s + sum(one.cpu_seconds for one in child_usages),
        None if own_usage.written_bytes is None else own_usage.written_bytes + sum(written),
    )


def exact_cpu_seconds(pid: int) -> float:
    """Returns a process's CPU time, read from its CPU clock. The clock's id is computed as in
    ``clock_getcpuclockid``. psutil's times are rounded to ticks, and the errors add up over many processes.
    Raises OSError."""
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
    with _process(pid) as process:
        for thread in process.threads():
            with suppress(psutil.NoSuchProcess):  # The thread has ended.
                name = psutil.Process(thread.id).name()
                times[thread.id] = ThreadTimes(name, thread.user_time, thread.system_time)
    return times


def resident_mb(pid: int) -> float:
    """Resident memory of a process. Raises ProcessLookupError."""
    with _process(pid) as process:
        return process.memory_info().rss / 1e6


def age_s(pid: int) -> float:
    """Returns the seconds since a process started. Raises ProcessLookupError."""
    with _process(pid) as process:
        # psutil adds the time of the boot, which is rounded to seconds.
        return time.clock_gettime(time.CLOCK_BOOTTIME) - (process.create_time() - psutil.boot_time())


def command_line(pid: int) -> list[str]:
    """The command line of a process. Raises ProcessLookupError."""
    with _process(pid) as process:
        return process.cmdline()


def find_processes(command: list[str]) -> list[int]:
    """Returns the ids of all processes whose command line equals ``command``."""
    return [process.pid for process in psutil.process_iter(["cmdline"]) if process.info["cmdline"] == command]


def _written_bytes(process: psutil.Process) -> int | None:
    try:
        return process.io_counters().write_bytes
    except psutil.AccessDenied:
        return None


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
