"""Starts etcd servers, which sync every write. Uses etcd 3.6 if it has been built, and otherwise Debian's
etcd."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import find_program
from quorate.bench.harness.ports import find_free_ports
from quorate.bench.harness.servers import (
    CountingServers,
    Servers,
    ask,
    fetch_text,
    make_directory,
    node_names,
    said,
)

NATIVE_PEERS_DIR: Final = Path(sys.prefix) / "peers"
"""The directory in the virtual environment where ``make install-peers`` puts the Go and Java programs."""
_SOURCES: Final = Path(__file__).parents[1] / "load" / "peers" / "native"
GO_MODULE: Final = _SOURCES / "etcd" / "go.mod"
MEMBER_SOURCE_DIR: Final = _SOURCES / "etcd-member"
"""The source of a Go program that runs an etcd 3.6 server."""
SYNC_METRICS: Final = re.compile(
    r"^etcd_disk_(?:wal_fsync|backend_commit)_duration_seconds_count (\S+)$", re.MULTILINE
)
QUOTA_BYTES: Final = 8 << 30
"""etcd's storage quota. Long loads with large values would exceed its default of 2 GB."""


def find_etcd() -> str | None:
    """The path of etcd 3.6 if it is built, or else of the installed etcd."""
    built_path = NATIVE_PEERS_DIR / "etcd-member"
    return str(built_path) if built_path.exists() else find_program("etcd")


def start_etcd(directory: Path, nodes: int, program: Path | None = None) -> Servers:
    """Starts a cluster. Servers that are killed or stopped by a signal are restarted."""
    names = node_names(nodes)
    ports = find_free_ports(2 * nodes)
    client_ports, peer_ports = ports[:nodes], ports[nodes:]
    servers = CountingServers(directory, etcd_leads, fetch_etcd_syncs)
    for number, name in enumerate(names):
        default_program, *flags = command(
            names, client_ports, peer_ports, number, make_directory(directory, name)
        )
        servers.start(name, [str(program or default_program), *flags])
    servers.addresses = [f"127.0.0.1:{port}" for port in client_ports]
    servers.wait(lambda: all(map(is_etcd_serving, servers.addresses)))
    servers.keep((-signal.SIGKILL, -signal.SIGTERM, 0))  # After SIGTERM, etcd 3.6 exits with 0 here.
    return servers


def build_member() -> Path:
    """Builds the etcd 3.6 server, and returns the path of its binary in ``NATIVE_PEERS_DIR``. Go skips the
    build if the binary is up to date. Raises RuntimeError."""
    go, program = find_program("go"), NATIVE_PEERS_DIR / "etcd-member"
    if go is None:
        raise RuntimeError("etcd 3.6 is built with Go, which is not installed")
    build = subprocess.run(
        [go, "build", "-buildvcs=false", "-o", program, "."], cwd=MEMBER_SOURCE_DIR, check=False
    )
    if build.returncode:
        raise RuntimeError(f"`go build` failed in {MEMBER_SOURCE_DIR}")
    return program


def command(
    names: list[str],
    clients: list[int],
    peers: list[int],
    number: int,
    data: Path,
    listen: tuple[int, int] | None = None,
) -> list[str]:
    """Returns the command line of the server at index ``number``. ``clients`` and ``peers`` are the ports of
    all servers. If those belong to relays, ``listen`` has the server's own client port and peer port."""
    cluster = ",".join(f"{name}=http://127.0.0.1:{port}" for name, port in zip(names, peers, strict=True))
    client, peer = f"http://127.0.0.1:{clients[number]}", f"http://127.0.0.1:{peers[number]}"
    own_client, own_peer = (client, peer) if listen is None else (f"http://127.0.0.1:{one}" for one in listen)
    return [
        find_etcd() or "etcd",
        "--name",
        names[number],
        "--data-dir",
        str(data),
        "--listen-client-urls",
        own_client,
        "--advertise-client-urls",
        client,
        "--listen-peer-urls",
        own_peer,
        "--initial-advertise-peer-urls",
        peer,
        "--initial-cluster",
        cluster,
        "--initial-cluster-state",
        "new",
        "--quota-backend-bytes",
        str(QUOTA_BYTES),
        "--logger",
        "zap",
        "--log-level",
        "warn",
    ]


def is_etcd_serving(address: str) -> bool:
    """Whether a server answers a linearizable read. Raises OSError."""
    return bool(ask(f"http://{address}/health").get("health") == "true")


def etcd_leads(address: str) -> bool:
    """Whether the server at ``address`` is the leader. Raises OSError."""
    status = ask(f"http://{address}/v3/maintenance/status", {})
    return bool(status["leader"] == status["header"]["member_id"])


def fetch_etcd_syncs(address: str) -> int:
    """Returns a server's number of log syncs plus database commits since it started. Raises OSError."""
    counts = SYNC_METRICS.findall(fetch_text(f"http://{address}/metrics"))
    return sum(int(float(count)) for count in counts)


def etcd_version() -> str:
    """Returns etcd's name and version, such as ``etcd 3.6.4``, or just ``etcd`` if it is not installed."""
    match = re.search(r"etcd Version: (\S+)", said([find_etcd() or "etcd", "--version"]))
    return f"etcd {match[1]}" if match else "etcd"


def etcd_go_version() -> str:
    """The versions of the etcd server and of its Go client, as one string."""
    return f"{etcd_version()}, {go_client_version()}"


def go_client_version() -> str:
    """The version of etcd's Go client, as given in ``go.mod``."""
    match = re.search(r"^\s*go\.etcd\.io/etcd/client/v3 v(\S+)", GO_MODULE.read_text(), re.MULTILINE)
    return f"client/v3{f' {match[1]}' if match else ''} (Go)"
