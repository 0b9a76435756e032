"""Builds the servers of a node's optional endpoints: admin, health, the etcd API and the gRPC API.

Their libraries cost start-up time and memory, so each server is imported only if its flag is given.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Final

import trio

from quorate.router.links.network import SYSTEM
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.frontends.gate.host_names import host_names
from quorate.shards.frontends.monitoring.measured import DatabaseStatus, MeasuredNode
from quorate.shards.node.maintenance import flush_audit_counts, watch_certificates
from quorate.shards.node.parts import NodeFiles, Parts
from quorate.shards.runtime.process.config import NodeConfig, format_host_port
from quorate.shards.runtime.process.faults import keep_running
from quorate.shards.runtime.process.listeners import Endpoint, Server, admin_needs_tls, open_listeners

if TYPE_CHECKING:
    from quorate.shards.frontends.api.port import GrpcPort
    from quorate.shards.frontends.etcd.gateway import Gateway


class Servers:
    """The optional servers of one node."""

    def __init__(self, parts: Parts) -> None:
        config = parts.resources.config
        grpc = None if config.grpc is None else _build_grpc_api(parts)
        self.grpc: Final = grpc
        self.measured: Final = _build_measured_node(parts, grpc)
        self.by_endpoint: Final = dict(_build_http_servers(parts, self.measured))
        self.gateways: Final[list[Gateway]] = []
        for address, namespace in config.etcd:
            gateway = _build_etcd_api(parts, self.measured, address[0], namespace)
            self.gateways.append(gateway)
            self.by_endpoint[Endpoint("--etcd", address)] = gateway
            # Added afterwards, because a gateway itself needs ``measured`` to be built.
            self.measured.etcd[format_host_port(address)] = gateway.counts
            self.measured.etcd_alarms[format_host_port(address)] = gateway.alarms
        self.grpc_ports: Final = [gateway.port for gateway in self.gateways]
        """The HTTP/2 servers of the etcd API and the gRPC API. A stopping node lets them finish their
        calls."""
        if grpc is not None:
            self.by_endpoint[Endpoint("--grpc", config.grpc)] = grpc
            self.grpc_ports.append(grpc.port)
        for port in self.grpc_ports:
            parts.engine.add_caller_source(port.callers)
        parts.engine.add_caller_source(parts.clients.callers)


def import_servers(config: NodeConfig) -> None:
    """Imports the modules that :class:`Servers` will need."""
    for is_needed, module in (
        (config.etcd, "etcd.gateway"),
        (config.grpc, "api.port"),
        (config.admin or config.health, "monitoring.http_port"),
    ):
        if is_needed:
            import_module(f"quorate.shards.frontends.{module}")


def _build_measured_node(parts: Parts, grpc: GrpcPort | None) -> MeasuredNode:
    config = parts.resources.config
    return MeasuredNode(
        name=config.name,
        data=config.data,
        engine=parts.engine,
        clients=parts.clients,
        peers=parts.mux,
        cluster=parts.cluster,
        audit=parts.resources.files.audit,
        certificates=parts.certificates,
        etcd={},
        etcd_alarms={},
        grpc=None if grpc is None else grpc.counts,
        database=parts.resources.storage.database,
        siblings=config.siblings,
        was_ready=parts.ready.is_set,
    )


def _node_names(config: NodeConfig) -> tuple[str, ...]:
    return config.name, config.advertise[0], config.cluster[config.name][0]


def _build_http_servers(parts: Parts, node: MeasuredNode) -> Iterator[tuple[Endpoint, Server]]:
    config = parts.resources.config
    if config.admin is None and config.health is None:
        return
    from quorate.shards.frontends.monitoring.dashboard.console import ClusterPoller
    from quorate.shards.frontends.monitoring.http_port import HttpPort

    names = _node_names(config)
    if config.admin is not None:
        admin = HttpPort(
            node,
            host_names(*names, config.admin[0]),
            parts.gate,
            needs_tls=admin_needs_tls(config, config.admin),
            # With this setting the endpoint has no TLS, so Prometheus cannot show its certificate.
            has_open_metrics=config.allows_plaintext,
            console=ClusterPoller(node, parts.address, parts.clients.connect),
        )
        yield Endpoint("--admin", config.admin), admin
    if config.health is not None:
        # The health port never uses TLS: probes have no certificate, and the port only reveals whether the
        # node serves.
        health = HttpPort(node, host_names(*names, config.health[0]), only_health=True)
        yield Endpoint("--health", config.health), health


def _build_etcd_api(parts: Parts, node: MeasuredNode, host: str, namespace: str) -> Gateway:
    from quorate.shards.frontends.etcd.gateway import Gateway

    resources = parts.resources
    return Gateway(
        node,
        parts.address,
        namespace,
        parts.clients.connect,
        random=resources.platform.random,
        poller=resources.poller,
        transfer=resources.platform.network,
        soon=parts.loop.call_soon,
        settings=resources.config.etcd_settings,
        door=Door(parts.gate, "the port for etcd", parts.limits),
        hosts=host_names(*_node_names(resources.config), host),
    )


def _build_grpc_api(parts: Parts) -> GrpcPort:
    from quorate.shards.frontends.api.port import GrpcPort

    port = GrpcPort(
        parts.engine,
        parts.address,
        parts.ready,
        parts.clients.connect,
        poller=parts.resources.poller,
        transfer=parts.resources.platform.network,
        door=Door(parts.gate, "the port for gRPC", parts.limits),
        follows_standby=parts.resources.storage.database is not None,
    )
    parts.state_listeners.append(port.on_cluster_state)
    return port


async def serve_standby(config: NodeConfig, standby: DatabaseStatus, files: NodeFiles) -> None:
    """Runs the jobs of a standby until cancelled: reloads its certificates, writes its audit log, and serves
    ``--admin`` and ``--health``."""
    gate = Gate(credentials=files.credentials)
    async with trio.open_nursery() as nursery:
        if files.credentials is not None:
            watch_files = partial(
                watch_certificates, files.credentials, config.advertise[:1], (gate,), files.certificates
            )
            nursery.start_soon(keep_running, "reading the certificates", watch_files)
        if files.audit is not None:
            nursery.start_soon(
                keep_running, "writing the audit log", partial(flush_audit_counts, files.audit)
            )
        await _serve_standby_http(config, standby, gate, files)


async def _serve_standby_http(
    config: NodeConfig, standby: DatabaseStatus, gate: Gate, files: NodeFiles
) -> None:
    if config.admin is None and config.health is None:
        return
    from quorate.shards.frontends.monitoring.http_port import HttpPort

    admin, health = Endpoint("--admin", config.admin), Endpoint("--health", config.health)
    async with open_listeners((admin, health), SYSTEM) as listeners, trio.open_nursery() as nursery:
        if config.admin is not None:
            hosts = host_names(config.advertise[0], config.admin[0])
            server = HttpPort(
                None,
                hosts,
                gate,
                needs_tls=admin_needs_tls(config, config.admin),
                standby=standby,
                certificates=files.certificates,
            )
            nursery.start_soon(server.run, listeners[admin])
        if config.health is not None:
            hosts = host_names(config.advertise[0], config.health[0])
            server = HttpPort(None, hosts, only_health=True, standby=standby)
            nursery.start_soon(server.run, listeners[health])
