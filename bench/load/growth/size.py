"""Measures a data set ten times the usual size, on three nodes whose memory is smaller than their state.

One node is stopped while the data is written, so it must later catch up from snapshots. A few callers
write to a small map meanwhile.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Final, TypeVar

import trio

from quorate.bench.harness.arguments import say
from quorate.bench.harness.background import BackgroundWriters, Latency
from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.bench.load.growth.options import Options, SectionFailed, require_space
from quorate.bench.load.growth.results import Sized
from quorate.bench.load.growth.state import fill, peak_mb, read_samples, size_mb
from quorate.bench.load.runs.sampling import read_usage, resident_mb
from quorate.bench.load.scenario.nodes import (
    ABSENT_NODE,
    ALLOWED_LAG,
    REMAINING_NODES,
    Nodes,
    compare_hashes,
    start_nodes,
    wait_for_catch_up,
)
from quorate.router.client.client import Client, connect

T = TypeVar("T")
ENTRIES: Final = 10_000_000
"""The number of map entries at scale 1. ``ELEMENTS`` and ``PRIMITIVES`` are also for scale 1."""
ELEMENTS: Final = 1_000_000
PRIMITIVES: Final = 10_000
VALUE_BYTES: Final = 100
MAPS: Final = ("words", "more")
"""The names of two maps, which each hold half of the entries."""
DISK_BYTES_PER_ENTRY: Final = 1000
"""The disk space that one entry takes before any compaction, summed over the three nodes."""
CREATORS: Final = 64
EXTEND_BATCH: Final = 10_000
"""The number of list elements that one call appends."""
QUIET_SECONDS: Final = 3.0

_Result = tuple[str, str, float]
"""One measurement: its name, unit and value."""


def measure(options: Options) -> Iterator[Sized]:
    """Measures each scale on new nodes. Yields each result at once, so that an interrupted run keeps its
    results so far. Raises SectionFailed or RuntimeError."""
    for scale in options.scales:
        for name, unit, value in _ScaleRun(options, scale).run():
            say(f"size: {scale:g}: {name}: {value:,.4g} {unit}")
            yield Sized(scale=scale, name=name, unit=unit, value=value)


class _ScaleRun:
    """The measurement of one scale on a new cluster."""

    def __init__(self, options: Options, scale: float) -> None:
        self._options: Final = options
        self._entries: Final = max(round(ENTRIES * scale), 1)
        self._elements: Final = max(round(ELEMENTS * scale), 1)
        self._primitives: Final = max(round(PRIMITIVES * scale), 1)
        self._deadline: Final = time.monotonic() + options.size_minutes * 60

    def run(self) -> Iterator[_Result]:
        """Runs all phases, and yields their results in order."""
        options = self._options
        memory = round(options.memory_mb * 1e6)
        with temporary_directory(options.data) as directory:
            require_space(directory, DISK_BYTES_PER_ENTRY * self._entries)
            with start_nodes(options.port, options.groups, parent=directory, memory_bytes=memory) as cluster:
                say(
                    f"size: {self._entries:,} entries, {self._elements:,} elements, {self._primitives:,} "
                    f"primitives; {options.memory_mb:g} MB for each node, by {cluster.limited_by}"
                )
                with BackgroundWriters(cluster.url()) as writers:
                    yield from self._fill(cluster, writers)
                    yield from self._rejoin(cluster, writers)
                    cluster.end(REMAINING_NODES[0], signal.SIGKILL)
                    yield "ready after a kill", "s", cluster.serve(REMAINING_NODES[0])
                    yield "memory when ready", "MB", resident_mb(cluster.pid(REMAINING_NODES[0]))
                    yield from self._read(cluster)
                    yield "a map cleared", "s", self._time_work(cluster, _clear_map)
                    yield from _latency_results("right after that", writers.measure(options.seconds))
                yield "rest of its rows removed", "s", self._time_work(cluster, self._wait_until_quiet)
                yield (
                    "processor time of a node since its start",
                    "s",
                    _cpu_seconds(cluster, REMAINING_NODES[0]),
                )
                yield "another map deleted", "s", self._time_work(cluster, _delete_map)
                yield "its rows removed", "s", self._time_work(cluster, self._wait_until_quiet)

    def _fill(self, cluster: Nodes, writers: BackgroundWriters) -> Iterator[_Result]:
        seconds = self._options.seconds
        yield from _latency_results("when there is nothing else", writers.measure(seconds))
        cluster.end(ABSENT_NODE)
        writers.take()
        yield "all written", "s", self._time_work(cluster, self._write, REMAINING_NODES)
        yield "processor time of a node for it", "s", _cpu_seconds(cluster, REMAINING_NODES[0])
        yield from _latency_results("while it is written", writers.take())
        yield "client's memory", "MB", resident_mb(os.getpid())
        yield from _memory_results(cluster, "loaded", REMAINING_NODES)
        yield "disk of a node", "MB", size_mb(cluster.data / REMAINING_NODES[0])
        yield from _latency_results("beside all of it", writers.measure(seconds))

    def _rejoin(self, cluster: Nodes, writers: BackgroundWriters) -> Iterator[_Result]:
        began = time.monotonic()
        yield "node that was away: ready", "s", cluster.serve(ABSENT_NODE)
        snapshot_count = self._run(cluster, lambda _: wait_for_catch_up(cluster, ALLOWED_LAG), NAMES)
        yield "node that was away: caught up", "s", time.monotonic() - began
        yield "snapshots that it installed", "", snapshot_count
        yield "processor time that it took", "s", _cpu_seconds(cluster, ABSENT_NODE)
        yield from _latency_results("while it catches up", writers.take())
        yield from _memory_results(cluster, "caught up", (ABSENT_NODE,))

    def _read(self, cluster: Nodes) -> Iterator[_Result]:
        for name, work in (
            ("entries read all over", lambda url: read_samples(url, self._entries // len(MAPS), MAPS[0])),
            ("middle of the list read", self._get_middle),
            ("names listed", _list_names),
            ("hashes of all replicas", _compare_replicas),
        ):
            yield name, "s", self._time_work(cluster, work, REMAINING_NODES[:1])

    def _time_work(
        self, cluster: Nodes, work: Callable[[str], Awaitable[object]], names: tuple[str, ...] = NAMES
    ) -> float:
        """Runs ``work`` through :meth:`_run`, and returns the seconds that it took."""
        began = time.monotonic()
        self._run(cluster, work, names)
        return time.monotonic() - began

    def _run(self, cluster: Nodes, work: Callable[[str], Awaitable[T]], names: tuple[str, ...]) -> T:
        """Calls ``work`` with the URL of the named nodes. Raises SectionFailed if the deadline passes, or
        RuntimeError if a node exits unexpectedly."""

        async def run_with_deadline() -> T:
            with trio.move_on_after(self._deadline - time.monotonic()):
                return await work(cluster.url(*names))
            minutes = self._options.size_minutes
            raise SectionFailed(f"not done within {minutes:g} minutes; allow more with --size-minutes")

        return cluster.run(run_with_deadline)

    # --- Work -----------------------------------------------------------------------------------------

    async def _write(self, url: str) -> None:
        async with connect(url) as client, trio.open_nursery() as nursery:
            nursery.start_soon(self._fill_maps, url)
            nursery.start_soon(self._extend_list, client)
            numbers = iter(range(self._primitives))
            for _ in range(CREATORS):
                nursery.start_soon(_create_primitives, client, numbers)

    async def _fill_maps(self, url: str) -> None:
        for name in MAPS:
            await fill(url, self._entries // len(MAPS), VALUE_BYTES, name)

    async def _extend_list(self, client: Client) -> None:
        for low in range(0, self._elements, EXTEND_BATCH):
            await client.list("elements").extend(range(low, min(low + EXTEND_BATCH, self._elements)))

    async def _get_middle(self, url: str) -> None:
        async with connect(url) as client:
            middle = self._elements // 2
            if await client.list("elements").get(middle) != middle:
                raise SectionFailed("the list has a wrong element in its middle")

    async def _wait_until_quiet(self, url: str) -> None:
        """Waits until the groups stop applying entries. A clear or delete call returns early, and later log
        entries remove the rows."""
        before = -1
        async with connect(url) as client:
            while before != (applied := sum(one["applied"] for one in (await client.status())["groups"])):
                before = applied
                await trio.sleep(min(QUIET_SECONDS, self._options.seconds))


def _cpu_seconds(cluster: Nodes, name: str) -> float:
    return read_usage(cluster.pid(name)).cpu_seconds


def _memory_results(cluster: Nodes, when: str, names: tuple[str, ...]) -> Iterator[_Result]:
    pids = [cluster.pid(name) for name in names]
    yield f"memory, {when}", "MB", max(map(resident_mb, pids))
    yield f"most memory until then, {when}", "MB", max(map(peak_mb, pids))


def _latency_results(when: str, latency: Latency) -> Iterator[_Result]:
    yield f"small map {when}: p50", "ms", latency.p50_ms
    yield f"small map {when}: p99", "ms", latency.p99_ms
    yield f"small map {when}: longest", "ms", latency.longest_ms


async def _create_primitives(client: Client, numbers: Iterator[int]) -> None:
    """Creates primitives of all types."""
    for number in numbers:
        await _create_primitive(client, f"made-{number:08}", number)


async def _create_primitive(client: Client, name: str, number: int) -> None:
    """Creates a primitive by writing to it. ``number`` selects its type."""
    first_writes: tuple[Callable[[], Awaitable[object]], ...] = (
        client.counter(name).increment,
        lambda: client.map(name).put("key", number),
        lambda: client.value(name).set(number),
        lambda: client.queue(name).offer(number),
        lambda: client.set(name).add(number),
        lambda: client.list(name).append(number),
    )
    await first_writes[number % len(first_writes)]()


async def _list_names(url: str) -> None:
    async with connect(url) as client:
        async for _ in client.primitives():
            pass


async def _compare_replicas(url: str) -> None:
    if missing := await compare_hashes(url):
        say(f"size: {missing} replicas did not send their hashes in time")


async def _clear_map(url: str) -> None:
    async with connect(url) as client:
        await client.map(MAPS[0]).clear()


async def _delete_map(url: str) -> None:
    async with connect(url) as client:
        await client.map(MAPS[1]).delete()
