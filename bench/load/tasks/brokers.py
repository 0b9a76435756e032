"""Context managers that each run one broker on loopback, and yield its URL."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from kombu import Connection

from quorate.bench.harness.launcher import find_program, run
from quorate.bench.harness.nodes.cluster import Cluster
from quorate.bench.harness.ports import find_free_ports, free_node_port, is_listening
from quorate.bench.harness.redis_server import run_redis_server
from quorate.bench.harness.servers import Servers, node_names
from quorate.bench.load.tasks.app import TRANSPORT

NODES: Final = 3
GROUPS: Final = 16
RABBITMQ_START_SECONDS: Final = 300.0
_ERLANG_FLAGS: Final = "-kernel inet_dist_use_interface {127,0,0,1} -start_epmd false"
"""Without these flags, Erlang listens on all interfaces, and leaves an epmd daemon behind."""


def _require_program(name: str, package: str) -> str:
    path = find_program(name)
    if path is None:
        raise RuntimeError(f"{name} is not on the PATH; install {package}, or leave it out of --brokers")
    return path


@contextmanager
def quorate(directory: Path) -> Iterator[str]:
    """Runs a Quorate cluster of three nodes, and yields its URL."""
    cluster = Cluster(directory, free_node_port(NODES), GROUPS, NODES)
    try:
        cluster.start(*cluster.names)
        cluster.wait_until_ready(*cluster.names)
        # This process shares one Quorate client among its connections. Close that client before the nodes
        # stop, or it would report that they are gone.
        with Connection(cluster.url(), transport=TRANSPORT, connect_timeout=60).connection.cluster:
            yield cluster.url()
    finally:
        cluster.stop()


@contextmanager
def rabbitmq(directory: Path) -> Iterator[str]:
    """Runs a RabbitMQ cluster of three nodes, and yields the first node's URL. Clients connect to that node,
    so it becomes the queue's leader."""
    server, control, epmd = (
        _require_program(name, "rabbitmq-server") for name in ("rabbitmq-server", "rabbitmqctl", "epmd")
    )
    epmd_port, *ports = find_free_ports(1 + 2 * NODES)
    names = [f"{name}@localhost" for name in node_names(NODES)]
    members = [
        f"cluster_formation.classic_config.nodes.{number} = {name}" for number, name in enumerate(names, 1)
    ]
    members.append("cluster_formation.peer_discovery_backend = classic_config")
    # Write the cookie in advance. Otherwise nodes that start together would each write their own.
    cookie = directory / ".erlang.cookie"
    cookie.touch(0o600)
    cookie.write_text(secrets.token_hex())
    common_env = {
        **os.environ,
        "HOME": str(directory),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(epmd_port),
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": _ERLANG_FLAGS,
        "RABBITMQ_CTL_ERL_ARGS": _ERLANG_FLAGS,
        "RABBITMQ_MNESIA_BASE": str(directory),
        "RABBITMQ_LOG_BASE": str(directory),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
    }
    port_mapper, servers = Servers(directory), Servers(directory)
    try:
        port_mapper.start("epmd", [epmd], common_env)
        port_mapper.wait(lambda: is_listening(epmd_port))
        for name, port, peer_port in zip(names, ports[:NODES], ports[NODES:], strict=True):
            settings = directory / f"{name}.conf"
            settings.write_text("\n".join([f"listeners.tcp.1 = 127.0.0.1:{port}", *members, ""]))
            node_env = {
                "RABBITMQ_NODENAME": name,
                "RABBITMQ_DIST_PORT": str(peer_port),
                "RABBITMQ_CONFIG_FILE": str(settings),
            }
            servers.start(name, [server], {**common_env, **node_env})
        servers.wait(lambda: all(map(is_listening, ports[:NODES])), RABBITMQ_START_SECONDS)
        run([control, "--node", names[0], "await_online_nodes", str(NODES)], "rabbitmqctl", env=common_env)
        yield f"amqp://127.0.0.1:{ports[0]}"
    finally:
        servers.stop()
        port_mapper.stop()


BROKERS: Final[dict[str, Callable[[Path], AbstractContextManager[str]]]] = {
    "quorate": quorate,
    "redis": partial(run_redis_server, otherwise="leave it out of --brokers"),
    "rabbitmq": rabbitmq,
}
