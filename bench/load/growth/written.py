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
from quorate.bench.load.growth.rocksfiles import WalGrowth, find_databases, read_jobs
from quorate.bench.load.runs.runner import ServerEnded
from quorate.bench.load.runs.sampling import Meter, read_usage
from quorate.bench.load.scenario.nodes import (
    ABSENT_NODE,
    REMAINING_NODES,
    Nodes,
    put_all,
    start_nodes,
    wait_for_catch_up,
)

CALLERS: Final = 64
CATCH_UP_SECONDS: Final = 300.0


class _WriteObserver:
    """Counts the bytes that a cluster writes during a load; see
    :class:`quorate.bench.load.runs.runner.Observer`."""

    def __init__(self, cluster: Nodes) -> None:
        self._cluster: Final = cluster
        self._wal: WalGrowth | None = None
        self._meter = Meter(cluster.pids)
        self.began = self.ended = time.time()
        self.wal_bytes = 0
        self.kernel_bytes: int | None = None

    def begin(self, loader_pid: int) -> None:
        """Starts counting, and discards any earlier counts."""
        self.close()
        self._wal, self._meter = WalGrowth(find_databases(self._cluster.data)), Meter(self._cluster.pids)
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
        shape = options.write_shape(CALLERS, value_bytes=value_bytes)
        with options.cluster() as cluster:
            observer = _WriteObserver(cluster)
            try:
                load = cluster.load(shape, options.seconds, observer)
            finally:
                observer.close()
            cluster.stop()
            all_jobs = [job for one in find_databases(cluster.data) for job in read_jobs(one, observer.began)]
            jobs_during_load = [job for job in all_jobs if job.ended <= observer.ended]
        result = Written(
            value_bytes=value_bytes,
            puts=load.operations,
            seconds=load.seconds,
            nodes=options.nodes,
            wal_bytes=observer.wal_bytes,
            kernel_bytes=observer.kernel_bytes,
            flushed_bytes=sum(job.written_bytes for job in jobs_during_load if job.kind == "flush"),
            compacted_bytes=sum(job.written_bytes for job in jobs_during_load if job.kind == "compaction"),
        )
        say(
            f"bytes: {result.puts:,} puts, "
            f"write-ahead log {result.amplification(result.wal_bytes):.2f} × the value"
        )
        yield result


def measure_snapshot(options: Options) -> Iterator[CaughtUp]:
    """Stops one node, writes to the other nodes, and measures how the stopped node catches up after a
    restart. Raises SectionFailed."""
    puts, value_bytes, keys, groups = options.missed
    say(f"snapshot: {puts:,} puts of {value_bytes:,} bytes while one of three nodes is away")
    with start_nodes(options.port, groups, parent=options.data) as cluster:
        cluster.end(ABSENT_NODE)
        cluster.run(put_all, cluster.url(*REMAINING_NODES), puts, value_bytes, keys)
        began = time.monotonic()
        cluster.serve(ABSENT_NODE)
        snapshot_count = cluster.run(_catch_up, cluster)
        elapsed, pid = time.monotonic() - began, cluster.pid(ABSENT_NODE)
        result = CaughtUp(
            value_bytes=value_bytes,
            puts=puts,
            keys=keys,
            groups=groups,
            snapshots=snapshot_count,
            seconds=elapsed,
            received_bytes=received_bytes(pid),
            kernel_bytes=read_usage(pid).written_bytes,
        )
    say(f"snapshot: caught up after {elapsed:.1f} s with {snapshot_count} snapshots")
    yield result


async def _catch_up(cluster: Nodes) -> int:
    with trio.move_on_after(CATCH_UP_SECONDS):
        return await wait_for_catch_up(cluster)
    raise SectionFailed(f"{ABSENT_NODE} has not caught up after {CATCH_UP_SECONDS:g} s")


def received_bytes(pid: int) -> int | None:
    """The bytes that the open TCP connections of a process have received. None if ``ss`` is missing."""
    if shutil.which("ss") is None:
        return None
    lines = subprocess.run(["ss", "-tinpHO"], capture_output=True, text=True, check=True).stdout.splitlines()
    words = (word for line in lines if f"pid={pid}," in line for word in line.split())
    return sum(int(word.partition(":")[2]) for word in words if word.startswith("bytes_received:"))
