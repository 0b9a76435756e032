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
from quorate.bench.load.growth.rocksfiles import Job, clip_job, find_databases, read_jobs
from quorate.bench.load.runs.loops import Operation, drive_callers
from quorate.bench.load.runs.operations import make_operation, prepare
from quorate.bench.load.runs.quorate_subject import QUORATE
from quorate.bench.load.runs.recording import tune_process
from quorate.bench.load.runs.results import Measurement, Shape
from quorate.bench.load.runs.runner import CostObserver, ServerEnded
from quorate.bench.load.runs.sampling import read_usage, resident_mb
from quorate.bench.load.runs.workloads import OPEN_LOOP_CALLERS
from quorate.bench.load.scenario.nodes import Nodes, start_nodes
from quorate.router.client.client import connect

PEAK_CALLERS: Final = 256
CALLERS: Final = 64
PROGRESS_SECONDS: Final = 10.0
SETTLE_SECONDS: Final = 10.0
"""How long to wait for a new cluster to become idle."""


# --- Below the peak -----------------------------------------------------------------------------------


def measure_rates(options: Options) -> Iterator[AtRate]:
    """Measures the peak throughput of a cluster. Then measures the same cluster at fixed rates, which are
    given as percentages of that peak. Errors of the loads propagate."""
    shape = options.write_shape(PEAK_CALLERS)
    with options.cluster() as cluster:
        say(f"load: the peak, {PEAK_CALLERS} callers for {options.seconds:g} s")
        peak = _measure(options, cluster, shape)
        yield AtRate(part=1.0, measurement=peak)
        for percent in options.percent:
            fraction = percent / 100
            rated_shape = msgspec.structs.replace(
                shape, callers=OPEN_LOOP_CALLERS, rate=round(peak.rate * fraction, 1)
            )
            say(f"load: {fraction:.0%} of the peak, {rated_shape.rate:,.0f} calls a second")
            yield AtRate(part=fraction, measurement=_measure(options, cluster, rated_shape))


def _measure(options: Options, cluster: Nodes, shape: Shape) -> Measurement:
    costs = CostObserver(cluster)
    load = cluster.load(shape, options.seconds, costs)
    if costs.cost is None:
        raise ServerEnded
    say(f"load: {load.operations / load.seconds:,.0f} a second, p99 {load.p99_ms:.2f} ms")
    return Measurement(subject=QUORATE.name, shape=shape, repeat=0, load=load, cost=costs.cost)


# --- No load ------------------------------------------------------------------------------------------


def measure_idle(options: Options) -> Iterator[Idle]:
    """For each number of groups, starts a cluster, and measures its idle nodes and the restart of one node.
    Raises RuntimeError."""
    for groups in options.idle_groups:
        say(f"idle: {options.nodes} nodes with {groups} groups for {options.idle_seconds:g} s")
        started_at = time.monotonic()
        with start_nodes(options.port, groups, options.nodes, options.data) as cluster:
            bootstrap_seconds = time.monotonic() - started_at
            time.sleep(min(SETTLE_SECONDS, options.idle_seconds))
            pids = cluster.pids
            before, began = [read_usage(pid).cpu_seconds for pid in pids], time.monotonic()
            time.sleep(options.idle_seconds)
            after, elapsed = [read_usage(pid).cpu_seconds for pid in pids], time.monotonic() - began
            resident = [resident_mb(pid) for pid in pids]
            last_node = cluster.names[-1]
            cluster.end(last_node)
            yield Idle(
                groups=groups,
                seconds=elapsed,
                resident_mb=resident,
                cpu_percent=[100 * (end - start) / elapsed for start, end in zip(before, after, strict=True)],
                founded_seconds=bootstrap_seconds,
                restart_seconds=cluster.serve(last_node),
            )


# --- Over time, while RocksDB compacts ----------------------------------------------------------------


class LatencyWindows:
    """Collects latencies in one-second windows. A call belongs to the second in which it was answered."""

    def __init__(self, seconds: int) -> None:
        self._began = 0.0
        self.latencies: Final = [array("d") for _ in range(seconds)]

    def begin(self) -> None:
        """Marks the start of the first one-second window."""
        self._began = time.perf_counter()

    def wrap_with_timer(self, call: Operation) -> Operation:
        """Wraps a call so that its latency is recorded."""

        async def call_and_record() -> None:
            began = time.perf_counter()
            await call()
            ended = time.perf_counter()
            second = int(ended - self._began)
            if second < len(self.latencies):
                self.latencies[second].append(ended - began)

        return call_and_record


def measure_compaction(options: Options) -> Iterator[Compactions]:
    """Runs a write load, and records for each second its latency and the compactions that ran. Raises
    SectionFailed."""
    seconds = max(round(options.compaction_seconds), 1)
    shape = options.write_shape(CALLERS, keys=options.compaction_keys)
    say(f"compaction: {CALLERS} callers write for {seconds} s, {shape.keys:,} keys")
    windows = LatencyWindows(seconds)
    with options.cluster() as cluster:
        began = cluster.run(_run_load, cluster.target, shape, windows)
        cluster.stop()
        jobs_by_node = [read_jobs(database, began) for database in find_databases(cluster.data)]
    compactions = [
        job
        for node_jobs in jobs_by_node
        for job in node_jobs
        if job.kind == "compaction" and clip_job(job, began, began + seconds)
    ]
    say(f"compaction: {len(compactions)} compactions on {len(jobs_by_node)} nodes")
    yield Compactions(
        callers=CALLERS,
        value_bytes=shape.value_bytes,
        keys=shape.keys,
        nodes=options.nodes,
        seconds=[
            _summarize_second(windows.latencies[second], second, began, jobs_by_node)
            for second in range(seconds)
        ],
        jobs=len(compactions),
        compacted_bytes=sum(job.written_bytes for job in compactions),
    )


def _summarize_second(
    latencies: array[float], second: int, began: float, jobs_by_node: Sequence[Sequence[Job]]
) -> Second:
    def count_nodes_running(kind: str) -> int:
        """Counts the nodes on which a job of this kind ran during this second."""
        return sum(
            any(job.kind == kind and clip_job(job, began + second, began + second + 1) for job in node_jobs)
            for node_jobs in jobs_by_node
        )

    p99 = sorted(latencies)[len(latencies) * 99 // 100] * 1e3 if latencies else 0.0
    return Second(
        operations=len(latencies),
        p99_ms=p99,
        compacting=count_nodes_running("compaction"),
        flushing=count_nodes_running("flush"),
    )


async def _run_load(url: str, shape: Shape, windows: LatencyWindows) -> float:
    """Runs the load, and returns the ``time.time`` at which its measurement began."""

    async def report() -> None:
        while True:
            await trio.sleep(PROGRESS_SECONDS)
            writes_per_second = [len(latencies) for latencies in windows.latencies if latencies]
            say(
                f"compaction: {len(writes_per_second)} of {len(windows.latencies)} s, "
                f"{sum(writes_per_second):,} writes"
            )

    tune_process()
    async with connect(url) as client:
        await prepare(client, shape)
        calls = [make_operation(client, url, shape, caller) for caller in range(shape.callers)]
        await drive_callers(calls, None, min(1.0, len(windows.latencies)))
        windows.begin()
        began = time.time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(report)
            outcome = await drive_callers(
                [windows.wrap_with_timer(call) for call in calls], None, float(len(windows.latencies))
            )
            nursery.cancel_scope.cancel()
    if outcome.errors:
        raise SectionFailed(f"{outcome.errors} writes failed, the last one with: {outcome.last_error}")
    return began
