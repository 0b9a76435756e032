"""Starts the bare pipeline: first its followers, then the leader, which connects to them."""

from __future__ import annotations

from pathlib import Path

from quorate.bench.harness.launcher import bench_command, environment
from quorate.bench.harness.ports import free_ports, listens
from quorate.bench.harness.servers import Servers, make_directory, node_names


def start_pipeline(directory: Path, nodes: int) -> Servers:
    """Starts a cluster. Only the leader, its last process, accepts clients."""
    names = node_names(nodes)
    ports = free_ports(nodes)
    servers = Servers(directory)
    for name, port in zip(names[:-1], ports[:-1], strict=True):
        servers.start(name, command(make_directory(directory, name), port), environment())
    servers.wait(lambda: all(listens(port) for port in ports[:-1]))
    leader = command(make_directory(directory, names[-1]), ports[-1], ports[:-1])
    servers.start(names[-1], leader, environment())
    servers.wait(lambda: listens(ports[-1]))
    servers.addresses = [f"127.0.0.1:{ports[-1]}"]
    return servers


def command(data: Path, port: int, followers: list[int] | None = None) -> list[str]:
    """The command line of a follower, or of the leader of ``followers``."""
    found = bench_command("peers.pipeline", "--directory", str(data), "--port", f"{port}")
    return found if followers is None else [*found, "--followers", ",".join(map(str, followers))]
