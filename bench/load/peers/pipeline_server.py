"""Starts the bare pipeline: first its followers, then the leader, which connects to them."""

from __future__ import annotations

from pathlib import Path

from quorate.bench.harness.launcher import bench_command, child_environment
from quorate.bench.harness.ports import find_free_ports, is_listening
from quorate.bench.harness.servers import Servers, make_directory, node_names


def start_pipeline(directory: Path, nodes: int) -> Servers:
    """Starts a cluster. The leader is started last, and only the leader accepts clients."""
    names = node_names(nodes)
    ports = find_free_ports(nodes)
    servers = Servers(directory)
    for name, port in zip(names[:-1], ports[:-1], strict=True):
        servers.start(name, command(make_directory(directory, name), port), child_environment())
    servers.wait(lambda: all(is_listening(port) for port in ports[:-1]))
    leader = command(make_directory(directory, names[-1]), ports[-1], ports[:-1])
    servers.start(names[-1], leader, child_environment())
    servers.wait(lambda: is_listening(ports[-1]))
    servers.addresses = [f"127.0.0.1:{ports[-1]}"]
    return servers


def command(data: Path, port: int, followers: list[int] | None = None) -> list[str]:
    """Returns the command line of a node. The node is a follower if ``followers`` is None. Otherwise it is
    the leader, and ``followers`` lists the followers' ports."""
    base_command = bench_command("load.peers.pipeline", "--directory", str(data), "--port", f"{port}")
    return (
        base_command if followers is None else [*base_command, "--followers", ",".join(map(str, followers))]
    )
