"""Measures servers while many clients each hold a lock. It covers both an idle cluster and server restarts.

Besides the usual results, it reports:

- ``servers_cores``: the CPU use of all servers while the clients are idle
- ``per_client_bytes``: how much the servers' resident memory grew with the clients, divided by their number
- ``served_s``: the time from the exit of a node until every client has read its lock linearizably
- ``serving_s``: the time from the start of the new process until it serves, to within 0.2 s
- ``locks_lost``: the number of locks that the client or the cluster considers lost, after sessions had time
  to expire. A lost lock does not change the exit code

If there are several restarts, the longest times are reported.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import trio

from quorate.bench.load.fleet import checks
from quorate.bench.load.fleet.checks import SESSION_SECONDS, Checked, Holders
from quorate.bench.load.fleet.clients import CLIENT_SECONDS
from quorate.bench.load.fleet.files import check_servers
from quorate.bench.load.fleet.systems import System
from quorate.bench.load.runs.recording import Latencies, LoaderArguments, LoadFailed
from quorate.bench.load.runs.recovery import wait_for_successor
from quorate.bench.load.runs.results import Load
from quorate.bench.load.runs.sampling import command_line, read_usage, resident_mb
from quorate.bench.load.runs.workloads import WORKLOADS

EXPIRY_SECONDS: Final = SESSION_SECONDS + 2.0
"""The time after which a session that is no longer renewed has lost its lock."""
CHECK_SECONDS: Final = 60.0
"""The base timeout for all clients to check their locks. ``CLIENT_SECONDS`` is added for each client."""
EXIT_SECONDS: Final = 60.0
"""How long a server may take to exit after a signal."""
_EXIT_POLL_SECONDS: Final = 0.005
_POLL_SECONDS: Final = 0.2
"""The interval between polls for a restarted server. Polling more often would take CPU time away from the
reconnecting clients."""


async def measure(
    system: System, arguments: LoaderArguments, on_begin: Callable[[], None], ended: Callable[[], None]
) -> Load:
    """Runs a workload of lock holders. One idle client holding its lock for one second counts as one
    operation. The reported latencies come from the lock checks after each server exit. The ``hold`` workload
    stops no server, so it reports the latencies of the final check. Raises LoadFailed or OSError, possibly in
    an exception group."""
    shape, pids = arguments.shape, arguments.pids
    ends_servers = WORKLOADS[shape.workload].ends_servers
    if (pids or ends_servers) and len(pids) != len(system.addresses):
        count = len(system.addresses)
        raise LoadFailed(f"{shape.workload} needs --pids, one for each of {count} servers, not {len(pids)}")
    check_servers(pids, shape.clients)
    before_mb = sum(map(resident_mb, pids))
    processes = checks.start_holders(
        system.program, arguments.target, shape.clients, system.clients_each, arguments.prefix
    )
    async with processes as holders:
        fleet = Fleet(system, holders, pids, shape.clients)
        await fleet.check()
        await trio.sleep(arguments.warm_up)
        on_begin()
        cpu, began = _cpu_seconds(pids), time.perf_counter()
        await trio.sleep(arguments.seconds)
        cpu, seconds = _cpu_seconds(pids) - cpu, time.perf_counter() - began
        grown_mb = sum(map(resident_mb, pids)) - before_mb
        costs = {"servers_cores": cpu / seconds, "per_client_bytes": 1e6 * grown_mb / shape.clients}
        extra = costs if pids else {}
        if ends_servers:
            await fleet.take_down_servers(kills=shape.workload == "hold-kill")
            extra.update(served_s=fleet.served_s, serving_s=fleet.serving_s)
            await trio.sleep(EXPIRY_SECONDS)
        ended()
        last_check = await fleet.check()
    latencies = Latencies()
    latencies.seconds.extend(fleet.waits or last_check.seconds)
    extra["locks_lost"] = last_check.lost
    return latencies.to_load(max(round(shape.clients * seconds), 1), seconds, fleet.errors, extra=extra)


def _cpu_seconds(pids: Sequence[int]) -> float:
    return sum(read_usage(pid).cpu_seconds for pid in pids)


class Fleet:
    """The lock-holding clients and their servers."""

    def __init__(self, system: System, holders: Holders, pids: Sequence[int], clients: int) -> None:
        self._system: Final = system
        self._holders: Final = holders
        self._pids: Final = pids
        self._check_seconds: Final = CHECK_SECONDS + CLIENT_SECONDS * clients
        self.errors = 0
        """The number of calls that failed during lock checks and were retried."""
        self.waits: Final[list[float]] = []
        """How long each client waited for an answer after each exit of a server."""
        self.served_s = 0.0
        """The longest time from the exit of a server until all clients were answered."""
        self.serving_s = 0.0
        """The longest time that a restarted server took from its start until it was serving."""

    async def check(self) -> Checked:
        """Makes every client check its lock. Raises LoadFailed, possibly in an exception group."""
        with trio.move_on_after(self._check_seconds):
            result = await self._holders.check()
            self.errors += result.errors
            return result
        raise LoadFailed(f"not all clients were answered within {self._check_seconds:.0f} s")

    async def take_down_servers(self, *, kills: bool) -> None:
        """Kills the leader if ``kills`` is set, and otherwise stops each server in turn. The harness restarts
        them. Raises LoadFailed, possibly in an exception group."""
        if kills:
            await self._replace(await self._system.leader(), signal.SIGKILL)
        else:
            for server in range(len(self._pids)):
                await self._replace(server, signal.SIGTERM)

    async def _replace(self, server: int, number: signal.Signals) -> None:
        """Ends a server with a signal. Waits until all clients have checked their locks, and the restarted
        server is serving."""
        pid, serves = self._pids[server], partial(self._system.serves, self._system.addresses[server])
        command = command_line(pid)
        os.kill(pid, number)
        await _wait_for_exit(pid)
        exited_at = time.perf_counter()

        async def check() -> None:
            self.waits.extend((await self.check()).seconds)
            self.served_s = max(self.served_s, time.perf_counter() - exited_at)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(check)
            serving_s = await wait_for_successor(command, pid, serves, _POLL_SECONDS)
        self.serving_s = max(self.serving_s, serving_s)


async def _wait_for_exit(pid: int) -> None:
    with trio.move_on_after(EXIT_SECONDS):
        while True:
            try:
                read_usage(pid)
            except ProcessLookupError:
                return
            await trio.sleep(_EXIT_POLL_SECONDS)
    raise LoadFailed(f"the server with pid {pid} did not exit within {EXIT_SECONDS:g} s")
