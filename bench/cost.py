"""Measures the CPU time that one call costs the calling program, summed over all its threads.

One caller uses one node. Each round measures every kind of call in turn, and the table shows the medians over
all rounds. The program starts and ends all servers itself, on loopback. It needs redis-server on the PATH,
and Python's client for Redis.

With --idle, it measures clients that make no calls, but keep their sessions in 16 groups on three nodes.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack
from importlib import import_module
from statistics import median
from typing import Final

import trio

from quorate.bench.harness.arguments import count, option
from quorate.bench.harness.launcher import describe_version, temporary_directory
from quorate.bench.harness.nodes.cluster import Cluster
from quorate.bench.harness.ports import free_node_port
from quorate.bench.harness.program import Program
from quorate.bench.harness.redis_server import run_redis_server
from quorate.bench.harness.servers import make_directory
from quorate.bench.load.fleet.clients import connected, find_name_in_each_group
from quorate.router.blocking.client import connect as connect_blocking
from quorate.router.client.client import connect

RATIOS: Final = (
    ("blocking get", "redis-py get"),
    ("asyncio get", "redis-py get"),
    ("async with lock", "acquire and release"),
    ("blocking with lock", "blocking put"),
)
"""Each pair names a call and the baseline call to compare it with."""
IDLE_GROUPS: Final = 16
IDLE_SECONDS: Final = 18.8
"""How long idle clients are measured. A session with the default timeout is renewed six times in this
period."""


def measure_call(call: Callable[[], object], calls: int) -> float:
    """Returns the mean CPU seconds of a call. The first call, which may connect, does not count."""
    call()
    began = time.process_time()
    for _ in range(calls):
        call()
    return (time.process_time() - began) / calls


async def measure_async_call(call: Callable[[], Awaitable[object]], calls: int) -> float:
    """Returns the mean CPU seconds of an async call. The first call, which may connect, does not count."""
    await call()
    began = time.process_time()
    for _ in range(calls):
        await call()
    return (time.process_time() - began) / calls


def measure_blocking_client(url: str, calls: int) -> dict[str, float]:
    """Measures one round with the blocking client. Returns the CPU seconds of each kind of call."""
    with connect_blocking(url) as client:
        entries, lock = client.map("entries"), client.lock("lock")

        def lock_and_unlock() -> None:
            with lock:
                pass

        return {
            "blocking put": measure_call(lambda: entries.put("key", 1), calls),
            "blocking with lock": measure_call(lock_and_unlock, calls),
            "blocking get": measure_call(lambda: entries.get("key"), calls),
        }


async def measure_async_client(url: str, calls: int) -> dict[str, float]:
    """Measures one round with the async client. Returns the CPU seconds of each kind of call."""
    async with connect(url) as client:
        entries, lock = client.map("entries"), client.lock("lock")

        async def lock_and_unlock() -> None:
            async with lock:
                pass

        async def acquire_and_release() -> None:
            grant = await lock.acquire()
            await grant.release()

        return {
            "asyncio get": await measure_async_call(lambda: entries.get("key"), calls),
            "async with lock": await measure_async_call(lock_and_unlock, calls),
            "acquire and release": await measure_async_call(acquire_and_release, calls),
        }


def measure_redis_client(url: str, calls: int) -> float:
    """Measures one round with redis-py. Returns the CPU seconds of a ``get``."""
    with import_module("redis").from_url(url) as client:
        client.set("key", 1)
        return measure_call(lambda: client.get("key"), calls)


async def measure_idle_clients(url: str, client_count: int) -> float:
    """Opens ``client_count`` idle clients in this process, and returns the CPU seconds that each uses per
    second."""
    async with connected(url, client_count) as clients:
        names = await find_name_in_each_group(clients[0], "")
        # An entry bound to the session makes the client keep renewing its lease in that group.
        for client in clients:
            for name in names:
                await client.map(name, pinned=True).put(client.session.id, 0, session=True)
        await trio.sleep(IDLE_SECONDS / 3)
        began = time.process_time()
        await trio.sleep(IDLE_SECONDS)
        return (time.process_time() - began) / IDLE_SECONDS / client_count


def format_table(rounds: Sequence[Mapping[str, float]]) -> str:
    """Formats the median costs as a table. Ratios are computed within each round, since a host's speed
    drifts."""
    lines = [f"{'call':<20}{'µs':>6}  {'beside':<20}{'µs':>6}{'ratio':>7}"]
    for call, other in RATIOS:
        if other in rounds[0]:
            cells = [
                f"{name:<20}{median(costs[name] for costs in rounds) * 1e6:>6.0f}" for name in (call, other)
            ]
            lines.append(f"{'  '.join(cells)}{median(costs[call] / costs[other] for costs in rounds):>7.2f}")
    return "\n".join(lines)


def main(argv: Sequence[str] | None = None) -> None:
    """Measures, and prints the table."""
    program = Program("cost", __doc__)
    option(program, "--calls", "how many calls of each kind a round has", type=count, default=300)
    option(program, "--rounds", "how many rounds to measure", type=count, default=15)
    option(program, "--no-redis", "leave out the comparisons with redis-py", action="store_true")
    option(program, "--idle", "measure this many idle clients instead", type=count)
    with program.running(argv) as arguments, temporary_directory() as scratch, ExitStack() as cleanup:
        redis = None
        if not arguments.no_redis and not arguments.idle:
            redis = cleanup.enter_context(
                run_redis_server(make_directory(scratch, "redis"), "pass --no-redis")
            )
        nodes, groups = (3, IDLE_GROUPS) if arguments.idle else (1, 1)
        cluster = Cluster(make_directory(scratch, "quorate"), free_node_port(nodes), groups, nodes)
        cleanup.callback(cluster.stop)
        cluster.start(*cluster.names)
        cluster.wait_until_ready(*cluster.names)
        print(f"Quorate {describe_version()}")
        if arguments.idle:
            seconds = trio.run(measure_idle_clients, cluster.url(), arguments.idle)
            print(f"an idle client in {groups} groups: {seconds * 1e6:.0f} µs of CPU time a second")
            return
        rounds = []
        for _ in range(arguments.rounds):
            costs = measure_blocking_client(cluster.url(), arguments.calls)
            if redis is not None:
                costs["redis-py get"] = measure_redis_client(redis, arguments.calls)
            rounds.append(costs | asyncio.run(measure_async_client(cluster.url(), arguments.calls)))
        print(format_table(rounds))


if __name__ == "__main__":
    main()
