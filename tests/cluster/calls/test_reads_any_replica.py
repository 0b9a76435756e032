"""Clients that read from whichever replica they like, and writers, while leaders are killed in turn: for none
of them does time go back.

``QUORATE_READS`` sets how many reads are checked: 4,000 unless it does; 100,000 for the full count.
"""

from __future__ import annotations

import os
import random

import pytest
import trio

import quorate
from quorate.bench.verify.streams.trio_runtime import TrioRuntime
from quorate.bench.verify.workloads.reads import ReadWorkload
from quorate.testing import Cluster, Node
from tests.cluster.leaders import busiest
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
READS = int(os.environ.get("QUORATE_READS", "4000"))
CLIENTS = 6
CALLERS = 8
"""Of each client."""
KILLS = 4 if READS < 20_000 else 20


async def read_while_leaders_die(cluster: Cluster, namespace: str) -> tuple[ReadWorkload, list[Node]]:
    """The workload, with its checks done, and the nodes that were killed."""
    workload = ReadWorkload()
    killed: list[Node] = []

    async def call(client: quorate.Client, number: int) -> None:
        runtime = TrioRuntime(random.Random(number))
        while workload.reads < READS:
            await workload.call(client, runtime)

    async def use(number: int) -> None:
        async with (
            quorate.connect(
                cluster.nodes[number % 3].url, namespace=namespace, session_timeout=GUARD_S
            ) as client,
            trio.open_nursery() as nursery,
        ):
            for caller in range(CALLERS):
                nursery.start_soon(call, client, number * CALLERS + caller)

    async with cluster.client() as watcher, trio.open_nursery() as nursery:
        for number in range(CLIENTS):
            nursery.start_soon(use, number)
        for kill in range(1, KILLS + 1):
            while workload.reads < kill * READS // (KILLS + 1):
                await trio.sleep(0.01)
            node = await busiest(cluster, watcher)
            node.kill()
            killed.append(node)
            await node.start()
    async with cluster.client(namespace=namespace) as client:
        await workload.finish(client, TrioRuntime(random.Random(0)))
    return workload, killed


async def test_time_never_goes_back_for_a_client_whichever_replica_answers(
    quorate_cluster: Cluster, quorate_namespace: str
) -> None:
    with trio.fail_after(120 + READS / 100):
        workload, killed = await read_while_leaders_die(quorate_cluster, quorate_namespace)
    assert workload.reads >= READS
    assert len(killed) == KILLS
