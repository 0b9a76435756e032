"""The ``fanout`` workload: writers make changes, and many watchers each receive every event. The module works
with both trio and asyncio.

Each delivery of an event to a watcher counts as one operation. A latency is the time from a write until the
last watcher has its event. The measurement ends when every watcher has every event.

In a fixed-rate load, a write may have to wait for a free writer. Its latency then counts from when it was
due. The latency of any other write counts from when it really begins. This keeps timer delays out of the
results; they are up to a millisecond, and differ between Python, Go and Java.
"""

from __future__ import annotations

import resource
import time
from array import array
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final

import anyio

from quorate.bench.load.runs.recording import Latencies, LoaderArguments, LoadFailed, Pace, print_ended
from quorate.bench.load.runs.results import Load, Shape

SETTLE_SECONDS: Final = 60.0
"""How long to wait for the last events to reach all watchers."""
_OTHER_FILES: Final = 200
"""The number of files that the process needs besides the watchers' connections."""


class Board:
    """Tracks how many events each watcher has received, and when each event reached the last watcher. All
    watchers receive the events in the same order."""

    def __init__(self, watchers: int) -> None:
        """Raises LoadFailed if the open-file limit does not allow one connection for each watcher."""
        ensure_open_file_limit(watchers + _OTHER_FILES)
        self._received: Final = [0] * watchers
        self._watchers_by_count: Final = Counter({0: watchers})
        """Maps an event count to the number of watchers that have received exactly that many events."""
        self.arrival_times: Final = array("d")
        """For each event, the time at which it reached the last of the watchers."""
        self._awaited_count = 0
        self._count_reached = anyio.Event()

    @property
    def watchers(self) -> range:
        """The watchers' numbers."""
        return range(len(self._received))

    def receive(self, watcher: int, events: int = 1) -> None:
        """Records that a watcher has received ``events`` more events."""
        before = self._received[watcher]
        self._received[watcher] = before + events
        self._watchers_by_count[before + events] += 1
        self._watchers_by_count[before] -= 1
        if self._watchers_by_count[before]:
            return
        del self._watchers_by_count[before]
        if before > len(self.arrival_times):  # A slower watcher still lacks an earlier event.
            return
        now = time.perf_counter()
        while len(self.arrival_times) not in self._watchers_by_count:
            self.arrival_times.append(now)
        if len(self.arrival_times) >= self._awaited_count:
            self._count_reached.set()

    async def until(self, count: int) -> None:
        """Waits until all watchers have received ``count`` events. Raises LoadFailed if a watcher received
        more."""
        self._awaited_count, self._count_reached = count, anyio.Event()
        if len(self.arrival_times) < count:
            await self._count_reached.wait()
        if max(self._received) > count:
            raise LoadFailed(f"watchers received more than the {count} events that were written")


Put = Callable[[int], Awaitable[int]]
"""A function that takes a caller's number and makes one write for that caller. It returns the write's
position in the order of all writes."""


async def measure(board: Board, put: Put, arguments: LoaderArguments, begun: Callable[[], None]) -> Load:
    """Runs the warm-up, and then measures writes for the configured time. Raises LoadFailed or
    TimeoutError."""
    if arguments.warm_up:
        await _run(board, put, arguments.shape, arguments.warm_up)
    begun()
    load = await _run(board, put, arguments.shape, arguments.seconds)
    print_ended()
    return load


async def _run(board: Board, put: Put, shape: Shape, seconds: float) -> Load:
    cpu, began, first_event = time.process_time(), time.perf_counter(), len(board.arrival_times)
    pace, puts = Pace(shape.rate, began, seconds), list[tuple[int, float]]()

    async def write(caller: int) -> None:
        while (write_began := pace.next(time.perf_counter())) is not None:
            if write_began > (now := time.perf_counter()):
                await anyio.sleep(write_began - now)
                write_began = time.perf_counter()
            elif pace.give_up_if_late(now):
                continue
            puts.append((await put(caller), write_began))

    async with anyio.create_task_group() as tasks:
        for caller in range(shape.callers):
            tasks.start_soon(write, caller)
    with anyio.fail_after(SETTLE_SECONDS):
        await board.until(first_event + len(puts))
    elapsed, latencies = time.perf_counter() - began, Latencies()
    for number, (_, write_began) in enumerate(sorted(puts), start=first_event):
        latencies.record(board.arrival_times[number] - write_began)
    extra = {"writes_per_s": len(puts) / elapsed}
    if pace.given_up:
        extra["given_up_calls"] = float(pace.given_up)
    operations = len(puts) * len(board.watchers)
    return latencies.to_load(operations, elapsed, cpu_seconds=time.process_time() - cpu, extra=extra)


def ensure_open_file_limit(count: int) -> None:
    """Increases the process's open-file limit to at least ``count``. Raises LoadFailed if that is not
    permitted."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != resource.RLIM_INFINITY and soft < count:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (count, max(hard, count)))
        except ValueError, OSError:
            raise LoadFailed(f"{count} open files are needed, {hard} are allowed: raise ulimit -n") from None
