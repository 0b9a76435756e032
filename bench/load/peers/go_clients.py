"""Benchmark subjects for Quorate's Go client, and for etcd's Go client on etcd 3.6 as a comparison."""

from __future__ import annotations

import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from quorate.bench.harness.etcd import NATIVE_PEERS_DIR, go_client_version, start_etcd
from quorate.bench.load.peers import catalog, installing
from quorate.bench.load.runs.options import NATIVE_OPTIONS
from quorate.bench.load.runs.quorate_subject import DevCluster, QuorateSubject
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.subjects import Cluster, Subject
from quorate.bench.load.runs.workloads import HOLDING_WORKLOADS

_LOAD_PROGRAM: Final = NATIVE_PEERS_DIR / "quorate-load"
_ETCD_SERVER: Final = NATIVE_PEERS_DIR / "etcd-member"
_INSTALL_HINT: Final = f"install Go and, in a checkout, {installing.INSTALL_CLIENTS_HINT}"
_WORKLOADS: Final = frozenset({"write", "read", "lock", "lock-contended"})


class QuorateGo(QuorateSubject):
    """A cluster of ``quorate dev``, loaded through Quorate's Go client."""

    def why_unavailable(self) -> str | None:
        """Why the load generator cannot run; None if it can."""
        return installing.make_file_check(
            _LOAD_PROGRAM, "Quorate's load generator in Go is not built", _INSTALL_HINT
        )()

    def _command(self, cluster: Cluster, arguments: LoaderArguments) -> list[str]:
        assert isinstance(cluster, DevCluster)
        if self.grpc:
            arguments = replace(arguments, target=f"quorate+grpc://{','.join(cluster.grpc_addresses)}")
        program = Path(sys.executable).with_name("quorate")
        return [str(_LOAD_PROGRAM), "--program", str(program), *catalog.native_options(arguments)]


GO_CLIENTS: Final[tuple[Subject, ...]] = (
    QuorateGo(
        "quorate-go",
        "Quorate (Go, proxy)",
        note="the proxy's CPU time is not counted",
        workloads=_WORKLOADS,
        options=(),
        spreads=False,  # Each client would need a proxy process.
    ),
    QuorateGo(
        "quorate-go-grpc",
        "Quorate (Go, --grpc)",
        note="each client uses one random node",
        grpc=True,
        options=(),
        workloads=_WORKLOADS,
    ),
    catalog.Peer(
        name="etcd36-native",
        title="etcd 3.6 (Go)",
        server="etcd36",
        workloads=catalog.ETCD_NATIVE_WORKLOADS | HOLDING_WORKLOADS,
        note=f"{catalog.ETCD_NOTE}, 64 on a connection",
        starter=partial(start_etcd, program=_ETCD_SERVER),
        command=catalog.etcd_command,
        options=NATIVE_OPTIONS,
        versions=lambda: f"etcd 3.6, {go_client_version()}",
        lacks=installing.first(
            catalog.CHECK_GO_PROGRAM,
            installing.make_file_check(_ETCD_SERVER, "etcd 3.6 is not built", _INSTALL_HINT),
        ),
    ),
)
