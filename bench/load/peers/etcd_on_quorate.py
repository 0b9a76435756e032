"""Benchmarks Quorate's etcd API with the same load generator as etcd itself."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import trio

from quorate.bench.harness.etcd import go_client_version
from quorate.bench.load.peers.catalog import CHECK_GO_PROGRAM, ETCD_NATIVE_WORKLOADS, ETCD_NOTE, etcd_command
from quorate.bench.load.runs.options import NATIVE_OPTIONS
from quorate.bench.load.runs.quorate_subject import ANSWER_SECONDS, DevCluster, QuorateSubject
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.subjects import Cluster
from quorate.router.addresses import parse_url
from quorate.router.client.client import connect
from quorate.router.slots import slot_of_name

_KEY_SPACE: Final = "", "etcd"
"""The namespace and name of the primitive that the nodes serve through the etcd API."""


class EtcdCluster(DevCluster):
    """A running ``quorate dev --etcd``."""

    @property
    def target(self) -> str:
        """The addresses of the etcd API, separated by commas. The first address belongs to the leader of the
        group that stores the etcd keys."""
        leader = trio.run(_find_leader, super().target)
        return ",".join(sorted(self.etcd_addresses, key=lambda address: address != self._address_of(leader)))

    def _address_of(self, node: str) -> str:
        return self.etcd_addresses[int(node.removeprefix("n")) - 1]


async def _find_leader(url: str) -> str:
    """Returns the name of the leader of the group that stores the etcd keys."""
    with trio.fail_after(ANSWER_SECONDS):
        async with connect(url, tls=parse_url(url).tls) as client:
            while True:
                shard_map = await client.shard_map()
                leader = shard_map.leaders.get(shard_map.group(slot_of_name(shard_map.salt, *_KEY_SPACE)))
                if leader is not None:
                    return shard_map.nodes[leader].name
                await trio.sleep(0.1)


class QuorateEtcd(QuorateSubject):
    """A cluster of ``quorate dev --etcd``, loaded through etcd's Go client."""

    def why_unavailable(self) -> str | None:
        """Why the load generator cannot run; None if it can."""
        return CHECK_GO_PROGRAM()

    def version(self) -> str:
        """The versions of server and client."""
        return f"{super().version()}, {go_client_version()}"

    def start(self, directory: Path, nodes: int, groups: int) -> EtcdCluster:
        """Starts a cluster, and waits until it serves. Raises RuntimeError."""
        return EtcdCluster(directory, nodes, groups, self)

    def _command(self, cluster: Cluster, arguments: LoaderArguments) -> list[str]:
        return etcd_command(arguments)


QUORATE_ETCD: Final = QuorateEtcd(
    "quorate-etcd",
    "Quorate (etcd's client in Go)",
    note=ETCD_NOTE,
    workloads=ETCD_NATIVE_WORKLOADS,
    options=NATIVE_OPTIONS,
    etcd=True,
)
