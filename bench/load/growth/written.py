"""Measures the bytes written to disk for each put, and the bytes that a stopped node receives to catch up."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Iterator
from typing import Final

import trio

from quorate.bench.harness.arguments import say
from quorate.bench.load.growth.options import Options, SectionFailed
from quorate.bench.load.growth.results import CaughtUp, Written
from quorate.bench.load.growth.rocksfiles import WalGrowth, databases, jobs
from quorate.bench.load.runs.runner import ServerEnded
from quorate.bench.load.runs.sampling import Meter, spent
from quorate.bench.load.scenario.nodes import AWAY, STAYED, Nodes, catch_up, nodes, put_all

CALLERS: Final = 64
CATCH_UP_SECONDS: Final = 300.0


class _Bytes:
    """Counts the bytes that a cluster writes during a load; see
    :class:`quorate.bench.load.runs.runner.Observer`."""

    def __init__(self, cluster: Nodes) -> None:
        self._cluster: Final = cluster
        self._wal: WalGrowth | None = None
        self._meter = Meter(cluster.pids)
        self.began = self.ended = time.time()
        self.wal_bytes = 0
        self.kernel_bytes: int | None = None

    def begin(self, loader: int) -> None:
        """Starts counting, and discards any earlier counts."""
        self.close()
        self._wal, self._meter = WalGrowth(databases(self._cluster.data)), Meter(self._cluster.pids)
        self.began = time.time()

    def end(self) -> None:
        """Stops counting, and stores the results. Raises ServerEnded."""
        self.close()
        cost = self._meter.read(self._cluster.pids)
        if cost is None:
            raise ServerEnded
        self.ended, self.kernel_bytes = time.time(), cost.written_bytes

    def close(self) -> None:
        """Stops the thread that tracks the write-ahead logs, and stores how much they grew."""
        if self._wal is not None:
            self.wal_bytes = self._wal.stop()
            self._wal = None


def measure(options: Options) -> Iterator[Written]:
    """Measures each value size on a new cluster. Errors of the loads propagate."""
    for value_bytes in options.values:
        say(f"bytes: {CALLERS} callers put values of {value_bytes:,} bytes for {options.seconds:g} s")
        shape = options.writes(CALLERS, value_bytes=value_bytes)
        with options.cluster() as cluster:
            observer = _Bytes(cluster)
            try:
                load = cluster.load(shape, options.seconds, observer)
            finally:
                observer.close()
            cluster.stop()
            written = [job for one in databases(cluster.data) for job in jobs(one, observer.began)]
            tables = [job for job in written if job.ended <= observer.ended]
        found = Written(
            value_bytes=value_bytes,
            puts=load.operations,
            seconds=load.seconds,
            nodes=options.nodes,
            wal_bytes=observer.wal_bytes,
            kernel_bytes=observer.kernel_bytes,
            flushed_bytes=sum(job.written_bytes for job in tables if job.kind == "flush"),
            compacted_bytes=sum(job.written_bytes for job in tables if job.kind == "compaction"),
        )
        say(f"bytes: {found.puts:,} puts, write-ahead log {found.times(found.wal_bytes):.2f} × the value")
        yield found


def measure_snapshot(options: Options) -> Iterator[CaughtUp]:
    """Stops a node, writes to the others, and starts it again. Raises SectionFailed."""
    puts, value_bytes, keys, groups = options.missed
    say(f"snapshot: {puts:,} puts of {value_bytes:,} bytes while one of three nodes is away")
    with nodes(options.port, groups, parent=options.data) as cluster:
        cluster.end(AWAY)
        cluster.run(put_all, cluster.url(*STAYED), puts, value_bytes, keys)
        began = time.monotonic()
        cluster.serve(AWAY)
        installed = cluster.run(_catch_up, cluster)
        took, pid = time.monotonic() - began, cluster.pid(AWAY)
        found = CaughtUp(
            value_bytes=value_bytes,
            puts=puts,
            keys=keys,
            groups=groups,
            snapshots=installed,
            seconds=took,
            received_bytes=received_bytes(pid),
            kernel_bytes=spent(pid).written_bytes,
        )
    say(f"snapshot: caught up after {took:.1f} s with {installed} snapshots")
    yield found


async def _catch_up(cluster: Nodes) -> int:
    with trio.move_on_after(CATCH_UP_SECONDS):
        return await catch_up(cluster)
    raise SectionFailed(f"{AWAY} has not caught up after {CATCH_UP_SECONDS:g} s")


def received_bytes(pid: int) -> int | None:
    """The bytes that the open TCP connections of a process have received. None if ``ss`` is missing."""
    if shutil.which("ss") is None:
        return None
    lines = subprocess.run(["ss", "-tinpHO"], capture_output=True, text=True, check=True).stdout.splitlines()
    words = (word for line in lines if f"pid={pid}," in line for word in line.split())
    return sum(int(word.partition(":")[2]) for word in words if word.startswith("bytes_received:"))
