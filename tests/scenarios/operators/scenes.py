"""Plays a fixed scene on a simulated cluster, where the operator would draw its steps."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import trio

from quorate.bench.verify.streams.run import log_to_trace
from quorate.bench.verify.streams.schedule import TrioHeap, run_deterministically
from quorate.bench.verify.world.clock import Seed, Trace
from quorate.shards.replica.system.orderings import RAFT
from tests.scenarios.operators.hosts import Hosts
from tests.scenarios.operators.simulated import SimulatedSite


def play(
    folder: Path,
    nodes: int,
    scene: Callable[[Hosts], Awaitable[None]],
    *,
    groups: int = 3,
    has_small_disks: bool = False,
) -> list[str]:
    """Runs a scene on a new simulated cluster. Returns the nodes' log."""
    seed, heap = Seed(0), TrioHeap()

    async def run(trace: Trace) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(heap.run)
            site = SimulatedSite(
                seed, heap, trace, nursery, ordering=RAFT, folder=folder, has_small_disks=has_small_disks
            )
            hosts = Hosts(site, seed.stream("operator"), print)
            for host in [hosts.new() for _ in range(nodes)]:
                host.founders, host.zone, host.groups = list(hosts.all), "", groups
                await site.start(host)
            assert not (await hosts.run("status", "--wait", "60s")).code
            await scene(hosts)
            nursery.cancel_scope.cancel()

    log: list[str] = []
    trace = Trace(heap, log.append)
    with log_to_trace(trace):
        run_deterministically(seed.stream("schedule"), heap, partial(run, trace))
    return log
