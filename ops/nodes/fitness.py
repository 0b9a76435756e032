"""Measures a host, and judges whether it is fit for a node.

Measuring takes a few seconds and writes a small file beside the data. Each limit's constant explains why a
node needs that limit.
"""

from __future__ import annotations

import errno
import math
import os
import resource
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final, Literal, NamedTuple

from quorate.ops.cli.values import show_bytes
from quorate.shards.runtime.process import interpreter

Verdict = Literal["fit", "weak", "unfit"]

SYNC_WEAK_MS: Final = 10.0
"""A disk sync that takes longer than this is rated weak. Every write waits until a majority has synced it,
and common SSDs sync in 0.1 to 5 ms."""
SYNC_UNFIT_MS: Final = 100.0
"""A disk sync that takes longer than this is rated unfit. A disk that often takes 100 ms will take 500 ms
under load, and after 500 ms of silence the followers elect another leader."""
PAUSE_WEAK_MS: Final = 50.0
"""A scheduling pause longer than this is rated weak. The limit is one tick of the Raft groups' timers."""
PAUSE_UNFIT_MS: Final = 250.0
"""A scheduling pause longer than this is rated unfit. The limit is half of the election timeout."""
CPUS_WEAK: Final = 2.0
"""A host with fewer CPUs than this is rated weak. A node needs one CPU for its engine, and another for disk
syncs and compactions."""
STEPS_WEAK: Final = 10.0
"""The minimum CPU speed, in millions of Python loop iterations per second. A slower host is rated weak,
because a node on it would serve less than half of the documented load."""
DRIFT_UNFIT: Final = 0.01
"""A relative clock drift above this is rated unfit. Leases tolerate clock rates that differ by 2 %, so each
clock may be off by 1 %."""
CLOCK_WEAK_US: Final = 1.0
"""A clock that takes longer than this many microseconds to read is rated weak, because the engine reads it
several times in each loop iteration. A hardware clock takes 0.05 µs, and an emulated clock takes longer."""
FILES_RESERVED: Final = 1024
"""The file descriptors that a node reserves for its store's table files and its peer connections."""
CLIENTS_WEAK: Final = 10_000
MEMORY_WEAK: Final = 512 << 20
"""A host with less available memory than this is rated weak. A node with millions of entries needs 300 MB,
and the operating system needs more to cache the store's table files."""
MEMORY_UNFIT: Final = 128 << 20
"""A host with less available memory than this is rated unfit. An idle node needs 80 MB."""
LOG_BYTES: Final = 256 << 20
"""A leader keeps up to this much of a group's log for a follower that lags."""
SPACE_UNFIT: Final = 1 << 30
"""A disk with less free space than this is rated unfit, because a compaction needs extra space before it
frees any."""

_SYNC_TEST_S: Final = 2.0
_SYNCS_MIN: Final = 20
_RECORD: Final = bytes(4096)
_FILE_MAX: Final = 16 << 20
"""The test file is truncated at this size, because a fast disk would write gigabytes during the
measurement."""
_SPACE_DIVISOR: Final = 8
"""The test file may use at most 1/8 of the free disk space, because a node on the same disk may need the
rest."""
_PAUSE_TEST_S: Final = 1.5
_NAP_S: Final = 0.001
_STEPS_TIMED: Final = 200_000
_VOLATILE_FILESYSTEMS: Final = {
    "tmpfs": "it is in memory, and a restart of the host empties it: use a disk",
    "overlay": "it ends with the container: mount a volume",
}
_NETWORK_FILESYSTEMS: Final = ("nfs", "nfs4", "cifs", "smb3", "fuse.sshfs", "9p")
_CGROUPS: Final = Path("/sys/fs/cgroup")
_OWN_CGROUPS: Final = Path("/proc/self/cgroup")


class Finding(NamedTuple):
    """The result of one check: its name, the measured value as text, the verdict and the reason."""

    check: str
    found: str
    verdict: Verdict
    reason: str
    """Why the check is weak or unfit, and what to do about it. Empty if the verdict is "fit"."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """The measurements of a host."""

    syncs_ms: Sequence[float]
    """Times to append 4 KiB to a file and sync it. Empty if the disk has no room for the file."""
    pause_ms: float
    """The longest scheduling pause, during which this process was ready but did not run."""
    processors: float
    steps: float
    """Millions of Python loop iterations per second."""
    drift: float
    """The relative difference in rate between the monotonic clock that nodes use and the hardware clock."""
    clock_us: float
    """Time to read the clock."""
    files: float
    """The hard limit of open files."""
    memory: float
    """Bytes that are free or can be freed."""
    space: int
    """Free bytes on the disk."""
    filesystem: str
    python_build: str
    """Whether Python was built with optimizations: a result of ``interpreter.detect_optimization``."""


def measure(folder: Path) -> Measurements:
    """Measures the host, and the disk of ``folder``. Blocks for a few seconds. Raises ``OSError``."""
    clock, hardware = _read_clocks()
    disk = os.statvfs(folder)
    syncs, pause = sync_times(folder), _longest_pause()
    steps, clock_us = _measure_speed()
    clock_now, hardware_now = _read_clocks()
    drift = (clock_now - clock) / (hardware_now - hardware) - 1
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    return Measurements(
        syncs_ms=syncs,
        pause_ms=pause,
        processors=processors(),
        steps=steps,
        clock_us=clock_us,
        drift=abs(drift),
        files=math.inf if hard == resource.RLIM_INFINITY else hard,
        memory=_available_memory(),
        space=disk.f_bavail * disk.f_frsize,
        filesystem=_filesystem(folder),
        python_build=interpreter.detect_optimization(),
    )


def rate_host(host: Measurements, groups: int) -> list[Finding]:
    """Returns findings on whether the host is fit for a node of ``groups`` groups."""
    return list(_findings(host, groups))


def _findings(host: Measurements, groups: int) -> Iterator[Finding]:
    yield _rate_disk_syncs(host.syncs_ms)
    yield _rate_filesystem(host.filesystem)
    needed_bytes = (groups + 1) * LOG_BYTES
    yield rate_value(
        "free space",
        show_bytes(host.space),
        -host.space,
        weak=-needed_bytes,
        unfit=-SPACE_UNFIT,
        reason=f"{groups} groups may need {show_bytes(needed_bytes)} for their logs alone",
    )
    yield rate_value(
        "pauses",
        f"up to {host.pause_ms:.0f} ms",
        host.pause_ms,
        weak=PAUSE_WEAK_MS,
        unfit=PAUSE_UNFIT_MS,
        reason="followers replace a leader that is silent for 500 ms: something else takes the CPUs, perhaps "
        "another virtual machine",
    )
    yield rate_value(
        "processors",
        f"{host.processors:g}",
        -host.processors,
        weak=-CPUS_WEAK,
        unfit=-0.5,
        reason="a node uses one, and a second one for syncs and compactions",
    )
    yield rate_value(
        "speed",
        f"{host.steps:.0f} million steps a second",
        -host.steps,
        weak=-STEPS_WEAK,
        unfit=-STEPS_WEAK / 10,
        reason="a node serves less than half of the documented load",
    )
    yield _rate_python_build(host.python_build)
    yield rate_value(
        "memory",
        "unknown" if host.memory == math.inf else show_bytes(host.memory),
        -host.memory,
        weak=-MEMORY_WEAK,
        unfit=-MEMORY_UNFIT,
        reason="a node with much data needs 300 MB, and the system some to cache its tables",
    )
    yield rate_value(
        "clock rate",
        f"off by {100 * host.drift:.3f} %",
        host.drift,
        weak=DRIFT_UNFIT,
        unfit=DRIFT_UNFIT,
        reason="leases need clocks that agree to 2 %: correct the time service",
    )
    yield rate_value(
        "clock",
        f"{host.clock_us:.2f} µs to read",
        host.clock_us,
        weak=CLOCK_WEAK_US,
        unfit=math.inf,
        reason="choose a faster clock source, such as tsc or kvm-clock",
    )
    clients = max(host.files - FILES_RESERVED, host.files / 4)
    yield rate_value(
        "open files",
        "no limit" if host.files == math.inf else f"{host.files:.0f}",
        -clients,
        weak=-CLIENTS_WEAK,
        unfit=0,
        reason=f"they allow {clients:.0f} clients: raise the hard limit, such as LimitNOFILE of systemd",
    )


def rate_value(
    check: str, measured_text: str, value: float, *, weak: float, unfit: float, reason: str
) -> Finding:
    """Rates ``value`` against the limits ``weak`` and ``unfit``, and returns the finding. Smaller values are
    better. If larger values are better, negate the value and both limits."""
    verdict: Verdict = "unfit" if value > unfit else "weak" if value > weak else "fit"
    return Finding(check, measured_text, verdict, "" if verdict == "fit" else reason)


def percentiles(times: Sequence[float]) -> tuple[float, float]:
    """The median and the 99th percentile."""
    ordered = sorted(times)
    return ordered[len(ordered) // 2], ordered[math.ceil(len(ordered) * 0.99) - 1]


def _rate_disk_syncs(times: Sequence[float]) -> Finding:
    if not times:
        return Finding("disk sync", "not measured", "unfit", "the disk has no space left: free some")
    median, p99 = percentiles(times)
    return rate_value(
        "disk sync",
        f"{median:.2f} ms, 99th percentile {p99:.2f} ms",
        p99,
        weak=SYNC_WEAK_MS,
        unfit=SYNC_UNFIT_MS,
        reason="every write waits for it: use a local SSD that nothing else writes to",
    )


def _rate_filesystem(filesystem: str) -> Finding:
    if filesystem in _VOLATILE_FILESYSTEMS:
        return Finding("file system", filesystem, "unfit", _VOLATILE_FILESYSTEMS[filesystem])
    if filesystem in _NETWORK_FILESYSTEMS:
        reason = "an outage of the network stops the node: use a local disk"
        return Finding("file system", filesystem, "weak", reason)
    return Finding("file system", filesystem, "fit", "")


def _rate_python_build(python_build: str) -> Finding:
    if python_build == interpreter.NOT_OPTIMIZED:
        return Finding("python build", python_build, "weak", interpreter.REMEDY)
    return Finding("python build", python_build, "fit", "")


# --- Measuring --------------------------------------------------------------------------------------------


def sync_times(folder: Path) -> list[float]:
    """Repeatedly appends to a file and syncs it, as the write-ahead log does. Returns each sync's duration in
    ms. Ends early if the disk is full."""
    durations_ms: list[float] = []
    disk = os.statvfs(folder)
    max_file_bytes = min(_FILE_MAX, disk.f_bavail * disk.f_frsize // _SPACE_DIVISOR)
    if max_file_bytes < len(_RECORD):
        return durations_ms
    sync = getattr(os, "fdatasync", os.fsync)  # noqa: TID251  # It times the sync itself.
    try:
        with TemporaryFile(dir=folder, buffering=0) as file:
            end = time.monotonic() + _SYNC_TEST_S
            while len(durations_ms) < _SYNCS_MIN or time.monotonic() < end:
                if file.tell() + len(_RECORD) > max_file_bytes:
                    file.seek(0)
                    file.truncate()
                started_at = time.monotonic()
                file.write(_RECORD)
                sync(file.fileno())
                durations_ms.append(1000 * (time.monotonic() - started_at))
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
    return durations_ms


def _read_clocks() -> tuple[float, float]:
    """Returns simultaneous readings of the monotonic clock that nodes use and of the raw hardware clock."""
    samples: list[tuple[float, float, float]] = []
    for _ in range(100):  # Keep the tightest sample: a pause between reads would look like drift.
        before = time.monotonic()
        hardware = time.clock_gettime(time.CLOCK_MONOTONIC_RAW)
        after = time.monotonic()
        samples.append((after - before, (before + after) / 2, hardware))
    _, clock, hardware = min(samples)
    return clock, hardware


def _longest_pause() -> float:
    longest, last = 0.0, time.monotonic()
    end = last + _PAUSE_TEST_S
    while last < end:
        time.sleep(_NAP_S)
        now = time.monotonic()
        longest, last = max(longest, now - last - _NAP_S), now
    return 1000 * longest


def _measure_speed() -> tuple[float, float]:
    """Returns the CPU's speed in millions of Python loop iterations per second, and the time to read the
    clock in microseconds. Each is the best result of several tries, because other processes can only slow it
    down."""
    steps = clock = math.inf
    for _ in range(5):
        started_at = time.thread_time()
        total = 0
        for number in range(_STEPS_TIMED):
            total += number & 7
        steps = min(steps, time.thread_time() - started_at)
        started_at = time.thread_time()
        for _ in range(_STEPS_TIMED // 10):
            time.monotonic()
        clock = min(clock, time.thread_time() - started_at)
    return _STEPS_TIMED / steps / 1e6, clock / (_STEPS_TIMED // 10) * 1e6


def processors() -> float:
    """Returns how many CPUs this process may use, within the quotas of its cgroups."""
    quotas = [
        *(text.split() for text in _read_cgroup_files("", "cpu.max")),
        *zip(
            _read_cgroup_files("cpu", "cpu.cfs_quota_us"),
            _read_cgroup_files("cpu", "cpu.cfs_period_us"),
            strict=False,
        ),
    ]
    limits = [int(quota) / int(period) for quota, period in quotas if quota not in ("max", "-1")]
    allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return min([float(allowed), *limits])


def memory_limit() -> float:
    """Returns the memory limit of this process's cgroups in bytes, or infinity if there is none."""
    limits = (*_read_cgroup_files("", "memory.max"), *_read_cgroup_files("memory", "memory.limit_in_bytes"))
    return min([math.inf, *(int(text) for text in limits if text != "max")])


def _available_memory() -> float:
    """Bytes that this process could still get; infinite if unknown."""
    available_bytes = math.inf
    with suppress(OSError):  # A hardened service cannot read /proc/meminfo.
        for line in Path("/proc/meminfo").read_text().splitlines():
            if line.startswith("MemAvailable:"):
                available_bytes = int(line.split()[1]) << 10
    return min(available_bytes, memory_limit())


def _read_cgroup_files(controller: str, name: str) -> Iterator[str]:
    """Yields the contents of the control file ``name`` for the process's cgroup and its ancestors.
    ``controller`` is the cgroup v1 controller, or empty for v2. The root is included because a container sees
    its own cgroup as the root, whatever path the kernel reports."""
    try:
        groups = [line.split(":", 2) for line in _OWN_CGROUPS.read_text().splitlines()]
    except OSError:
        return
    cgroup_path = next((path for _, controllers, path in groups if controller in controllers.split(",")), "/")
    root = _CGROUPS / controller
    folder = Path(f"{root}{cgroup_path}")
    for cgroup_dir in (folder, *folder.parents):
        if cgroup_dir == root.parent:
            return
        if (cgroup_dir / name).is_file():
            yield (cgroup_dir / name).read_text().strip()


def _filesystem(folder: Path) -> str:
    """Returns the type of the file system that contains ``folder``."""
    device = os.stat(folder).st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    filesystem = "unknown"
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        fields, _, kind = line.partition(" - ")
        if fields.split()[2] == number:
            filesystem = kind.split()[0]
    return filesystem
