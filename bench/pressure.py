"""Measures how a cluster copes with overload: ``python -m quorate.bench.pressure``.

It starts three nodes, and puts them under pressure in four phases. The first phase runs five times as many
callers as the nodes need for their best throughput. The second opens a thousand new connections a second. The
third does so while thousands of other connections are idle. In the fourth, clients do not read their answers.
During the two connection phases, a few callers write, and their latencies are printed with and without the
new connections. After each phase the terms of all groups show whether there was an election. A full disk is
tested separately, in ``tests/cluster/disks/test_filled_disks.py``.
"""

from __future__ import annotations

import argparse
import resource
import time
from statistics import median
from typing import Final

import trio

from quorate.bench.harness.arguments import option, show
from quorate.bench.harness.background import BackgroundWriters, Latency
from quorate.bench.harness.program import Program
from quorate.bench.load.pressure.connects import ChurnResult, Dialler
from quorate.bench.load.runs.loops import drive_callers
from quorate.bench.load.runs.operations import make_operation, prepare
from quorate.bench.load.runs.recording import CallTally
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.sampling import read_usage, resident_mb
from quorate.bench.load.scenario.nodes import SETTLE_SECONDS, WARM_UP_SECONDS, Nodes, start_nodes
from quorate.primitives.errors import QuorateError
from quorate.router.addresses import split_address
from quorate.router.client.client import Client, connect
from quorate.router.wire.connection import encode_hello
from quorate.router.wire.frames import FrameKind, encode_control

UNREAD_REQUESTS: Final = 2000
"""How many requests for the shard map a client sends without reading any answer. Each answer is about 50
KB."""
TURNS: Final = 5
"""How many times the latencies are measured. Each turn measures them first without new connections, and then
with them."""
SILENCE_SECONDS: Final = 60
"""How long the clients go without reading. A node disconnects a client after 40 s of unread answers, so this
is longer."""


def run(arguments: argparse.Namespace) -> None:
    """Runs the measurements. Raises RuntimeError."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    phases = {
        "overload": overload,
        "connects": measure_new_connections,
        "idle": measure_idle_connections,
        "readers": measure_slow_readers,
    }
    with start_nodes(arguments.port, arguments.groups) as cluster:
        time.sleep(SETTLE_SECONDS)
        for name in arguments.phases.split(","):
            if name not in phases:
                raise RuntimeError(f"there is no phase {name!r}; the phases are {', '.join(phases)}")
            before = cluster.run(fetch_terms, cluster)
            phases[name](cluster, arguments)
            after = cluster.run(fetch_terms, cluster)
            changed = sum(after[group] != term for group, term in before.items())
            show(f"{name}: elections in {changed} of {len(before)} groups")


async def fetch_terms(cluster: Nodes) -> dict[int, int]:
    """Returns the highest Raft term of each group among all nodes. Every election begins a new term."""
    term_by_group: dict[int, int] = {}
    for name in cluster.names:
        async with connect(cluster.url(name)) as client:
            for group_status in (await client.status())["groups"]:
                term_by_group[group_status["group"]] = max(
                    term_by_group.get(group_status["group"], 0), group_status["term"]
                )
    return term_by_group


# --- More callers than the cluster can serve --------------------------------------------------------------


def overload(cluster: Nodes, arguments: argparse.Namespace) -> None:
    """Compares the throughput of many callers with that of five times as many."""
    rates = []
    for factor in (1, 5):
        shape = Shape(workload="write", callers=factor * arguments.callers, groups=arguments.groups)
        tally, lost = cluster.run(run_write_load, cluster.target, shape, arguments.clients, arguments.seconds)
        rates.append(len(tally.latencies) / tally.seconds)
        errors = f"{tally.errors} errors, the last one {tally.last_error!r}" if tally.errors else "no errors"
        show(f"{shape.callers} callers: {rates[-1]:.0f} writes a second, {errors}, {lost} sessions lost")
    show(f"five times the load: {rates[1] / rates[0]:.0%} of the throughput")


async def run_write_load(url: str, shape: Shape, clients: int, seconds: float) -> tuple[CallTally, int]:
    """Runs a write load of ``quorate bench`` with its callers spread over ``clients`` clients. Returns the
    results of the calls, and how many clients lost their session lease."""
    lost = 0

    async def hold(client: Client, number: int) -> None:
        """Holds a lock, and counts its loss as a lost session."""
        nonlocal lost
        try:
            async with client.lock(f"held-{number}"):
                await trio.sleep_forever()
        except QuorateError:
            lost += 1

    async with trio.open_nursery() as nursery:
        shared_clients = [await nursery.start(_hold_client, url) for _ in range(clients)]
        for number, client in enumerate(shared_clients):
            nursery.start_soon(hold, client, number)
        await prepare(shared_clients[0], shape)
        calls = [
            make_operation(shared_clients[caller % clients], url, shape, caller)
            for caller in range(shape.callers)
        ]
        await drive_callers(calls, None, WARM_UP_SECONDS)
        tally = await drive_callers(calls, None, seconds)
        nursery.cancel_scope.cancel()
    return tally, lost


async def _hold_client(url: str, *, task_status: trio.TaskStatus[Client]) -> None:
    async with connect(url) as client:
        task_status.started(client)
        await trio.sleep_forever()


# --- Connections ------------------------------------------------------------------------------------------


def measure_new_connections(cluster: Nodes, arguments: argparse.Namespace) -> None:
    """Opens and closes connections at a steady rate, and measures the CPU cost of a connection. Then measures
    the latency of background writers, with and without the new connections."""
    with Dialler(_addresses(cluster)) as dialler:
        before = _cpu_seconds(cluster)
        time.sleep(arguments.seconds)
        idle_s = _cpu_seconds(cluster) - before
        churn = dialler.open_and_close(arguments.rate, arguments.seconds)
        spent_s = _cpu_seconds(cluster) - before - idle_s * (1 + churn.seconds / arguments.seconds)
        node_us, client_us = (one / churn.connections * 1e6 for one in (spent_s, churn.cpu_seconds))
        show(f"a connection takes {node_us:.0f} µs of CPU time on its node, and {client_us:.0f} µs here")
        with BackgroundWriters(cluster.url()) as writers:
            _compare_latencies(arguments, writers, dialler)


def measure_idle_connections(cluster: Nodes, arguments: argparse.Namespace) -> None:
    """Opens many connections and leaves them idle. Measures the latency of background writers three times:
    before the connections are opened, while they are idle, and while further connections open and close."""
    with BackgroundWriters(cluster.url()) as writers, Dialler(_addresses(cluster)) as dialler:
        show(f"without idle connections: {writers.measure(arguments.seconds)}")
        memory = _resident_mib(cluster)
        open_seconds = dialler.open_idle(arguments.connections)
        show(
            f"{arguments.connections} connections opened in {open_seconds:.1f} s; the largest node grew by "
            f"{_resident_mib(cluster) - memory:.0f} MiB"
        )
        time.sleep(SETTLE_SECONDS)
        _compare_latencies(arguments, writers, dialler)


def _compare_latencies(arguments: argparse.Namespace, writers: BackgroundWriters, dialler: Dialler) -> None:
    """Measures the latency of the background writers, alternately without and with new connections. Prints
    the median of several turns, since other programs may disturb some turns."""
    turn_seconds = arguments.seconds / TURNS
    baseline, under_churn, churns = list[Latency](), list[Latency](), list[ChurnResult]()
    for _ in range(TURNS):
        baseline.append(writers.measure(turn_seconds))
        churns.append(dialler.open_and_close(arguments.rate, turn_seconds))
        under_churn.append(writers.take())
    p99, churn_p99 = (median(one.p99_ms for one in latencies) for latencies in (baseline, under_churn))
    rate = sum(one.connections for one in churns) / sum(one.seconds for one in churns)
    show(
        f"p99 of the other callers, median of {TURNS} turns: {p99:.1f} ms, and {churn_p99:.1f} ms with "
        f"{rate:.0f} new connections a second; the slowest was greeted after "
        f"{max(one.slowest_ms for one in churns):.0f} ms"
    )


def _addresses(cluster: Nodes) -> list[tuple[str, int]]:
    return [split_address(cluster.url(name).removeprefix("quorate://")) for name in cluster.names]


def _cpu_seconds(cluster: Nodes) -> float:
    return sum(read_usage(pid).cpu_seconds for pid in cluster.pids)


# --- Clients that do not read -----------------------------------------------------------------------------


def measure_slow_readers(cluster: Nodes, arguments: argparse.Namespace) -> None:
    """Measures the memory of the nodes while clients send many requests and never read the answers."""
    before = _resident_mib(cluster)
    open_after, peak_mib = cluster.run(_send_without_reading, arguments.readers, cluster)
    show(
        f"{arguments.readers} clients that do not read: "
        f"the largest node grew by {peak_mib - before:.0f} MiB, "
        f"{open_after} were still connected after {SILENCE_SECONDS} s"
    )


async def _send_without_reading(readers: int, cluster: Nodes) -> tuple[int, float]:
    request = encode_control(FrameKind.MAP_REQUEST, [])
    connected_count, peak_mib, addresses = readers, 0.0, _addresses(cluster)

    async def send_requests(address: tuple[str, int]) -> None:
        nonlocal connected_count
        stream = await trio.open_tcp_stream(*address)
        try:
            await stream.send_all(encode_hello("pressure"))
            await stream.receive_some(4096)
            await stream.send_all(request * UNREAD_REQUESTS)
            while True:
                await trio.sleep(1)
                await stream.send_all(request)
        except trio.BrokenResourceError:
            connected_count -= 1

    with trio.move_on_after(SILENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            for number in range(readers):
                nursery.start_soon(send_requests, addresses[number % len(addresses)])
            while True:
                await trio.sleep(0.5)
                peak_mib = max(peak_mib, _resident_mib(cluster))
    return connected_count, peak_mib


def _resident_mib(cluster: Nodes) -> float:
    """Returns the highest resident memory among the nodes, in MiB."""
    return max(map(resident_mb, cluster.pids)) * 1e6 / (1 << 20)


def main() -> None:
    """Runs the command line."""
    program = Program("pressure", __doc__)
    option(program, "--phases", "what to measure, in this order", default="overload,connects,idle,readers")
    option(program, "--callers", "callers for the best throughput", type=int, default=256)
    option(program, "--clients", "clients that they share", type=int, default=8)
    option(program, "--connections", "idle connections", type=int, default=10_000)
    option(program, "--rate", "new connections a second", type=int, default=1000)
    option(program, "--readers", "clients that do not read", type=int, default=100)
    option(program, "--groups", "data groups", type=int, default=4)
    option(program, "--seconds", "length of the phases", type=float, default=10)
    option(program, "--port", "port of the first node", type=int, default=30400)
    with program.running() as arguments:
        run(arguments)


if __name__ == "__main__":
    main()
