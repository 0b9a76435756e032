"""Starts NATS servers with JetStream. By default, JetStream syncs to disk only every two minutes."""

from __future__ import annotations

import re
from pathlib import Path

from quorate.bench.harness.launcher import find_program
from quorate.bench.harness.ports import find_free_ports
from quorate.bench.harness.servers import Servers, ask, make_directory, node_names, said


def start_nats(directory: Path, nodes: int, *, syncs: bool = False) -> Servers:
    """Starts a cluster. With ``syncs``, it syncs each write."""
    names = node_names(nodes)
    ports = find_free_ports(3 * nodes)
    client_ports, route_ports, monitor_ports = ports[:nodes], ports[nodes : 2 * nodes], ports[2 * nodes :]
    servers = Servers(directory)
    for number, name in enumerate(names):
        data = make_directory(directory, name)
        file = data / "nats.conf"
        own_ports = client_ports[number], monitor_ports[number], route_ports[number]
        file.write_text(format_configuration(name, data, own_ports, route_ports, syncs=syncs))
        servers.start(name, [find_program("nats-server") or "nats-server", "--config", str(file)])
    servers.wait(lambda: all(_is_serving(port, nodes) for port in monitor_ports))
    servers.addresses = [f"127.0.0.1:{port}" for port in client_ports]
    return servers


def format_configuration(
    name: str, data: Path, ports: tuple[int, int, int], routes: list[int], *, syncs: bool = False
) -> str:
    """The configuration file of a server."""
    client, monitor, route = ports
    sync = ", sync_interval: always" if syncs else ""
    lines = [
        f"server_name: {name}",
        f'listen: "127.0.0.1:{client}"',
        f'http: "127.0.0.1:{monitor}"',
        f'jetstream {{ store_dir: "{data}", max_file_store: 50GB{sync} }}',
    ]
    if len(routes) > 1:
        urls = ", ".join(f'"nats-route://127.0.0.1:{port}"' for port in routes)
        lines.append(f'cluster {{ name: bench, listen: "127.0.0.1:{route}", routes: [{urls}] }}')
    return "\n".join(lines) + "\n"


def _is_serving(port: int, nodes: int) -> bool:
    """Whether JetStream answers, and whether a cluster has elected its leader. Raises OSError."""
    if ask(f"http://127.0.0.1:{port}/healthz").get("status") != "ok":
        return False
    cluster = ask(f"http://127.0.0.1:{port}/jsz").get("meta_cluster", {})
    return nodes == 1 or (bool(cluster.get("leader")) and cluster.get("cluster_size") == nodes)


def nats_version() -> str:
    """Returns the server's name and version, such as ``nats-server 2.9.10``, or just ``nats-server`` if it is
    not installed."""
    match = re.search(r"v(\d\S*)", said([find_program("nats-server") or "nats-server", "--version"]))
    return f"nats-server {match[1]}" if match else "nats-server"


def check_can_sync() -> str | None:
    """Returns why the installed server cannot sync each write, or None if it can."""
    version = nats_version()
    if [int(number) for number in re.findall(r"\d+", version)] >= [2, 10]:
        return None
    return f"{version} cannot sync each write: put nats-server 2.10 or newer on the PATH"
