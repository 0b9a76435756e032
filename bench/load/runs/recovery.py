"""The ``recovery`` workload: one caller writes while the leader is killed and restarted. The module works
with both trio and asyncio."""

from __future__ import annotations

import os
import signal
import time
from array import array
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from itertools import count, pairwise
from typing import Final

import anyio

from quorate.bench.load.runs.loops import Failures
from quorate.bench.load.runs.recording import CallTally, LoaderArguments, LoadFailed
from quorate.bench.load.runs.results import Load
from quorate.bench.load.runs.sampling import age_s, command_line, find_processes

RESTART_SECONDS: Final = 60.0
"""How long to wait for the harness to restart the killed server."""
SERVE_SECONDS: Final = 120.0
"""How long to wait for the restarted server to start serving."""
CALM_SECONDS: Final = 1.0
"""How long the writer runs before the kill. It also runs for at least this long after the server is back."""
_POLL_SECONDS: Final = 0.01


@dataclass(frozen=True, slots=True)
class System:
    """The system-specific functions of the recovery measurement. Servers are numbered in the order of their
    process ids."""

    put: Callable[[int], Awaitable[object]]
    """Writes the key that has the given number."""
    leader: Callable[[], Awaitable[int]]
    """Returns the index of the server that leads the keys being written. Raises LoadFailed."""
    serves: Callable[[int], Awaitable[bool]]
    """Returns whether the server with this index is serving."""
    failures: Failures


class Writer:
    """Puts one key after another."""

    def __init__(self, system: System, keys: int) -> None:
        self._system: Final = system
        self._keys: Final = keys
        self._ack_times: Final = array("d")
        self._is_stopping = False
        self.seen: Final = CallTally()

    async def run_during(self, other: Callable[[], Awaitable[None]]) -> None:
        """Writes while ``other`` runs. Then waits for one more write to be acknowledged, for at most
        ``SERVE_SECONDS``."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._run)
            await other()
            self._is_stopping = True
            tasks.cancel_scope.deadline = anyio.current_time() + SERVE_SECONDS

    async def _run(self) -> None:
        for number in count():
            began = time.perf_counter()
            try:
                await self._system.put(number % self._keys)
            except self._system.failures as error:
                self.seen.record_failure(error)
                await anyio.sleep(_POLL_SECONDS)
                continue
            self._ack_times.append(time.perf_counter())
            self.seen.latencies.record(self._ack_times[-1] - began)
            if self._is_stopping:
                return

    def longest_gap(self, since: float) -> float:
        """Returns the longest gap between two acknowledged writes, among the gaps that ended after ``since``.
        Raises LoadFailed if no write was acknowledged since then."""
        gaps = [after - before for before, after in pairwise(self._ack_times) if after > since]
        if not gaps:
            raise LoadFailed(f"writes are no longer acknowledged; the last error: {self.seen.last_error!r}")
        return max(gaps)


async def measure(system: System, arguments: LoaderArguments, begun: Callable[[], None]) -> Load:
    """Kills the leader while one caller writes. Returns the measurements of the writes, plus ``gap_s`` (the
    longest pause in writes) and ``serving_s`` (the time to restart). Raises LoadFailed if the server does not
    come back."""
    pids, keys, seconds = arguments.pids, arguments.shape.keys, arguments.seconds
    await Writer(system, keys).run_during(partial(anyio.sleep, arguments.warm_up))
    begun()
    cpu, began = time.process_time(), time.perf_counter()
    killed_at = serving_s = 0.0

    async def kill() -> None:
        nonlocal killed_at, serving_s
        await anyio.sleep(CALM_SECONDS)
        leader = await system.leader()
        killed_at = time.perf_counter()
        serving_s = await kill_and_wait(pids[leader], lambda: system.serves(leader))
        await anyio.sleep(max(began + seconds - time.perf_counter(), CALM_SECONDS))

    writer = Writer(system, keys)
    await writer.run_during(kill)
    writer.seen.seconds, writer.seen.cpu_seconds = time.perf_counter() - began, time.process_time() - cpu
    load = writer.seen.to_load()
    load.extra.update(gap_s=writer.longest_gap(killed_at), serving_s=serving_s)
    return load


async def kill_and_wait(pid: int, serves: Callable[[], Awaitable[bool]]) -> float:
    """Kills a server, and waits for its replacement. Returns the seconds from the start of the new process
    until it is serving. Raises LoadFailed if the new process does not start in time, or does not serve in
    time."""
    command = command_line(pid)
    os.kill(pid, signal.SIGKILL)
    return await wait_for_successor(command, pid, serves)


async def wait_for_successor(
    command: list[str], pid: int, serves: Callable[[], Awaitable[bool]], poll_seconds: float = _POLL_SECONDS
) -> float:
    """Waits for a new process that replaces ``pid`` and has the command line ``command``. Returns the seconds
    from the start of the new process until it is serving. Raises LoadFailed if it does not start in time, or
    does not serve in time."""
    restarted_at = await _wait_for_restart(command, pid, poll_seconds)
    with anyio.move_on_after(SERVE_SECONDS):
        while True:
            if await serves():
                return time.perf_counter() - restarted_at
            await anyio.sleep(poll_seconds)
    raise LoadFailed(f"the server does not serve {SERVE_SECONDS:g} s after its start")


async def _wait_for_restart(command: list[str], pid: int, poll_seconds: float) -> float:
    """Waits for the process that replaces a killed server, and returns its start time as a
    ``time.perf_counter`` value."""
    with anyio.move_on_after(RESTART_SECONDS):
        while True:
            for candidate_pid in find_processes(command):
                try:
                    if candidate_pid != pid:
                        return time.perf_counter() - age_s(candidate_pid)
                except ProcessLookupError:
                    continue  # The process has exited since it was listed.
            await anyio.sleep(poll_seconds)
    raise LoadFailed(f"the server was not started again within {RESTART_SECONDS:g} s")
