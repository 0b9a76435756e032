"""The systems that the lock-holder loads support: how to run each one's holders, and how to query its
servers."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

from quorate.bench.harness.etcd import etcd_leads, is_etcd_serving
from quorate.bench.load.fleet import bare_holders, quorate_holders
from quorate.bench.load.fleet.checks import CLIENTS_PER_PROCESS
from quorate.bench.load.peers.catalog import ETCD_PROGRAM
from quorate.bench.load.peers.loading import find_leader, probe_server
from quorate.bench.load.runs import scenarios
from quorate.bench.load.runs.recording import LoadFailed
from quorate.router.addresses import parse_url
from quorate.router.client.client import connect


@dataclass(frozen=True, slots=True)
class System:
    """Describes a running cluster to the lock-holder loads."""

    program: Sequence[str]
    """The command line that starts a process of lock holders."""
    addresses: Sequence[str]
    """The servers' addresses, in the same order as their process ids."""
    leader: Callable[[], Awaitable[int]]
    """Finds the index of the server that leads the most locks. Raises LoadFailed."""
    serves: Callable[[str], Awaitable[bool]]
    """Returns whether the server at an address is serving."""
    clients_each: int = CLIENTS_PER_PROCESS
    """The maximum number of clients in one holder process."""


def _make_quorate_system(holders_module: str, clients_each: int, url: str) -> System:
    cluster = parse_url(url)

    async def find_busiest_node() -> int:
        async with connect(url) as client:
            status = await client.status()
        addresses = {node["node"]: node["client"] for node in status["nodes"]}
        groups_led = Counter(addresses.get(group["leader"]) for group in status["groups"])
        busiest = max(cluster.addresses, key=lambda address: groups_led[address])
        if not groups_led[busiest]:
            raise LoadFailed(f"none of {', '.join(cluster.addresses)} leads a group")
        return cluster.addresses.index(busiest)

    program = (sys.executable, "-P", "-m", holders_module)
    serves = partial(scenarios.is_serving, url)
    return System(program, cluster.addresses, find_busiest_node, serves, clients_each)


def _make_etcd_system(target: str) -> System:
    addresses = target.split(",")
    return System(
        (str(ETCD_PROGRAM),),
        addresses,
        partial(find_leader, etcd_leads, addresses),
        lambda address: trio.to_thread.run_sync(probe_server, is_etcd_serving, address),
    )


SYSTEMS: Final[dict[str, Callable[[str], System]]] = {
    "quorate": partial(_make_quorate_system, quorate_holders.MODULE, CLIENTS_PER_PROCESS),
    "quorate-bare": partial(_make_quorate_system, bare_holders.MODULE, bare_holders.CLIENTS_PER_PROCESS),
    "etcd": _make_etcd_system,
}
"""A factory for each system, by name. Each takes the load's ``--target``."""
