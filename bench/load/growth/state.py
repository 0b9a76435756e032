"""Measures one node with a large state: the time to write the state, the disk and memory use, and the restart
time."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Final

import trio

from quorate.bench.harness.arguments import say
from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.load.growth.options import Options, SectionFailed, require_space
from quorate.bench.load.growth.results import Restart, State
from quorate.bench.load.runs.sampling import resident_mb
from quorate.bench.load.scenario.nodes import Nodes, start_nodes
from quorate.primitives.types.map.handle import Map
from quorate.router.client.client import connect

NODE: Final = "n1"
WRITERS: Final = 8
"""The number of concurrent ``put_many`` calls."""
BATCH_BYTES: Final = 2 << 20
BATCH_ENTRIES: Final = 2000
READS: Final = 2000
READERS: Final = 16
DISK_FACTOR: Final = 3.0
"""The peak disk space that may be needed, as a multiple of the total size of the values."""
PROGRESS_SECONDS: Final = 5.0


def measure(options: Options) -> Iterator[State]:
    """Measures each size on a new node. Raises SectionFailed or RuntimeError."""
    for entries, value_bytes in options.states:
        with temporary_directory(options.data) as directory:
            require_space(directory, DISK_FACTOR * entries * value_bytes)
            with start_nodes(options.port, options.groups, 1, directory) as cluster:
                yield _measure(cluster, entries, value_bytes)


def _measure(cluster: Nodes, entries: int, value_bytes: int) -> State:
    say(f"state: writing {entries:,} entries of {value_bytes:,} bytes to one node")
    write_seconds = cluster.run(fill, cluster.url(NODE), entries, value_bytes)
    pid = cluster.pid(NODE)
    state = State(
        entries=entries,
        value_bytes=value_bytes,
        written_s=write_seconds,
        disk_mb=size_mb(cluster.data),
        resident_mb=resident_mb(pid),
        peak_mb=peak_mb(pid),
        restarts=[],
    )
    say(
        f"state: {write_seconds:.1f} s, {state.disk_mb:,.0f} MB on disk, {state.resident_mb:.0f} MB of memory"
    )
    for stop_signal in (signal.SIGKILL, signal.SIGTERM):
        cluster.end(NODE, stop_signal)
        ready_s = cluster.serve(NODE)
        pid, name = cluster.pid(NODE), stop_signal.name.removeprefix("SIG")
        before_mb = resident_mb(pid)
        cluster.run(read_samples, cluster.url(NODE), entries)
        say(f"state: ready {ready_s:.2f} s after a restart ({name}), with {before_mb:.0f} MB of memory")
        state.restarts.append(
            Restart(signal=name, ready_s=ready_s, resident_mb=before_mb, read_mb=resident_mb(pid))
        )
    return state


def _key(number: int) -> str:
    return f"key-{number:08}"


async def fill(url: str, entries: int, value_bytes: int, name: str = "words") -> float:
    """Writes random values to a map, many in each call. Returns the seconds that it took."""
    batch_size = max(1, min(BATCH_ENTRIES, BATCH_BYTES // value_bytes))
    batch_starts, random = iter(range(0, entries, batch_size)), Random(1)
    began = reported_at = time.monotonic()

    async def write(entry_map: Map) -> None:
        nonlocal reported_at
        for start in batch_starts:
            numbers = range(start, min(start + batch_size, entries))
            await entry_map.put_many({_key(number): random.randbytes(value_bytes) for number in numbers})
            if time.monotonic() - reported_at > PROGRESS_SECONDS:
                reported_at = time.monotonic()
                say(f"{name}: {start / entries:.0%} written after {reported_at - began:.0f} s")

    async with connect(url) as client, trio.open_nursery() as nursery:
        for _ in range(WRITERS):
            nursery.start_soon(write, client.map(name))
    return time.monotonic() - began


async def read_samples(url: str, entries: int, name: str = "words") -> None:
    """Reads entries from all over a map. Raises SectionFailed if one is missing."""
    numbers = iter(range(0, entries, max(entries // READS, 1)))
    missing = []

    async def get(entry_map: Map) -> None:
        for number in numbers:
            if await entry_map.get(_key(number)) is None:
                missing.append(number)

    async with connect(url) as client, trio.open_nursery() as nursery:
        for _ in range(READERS):
            nursery.start_soon(get, client.map(name))
    if missing:
        raise SectionFailed(f"{len(missing)} entries were lost by a restart, the first is {missing[0]}")


def size_mb(path: Path) -> float:
    """Returns the total size of the files in a directory, in MB. Tolerates files that a running database
    deletes meanwhile."""
    total = 0
    for file in path.rglob("*"):
        try:
            total += file.stat().st_size if file.is_file() else 0
        except FileNotFoundError:
            continue
    return total / 1e6


def peak_mb(pid: int) -> float:
    """The largest resident memory that a process has had. psutil lacks it on Linux."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) * 1024 / 1e6
