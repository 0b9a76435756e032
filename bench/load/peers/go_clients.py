"""Quorate's client for Go, and etcd's on etcd 3.6 to compare it with."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from quorate.bench.load.peers import catalog, installing
from quorate.bench.load.peers.etcd_server import go_client_version, start_etcd
from quorate.bench.load.runs.quorate_subject import DevCluster, product_with
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.subjects import Cluster, Subject
from quorate.bench.load.runs.workloads import HOLDING

_LOAD: Final = installing.NATIVE / "quorate-load"
_MEMBER: Final = installing.NATIVE / "etcd-member"
_HOW: Final = f"install Go and, in a checkout, {installing.HOW_CLIENTS}"


@dataclass(frozen=True, slots=True)
class QuorateGo:
    """A cluster of ``quorate dev``; see :class:`quorate.bench.load.runs.subjects.Subject`."""

    name: str
    title: str
    note: str
    grpc: bool
    workloads: frozenset[str] = frozenset({"write", "read", "lock", "lock-contended"})

    @property
    def server(self) -> str:
        """It has a cluster of its own."""
        return self.name

    @property
    def spreads(self) -> bool:
        """Only without a proxy, which would be a process for each client."""
        return self.grpc

    def missing(self) -> str | None:
        """Why the load generator cannot run; None if it can."""
        return installing.file(_LOAD, "Quorate's load generator in Go is not built", _HOW)()

    def version(self) -> str:
        """The version of server and client."""
        return product_with()

    def start(self, directory: Path, nodes: int, groups: int) -> DevCluster:
        """Starts a cluster, and waits until it serves. Raises RuntimeError."""
        directory.mkdir(parents=True, exist_ok=True)
        cluster = DevCluster(directory, nodes, groups, grpc=self.grpc)
        try:
            cluster.wait()
        except BaseException:
            cluster.stop()
            raise
        return cluster

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        """The command line of the load."""
        assert isinstance(cluster, DevCluster)
        target = f"quorate+grpc://{','.join(cluster.grpc_addresses)}" if self.grpc else cluster.target
        arguments = LoaderArguments(target=target, shape=shape, seconds=seconds, warm_up=warm_up, pids=())
        program = Path(sys.executable).with_name("quorate")
        return [str(_LOAD), "--program", str(program), *catalog.native_options(arguments)]


GO_CLIENTS: Final[tuple[Subject, ...]] = (
    QuorateGo("quorate-go", "Quorate (Go, proxy)", "the proxy's processor time is not counted", grpc=False),
    QuorateGo("quorate-go-grpc", "Quorate (Go, --grpc)", "each client uses one random node", grpc=True),
    catalog.Peer(
        name="etcd36-native", title="etcd 3.6 (Go)", server="etcd36",
        workloads=catalog.ETCD_NATIVE_WORKLOADS | HOLDING,
        note=f"{catalog.ETCD_NOTE}, 64 on a connection", starter=partial(start_etcd, program=_MEMBER),
        command=catalog.etcd_command, versions=lambda: f"etcd 3.6, {go_client_version()}",
        lacks=installing.first(catalog.GO_PROGRAM, installing.file(_MEMBER, "etcd 3.6 is not built", _HOW)),
    ),
)
