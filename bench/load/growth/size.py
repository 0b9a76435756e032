"""Measures a data set ten times the usual size, on three nodes whose memory is smaller than their state.

One node is stopped while the others are filled, so that it receives everything by snapshots. A few callers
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
from quorate.bench.harness.launcher import a_directory
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.bench.load.growth.options import Options, SectionFailed, require_space
from quorate.bench.load.growth.results import Sized
from quorate.bench.load.growth.state import fill, peak_mb, read_samples, size_mb
from quorate.bench.load.runs.sampling import resident_mb, spent
from quorate.bench.load.scenario.nodes import AWAY, STAYED, UNDER_WAY, Nodes, catch_up, compare_hashes, nodes
from quorate.router.client.client import Client, connect

T = TypeVar("T")
ENTRIES: Final = 10_000_000
"""The number of map entries at scale 1. ``ELEMENTS`` and ``PRIMITIVES`` are also for scale 1."""
ELEMENTS: Final = 1_000_000
PRIMITIVES: Final = 10_000
VALUE_BYTES: Final = 100
MAPS: Final = ("words", "more")
"""The names of two maps, which each hold half of the entries."""
DISK_BYTES: Final = 1000
"""The disk space that one entry needs on three nodes together, before a compaction removes anything."""
CREATORS: Final = 64
EXTENDED: Final = 10_000
"""Elements that one call appends."""
QUIET_SECONDS: Final = 3.0

_Result = tuple[str, str, float]
"""One measurement: its name, unit and value."""


def measure(options: Options) -> Iterator[Sized]:
    """Measures each scale on new nodes. Yields each result at once, so that an interrupted run keeps its
    results so far. Raises SectionFailed or RuntimeError."""
    for scale in options.scales:
        for name, unit, value in _Sizing(options, scale).run():
            say(f"size: {scale:g}: {name}: {value:,.4g} {unit}")
            yield Sized(scale=scale, name=name, unit=unit, value=value)


class _Sizing:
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
        with a_directory(options.data) as directory:
            require_space(directory, DISK_BYTES * self._entries)
            with nodes(options.port, options.groups, parent=directory, memory_bytes=memory) as cluster:
                say(
                    f"size: {self._entries:,} entries, {self._elements:,} elements, {self._primitives:,} "
                    f"primitives; {options.memory_mb:g} MB for each node, by {cluster.limited_by}"
                )
                with BackgroundWriters(cluster.url()) as writers:
                    yield from self._fill(cluster, writers)
                    yield from self._rejoin(cluster, writers)
                    cluster.end(STAYED[0], signal.SIGKILL)
                    yield "ready after a kill", "s", cluster.serve(STAYED[0])
                    yield "memory when ready", "MB", resident_mb(cluster.pid(STAYED[0]))
                    yield from self._read(cluster)
                    yield "a map cleared", "s", self._timed(cluster, _clear)
                    yield from _latency("right after that", writers.measure(options.seconds))
                yield "rest of its rows removed", "s", self._timed(cluster, self._settle)
                yield "processor time of a node since its start", "s", _cpu(cluster, STAYED[0])
                yield "another map deleted", "s", self._timed(cluster, _delete)
                yield "its rows removed", "s", self._timed(cluster, self._settle)

    def _fill(self, cluster: Nodes, writers: BackgroundWriters) -> Iterator[_Result]:
        seconds = self._options.seconds
        yield from _latency("when there is nothing else", writers.measure(seconds))
        cluster.end(AWAY)
        writers.take()
        yield "all written", "s", self._timed(cluster, self._write, STAYED)
        yield "processor time of a node for it", "s", _cpu(cluster, STAYED[0])
        yield from _latency("while it is written", writers.take())
        yield "client's memory", "MB", resident_mb(os.getpid())
        yield from _memory(cluster, "loaded", STAYED)
        yield "disk of a node", "MB", size_mb(cluster.data / STAYED[0])
        yield from _latency("beside all of it", writers.measure(seconds))

    def _rejoin(self, cluster: Nodes, writers: BackgroundWriters) -> Iterator[_Result]:
        began = time.monotonic()
        yield "node that was away: ready", "s", cluster.serve(AWAY)
        installed = self._run(cluster, lambda _: catch_up(cluster, UNDER_WAY), NAMES)
        yield "node that was away: caught up", "s", time.monotonic() - began
        yield "snapshots that it installed", "", installed
        yield "processor time that it took", "s", _cpu(cluster, AWAY)
        yield from _latency("while it catches up", writers.take())
        yield from _memory(cluster, "caught up", (AWAY,))

    def _read(self, cluster: Nodes) -> Iterator[_Result]:
        for name, work in (
            ("entries read all over", lambda url: read_samples(url, self._entries // len(MAPS), MAPS[0])),
            ("middle of the list read", self._get_middle),
            ("names listed", _list_names),
            ("hashes of all replicas", _compare),
        ):
            yield name, "s", self._timed(cluster, work, STAYED[:1])

    def _timed(
        self, cluster: Nodes, work: Callable[[str], Awaitable[object]], names: tuple[str, ...] = NAMES
    ) -> float:
        """Runs ``work`` through :meth:`_run`, and returns the seconds that it took."""
        began = time.monotonic()
        self._run(cluster, work, names)
        return time.monotonic() - began

    def _run(self, cluster: Nodes, work: Callable[[str], Awaitable[T]], names: tuple[str, ...]) -> T:
        """Calls ``work`` with the URL of the named nodes. Raises SectionFailed if the deadline passes, or
        RuntimeError if a node exits unexpectedly."""

        async def limited() -> T:
            with trio.move_on_after(self._deadline - time.monotonic()):
                return await work(cluster.url(*names))
            minutes = self._options.size_minutes
            raise SectionFailed(f"not done within {minutes:g} minutes; allow more with --size-minutes")

        return cluster.run(limited)

    # --- Work -----------------------------------------------------------------------------------------

    async def _write(self, url: str) -> None:
        async with connect(url) as client, trio.open_nursery() as nursery:
            nursery.start_soon(self._fill_maps, url)
            nursery.start_soon(self._extend_list, client)
            numbers = iter(range(self._primitives))
            for _ in range(CREATORS):
                nursery.start_soon(_create, client, numbers)

    async def _fill_maps(self, url: str) -> None:
        for name in MAPS:
            await fill(url, self._entries // len(MAPS), VALUE_BYTES, name)

    async def _extend_list(self, client: Client) -> None:
        for low in range(0, self._elements, EXTENDED):
            await client.list("elements").extend(range(low, min(low + EXTENDED, self._elements)))

    async def _get_middle(self, url: str) -> None:
        async with connect(url) as client:
            middle = self._elements // 2
            if await client.list("elements").get(middle) != middle:
                raise SectionFailed("the list has a wrong element in its middle")

    async def _settle(self, url: str) -> None:
        """Waits until the groups stop applying entries. After a clear or delete call has returned, further
        log entries remove the rows."""
        before = -1
        async with connect(url) as client:
            while before != (now := sum(one["applied"] for one in (await client.status())["groups"])):
                before = now
                await trio.sleep(min(QUIET_SECONDS, self._options.seconds))


def _cpu(cluster: Nodes, name: str) -> float:
    return spent(cluster.pid(name)).cpu_seconds


def _memory(cluster: Nodes, when: str, names: tuple[str, ...]) -> Iterator[_Result]:
    pids = [cluster.pid(name) for name in names]
    yield f"memory, {when}", "MB", max(map(resident_mb, pids))
    yield f"most memory until then, {when}", "MB", max(map(peak_mb, pids))


def _latency(when: str, found: Latency) -> Iterator[_Result]:
    yield f"small map {when}: p50", "ms", found.p50_ms
    yield f"small map {when}: p99", "ms", found.p99_ms
    yield f"small map {when}: longest", "ms", found.longest_ms


async def _create(client: Client, numbers: Iterator[int]) -> None:
    """Creates primitives of all types."""
    for number in numbers:
        await _make(client, f"made-{number:08}", number)


async def _make(client: Client, name: str, number: int) -> None:
    """Creates a primitive by writing to it. ``number`` selects its type."""
    makes: tuple[Callable[[], Awaitable[object]], ...] = (
        client.counter(name).increment,
        lambda: client.map(name).put("key", number),
        lambda: client.value(name).set(number),
        lambda: client.queue(name).offer(number),
        lambda: client.set(name).add(number),
        lambda: client.list(name).append(number),
    )
    await makes[number % len(makes)]()


async def _list_names(url: str) -> None:
    async with connect(url) as client:
        async for _ in client.primitives():
            pass


async def _compare(url: str) -> None:
    if missing := await compare_hashes(url):
        say(f"size: {missing} replicas did not send their hashes in time")


async def _clear(url: str) -> None:
    async with connect(url) as client:
        await client.map(MAPS[0]).clear()


async def _delete(url: str) -> None:
    async with connect(url) as client:
        await client.map(MAPS[1]).delete()
