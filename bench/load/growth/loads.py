"""The growth sections that measure a load over time, loads below the peak rate, and idle nodes."""

from __future__ import annotations

import time
from array import array
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
import trio

from quorate.bench.harness.arguments import say
from quorate.bench.load.growth.options import Options, SectionFailed
from quorate.bench.load.growth.results import AtRate, Compactions, Idle, Second
from quorate.bench.load.growth.rocksfiles import Job, clipped, databases, jobs
from quorate.bench.load.runs.loops import Operation, drive
from quorate.bench.load.runs.operations import operation, prepare
from quorate.bench.load.runs.quorate_subject import QUORATE
from quorate.bench.load.runs.recording import settle_process
from quorate.bench.load.runs.results import Measurement, Shape
from quorate.bench.load.runs.runner import Costs, ServerEnded
from quorate.bench.load.runs.sampling import resident_mb, spent
from quorate.bench.load.runs.workloads import OPEN_CALLERS
from quorate.bench.load.scenario.nodes import Nodes, nodes
from quorate.router.client.client import connect

PEAK_CALLERS: Final = 256
CALLERS: Final = 64
SAY_SECONDS: Final = 10.0
SETTLE_SECONDS: Final = 10.0
"""How long to wait for a new cluster to become idle."""


# --- Below the peak -----------------------------------------------------------------------------------


def measure_rates(options: Options) -> Iterator[AtRate]:
    """Measures the peak throughput, and then fixed rates at given percentages of it, on one cluster. Errors
    of the loads propagate."""
    shape = options.writes(PEAK_CALLERS)
    with options.cluster() as cluster:
        say(f"load: the peak, {PEAK_CALLERS} callers for {options.seconds:g} s")
        peak = _measure(options, cluster, shape)
        yield AtRate(part=1.0, measurement=peak)
        for percent in options.percent:
            part = percent / 100
            at = msgspec.structs.replace(shape, callers=OPEN_CALLERS, rate=round(peak.rate * part, 1))
            say(f"load: {part:.0%} of the peak, {at.rate:,.0f} calls a second")
            yield AtRate(part=part, measurement=_measure(options, cluster, at))


def _measure(options: Options, cluster: Nodes, shape: Shape) -> Measurement:
    costs = Costs(cluster)
    load = cluster.load(shape, options.seconds, costs)
    if costs.found is None:
        raise ServerEnded
    say(f"load: {load.operations / load.seconds:,.0f} a second, p99 {load.p99_ms:.2f} ms")
    return Measurement(subject=QUORATE.name, shape=shape, repeat=0, load=load, cost=costs.found)


# --- No load ------------------------------------------------------------------------------------------


def measure_idle(options: Options) -> Iterator[Idle]:
    """For each number of groups, starts a cluster, and measures its idle nodes and the restart of one node.
    Raises RuntimeError."""
    for groups in options.idle_groups:
        say(f"idle: {options.nodes} nodes with {groups} groups for {options.idle_seconds:g} s")
        starting = time.monotonic()
        with nodes(options.port, groups, options.nodes, options.data) as cluster:
            bootstrap_seconds = time.monotonic() - starting
            time.sleep(min(SETTLE_SECONDS, options.idle_seconds))
            pids = cluster.pids
            before, began = [spent(pid).cpu_seconds for pid in pids], time.monotonic()
            time.sleep(options.idle_seconds)
            after, took = [spent(pid).cpu_seconds for pid in pids], time.monotonic() - began
            resident = [resident_mb(pid) for pid in pids]
            last = cluster.names[-1]
            cluster.end(last)
            yield Idle(
                groups=groups,
                seconds=took,
                resident_mb=resident,
                cpu_percent=[100 * (end - start) / took for start, end in zip(before, after, strict=True)],
                founded_seconds=bootstrap_seconds,
                restart_seconds=cluster.serve(last),
            )


# --- Over time, while RocksDB compacts ----------------------------------------------------------------


class Windows:
    """Latencies by the second in which calls were answered."""

    def __init__(self, seconds: int) -> None:
        self._began = 0.0
        self.took: Final = [array("d") for _ in range(seconds)]

    def begin(self) -> None:
        """Marks the start of the first one-second window."""
        self._began = time.perf_counter()

    def timed(self, call: Operation) -> Operation:
        """Wraps a call so that its latency is recorded."""

        async def recorded() -> None:
            began = time.perf_counter()
            await call()
            ended = time.perf_counter()
            at = int(ended - self._began)
            if at < len(self.took):
                self.took[at].append(ended - began)

        return recorded


def measure_compaction(options: Options) -> Iterator[Compactions]:
    """Runs a write load, and records for each second its latency and the compactions that ran. Raises
    SectionFailed."""
    seconds = max(round(options.compaction_seconds), 1)
    shape = options.writes(CALLERS, keys=options.compaction_keys)
    say(f"compaction: {CALLERS} callers write for {seconds} s, {shape.keys:,} keys")
    windows = Windows(seconds)
    with options.cluster() as cluster:
        began = cluster.run(_load, cluster.target, shape, windows)
        cluster.stop()
        found = [jobs(one, began) for one in databases(cluster.data)]
    compacted = [
        job
        for one in found
        for job in one
        if job.kind == "compaction" and clipped(job, began, began + seconds)
    ]
    say(f"compaction: {len(compacted)} compactions on {len(found)} nodes")
    yield Compactions(
        callers=CALLERS,
        value_bytes=shape.value_bytes,
        keys=shape.keys,
        nodes=options.nodes,
        seconds=[_second(windows.took[at], at, began, found) for at in range(seconds)],
        jobs=len(compacted),
        compacted_bytes=sum(job.written_bytes for job in compacted),
    )


def _second(took: array[float], at: int, began: float, found: Sequence[Sequence[Job]]) -> Second:
    def running(kind: str) -> int:
        """Counts the nodes on which a job of this kind ran during this second."""
        return sum(
            any(job.kind == kind and clipped(job, began + at, began + at + 1) for job in one) for one in found
        )

    p99 = sorted(took)[len(took) * 99 // 100] * 1e3 if took else 0.0
    return Second(
        operations=len(took), p99_ms=p99, compacting=running("compaction"), flushing=running("flush")
    )


async def _load(url: str, shape: Shape, windows: Windows) -> float:
    """Runs the load, and returns the ``time.time`` at which its measurement began."""

    async def report() -> None:
        while True:
            await trio.sleep(SAY_SECONDS)
            answered = [len(took) for took in windows.took if took]
            say(f"compaction: {len(answered)} of {len(windows.took)} s, {sum(answered):,} writes")

    settle_process()
    async with connect(url) as client:
        await prepare(client, shape)
        calls = [operation(client, url, shape, caller) for caller in range(shape.callers)]
        await drive(calls, None, min(1.0, len(windows.took)))
        windows.begin()
        began = time.time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(report)
            seen = await drive([windows.timed(call) for call in calls], None, float(len(windows.took)))
            nursery.cancel_scope.cancel()
    if seen.errors:
        raise SectionFailed(f"{seen.errors} writes failed, the last one with: {seen.last_error}")
    return began
