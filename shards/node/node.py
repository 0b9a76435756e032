"""Runs a node in this process: opens the store, starts the engine and the connections, and stops them
again."""

from __future__ import annotations

import errno
import gc
import os
import resource
import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from quorate.primitives.errors import MachineMissing
from quorate.primitives.levels import LEVEL_OF_CHANGES
from quorate.primitives.types.machine.machine_loading import known_versions
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.router.addresses import numeric_address
from quorate.router.links.link import ByteLink
from quorate.router.links.network import SYSTEM, Network, Poller
from quorate.router.links.poller import SystemPoller
from quorate.router.shardmap import NodeInfo
from quorate.router.tls.certificates import Credentials
from quorate.shards.engine.engine import Engine
from quorate.shards.frontends.gate.cluster_news import ClusterNews
from quorate.shards.frontends.gate.connection_limits import ClientLimits
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.frontends.monitoring.measured import CertificateNews, MeasuredNode, OnDatabase
from quorate.shards.frontends.native import ClientServer
from quorate.shards.logs import log
from quorate.shards.node.access_recovery import take_tokens
from quorate.shards.node.cut_links import CutLinks
from quorate.shards.node.driver import DirectWait, Driver, Waker
from quorate.shards.node.expiry import tell_expired
from quorate.shards.node.maintenance import count_quotas, dial_itself, follow_files, keep_audit, watch_space
from quorate.shards.node.platform import NodeStore, Platform, SystemClock, SystemPlatform
from quorate.shards.node.rollbacks import Rollbacks
from quorate.shards.node.self_description import SelfDescription
from quorate.shards.node.waiting import waits_for
from quorate.shards.replica.interfaces.effects import TracedCall
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.replica.interfaces.surroundings import Clock
from quorate.shards.replica.system.access import NO_ACCESS, Access
from quorate.shards.replica.system.levels import OWN_LEVELS
from quorate.shards.replica.system.orderings import RAFT, ordering_of
from quorate.shards.replica.system.state import ClusterState
from quorate.shards.runtime.peers.bootstrap import (
    Founder,
    FoundingRecord,
    Joined,
    ListMismatch,
    NodeRecord,
    Started,
    leaders_text,
)
from quorate.shards.runtime.peers.handshake import PEER_VERSION, Hello, Purpose
from quorate.shards.runtime.peers.joining import ask_to_join
from quorate.shards.runtime.peers.membership import Admission, JoinRequest, decode_admission, encode_admission
from quorate.shards.runtime.peers.mux import Mux, MuxTiming, is_wildcard
from quorate.shards.runtime.peers.peers import Peers
from quorate.shards.runtime.process.audit_file import AuditFile
from quorate.shards.runtime.process.cluster_access import ClusterAccess
from quorate.shards.runtime.process.config import (
    Address,
    NodeConfig,
    NodeFailed,
    NodeRemoved,
    StartError,
    address_text,
    credentials_of,
    load_machines,
    reason_to_stop,
    text_address,
)
from quorate.shards.runtime.process.faults import keep_running
from quorate.shards.runtime.process.tuning import GC_THRESHOLDS, raise_descriptor_limit
from quorate.shards.storage.store.forks import close_in_children, keep_in_children

if TYPE_CHECKING:
    from random import Random

    from quorate.router.client.driver import Soon
    from quorate.shards.frontends.etcd.gateway import Gateway
    from quorate.shards.frontends.grpc.port import Port
    from quorate.shards.frontends.monitoring.http_port import HttpPort

DESCRIPTORS_KEPT: Final = 1024
"""File descriptors that are kept for the store, the peers and the listeners."""
SWITCH_INTERVAL_S: Final = 0.0005
"""How long the sync thread may wait for the interpreter. The default of 5 ms would show in the slowest
writes."""
_Listeners = Sequence[trio.abc.Listener[Any]]


class RunningNode(NamedTuple):
    """A running node."""

    address: str
    """The node's ``host:port`` for clients, as in the shard map."""
    ready: trio.Event
    """Set once every group here has a leader and the node serves clients."""
    connect: Callable[[], ByteLink]
    """Opens a connection inside this process and returns the client's end. Raises ConnectionRefusedError if
    the node has stopped."""
    serve: Callable[[socket.socket], None]
    """Serves the client at the other end of a connected socket; see :meth:`ClientServer.serve`."""
    waits_for: Callable[[], str]
    """What the node needs before it can serve, in words; empty if nothing."""
    cluster: ClusterAccess
    """The cluster's state as this node knows it."""
    name: str = ""
    proven: Callable[[int], None] | None = None
    """For a node on a database; see :meth:`Engine.proven`."""


async def run_node(
    config: NodeConfig, *, mux_timing: MuxTiming | None = None, platform: Platform | None = None,
    task_status: trio.TaskStatus[RunningNode] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Runs a node until cancelled. ``task_status`` is started when the store is open and the node listens.
    Opening the store blocks the event loop. ``platform`` is this computer unless given.

    Raises :class:`StartError` if the node cannot or must not run, and :class:`NodeFailed` if it had to stop.
    Their messages are one line. Bugs, such as an ``InvariantViolation``, are raised unchanged.
    """
    platform = platform or SystemPlatform()
    load_machines(config.machines)
    if config.owns_process:
        raise_descriptor_limit()  # Before the store opens, which uses the limit.
    try:
        with (
            _tuned() if config.owns_process else nullcontext(),
            platform.open_store(config) as opened, closing(platform.network.poller()) as poller,
            _audit_file(config, opened.database) as audit,
        ):
            try:
                await _run(
                    config, platform, opened, poller, audit, mux_timing or MuxTiming(), task_status
                )
            except (NodeRemoved, BaseExceptionGroup) as error:
                removed = reason_to_stop(error)
                if isinstance(removed, NodeRemoved):
                    opened.directory.mark_removed(str(removed))
                raise
    except (StartError, NodeFailed, StoreFailed, StoreDamaged, MachineMissing, BaseExceptionGroup) as error:
        found = reason_to_stop(error)
        if found is None:
            raise
        raise found from error


async def prepare_node(config: NodeConfig, network: Network) -> None:
    """For a process that runs the node later: raises :class:`StartError` now for what would keep it from
    starting, and loads the modules that it needs, so that it then starts at once."""
    load_machines(config.machines)
    credentials_of(config)
    for is_needed, module in (
        (config.etcd, "etcd.gateway"), (config.grpc, "api.port"),
        (config.admin or config.health, "monitoring.http_port"),
    ):
        if is_needed:
            import_module(f"quorate.shards.frontends.{module}")
    if config.tracing:
        _span_maker(config, SystemClock())
    with _audit_file(config):
        async with _listening(config, network):
            pass


async def serve_operators(config: NodeConfig, standby: OnDatabase) -> None:
    """Serves ``--admin`` and ``--health`` for a process whose node does not run, until cancelled."""
    if config.admin is None and config.health is None:
        return
    from quorate.shards.frontends.monitoring.http_port import HttpPort, host_names

    listening = _listening(replace(config, listen=None, etcd=(), grpc=None), SYSTEM)
    async with listening as (_, _, admin, health, _), trio.open_nursery() as nursery:
        if config.admin is not None:
            needed = credentials_of(config) if _admin_needs_tls(config, config.admin) else None
            hosts = host_names(config.advertise[0], config.admin[0])
            gate = Gate(credentials=needed)
            port = HttpPort(None, hosts, gate, needs_tls=needed is not None, standby=standby)
            nursery.start_soon(port.run, admin)
            if needed is not None:
                nursery.start_soon(
                    keep_running, "reading the certificates", follow_files, needed, config.advertise[:1],
                    (gate,), CertificateNews([], {}),
                )
        if config.health is not None:
            hosts = host_names(config.advertise[0], config.health[0])
            nursery.start_soon(HttpPort(None, hosts, only_health=True, standby=standby).run, health)


async def _run(
    config: NodeConfig, platform: Platform, opened: NodeStore, poller: Poller, audit: AuditFile | None,
    mux_timing: MuxTiming, task_status: trio.TaskStatus[RunningNode],
) -> None:
    clock, random, directory = platform.clock, platform.random, opened.directory
    credentials = credentials_of(config)
    boot_id = random.randbytes(16)
    admission = await _admission(config, platform, directory, boot_id, credentials)
    if admission is None:
        names = sorted(config.cluster if directory.founding is None else directory.founding)
        node_ids = {name: NodeId(number) for number, name in enumerate(names, start=1)}
    else:
        node_ids = {info.name: info.id for info in admission.nodes} | {config.name: admission.node}
    node, follower = node_ids[config.name], _Follower(directory.raise_level)
    settings = replace(config.engine, salt=platform.salt)
    if config.machines:
        settings = replace(settings, machines=known_versions())
    if config.etcd:
        settings = replace(settings, services=_etcd_services(config))
    itself = SelfDescription(config, platform.usage, _dashboard(config))
    engine = Engine(
        node=node, boot_id=boot_id, store=opened.store, clock=clock, random=random, settings=settings,
        process=itself, audit=audit, state_changed=follower.follow, level_raised=follower.raise_level,
    )
    engine.start()
    own = NodeInfo(
        node, config.name, address_text(config.advertise), address_text(config.cluster[config.name]),
        directory.store_id,
    )
    engine.register(own, config.labels)
    _warn_of_ignored_options(config, engine, is_founder=admission is None)
    founder: Founder | Joined
    if admission is None:
        founder = _founder(config, directory, engine)
    else:
        engine.join(admission.replica, dict(admission.system_nodes))
        founder = Joined(
            config.name, directory.store_id, own.client_address, own.peer_address, admission.cluster_id
        )
    if config.peer is None and engine.cluster is not None and len(engine.cluster.members) > 1:
        raise StartError(f"--peer is missing: {config.data} belongs to a cluster of several nodes")
    # Clients of gRPC are served by tasks, too, which must not wait while the driver does.
    is_alone = config.owns_process and not config.etcd and config.grpc is None
    direct = DirectWait(poller) if is_alone and isinstance(poller, SystemPoller) else None
    waker = Waker(poller, direct)
    peers = Peers(
        founder, engine, name=config.name, store_id=directory.store_id, boot_id=boot_id,
        node_ids=node_ids, clock=clock, wake=waker.wake,
    )
    members = () if admission is None else admission.nodes
    addresses = {info.name: text_address(info.peer_address) for info in members}
    cluster = {name: address for name, address in addresses.items() if address} | dict(config.cluster)
    mux = Mux(config.name, cluster, peers, random, mux_timing, platform.network, poller, credentials)
    peers.connections, follower.peers = mux, peers
    former = None if engine.shard_map is None else engine.shard_map.nodes.get(node)
    mux.has_moved = admission is not None if former is None else former.peer_address != own.peer_address
    limits, database = _client_limits(config), opened.database
    news = ClusterNews(engine.propose, waker.wake, lambda: None if engine.cluster is None else engine.timing)
    gate = Gate(
        partial(_access, engine), news=news, audit=audit, credentials=credentials,
        relay_key=b"" if database is None else database.relay_key,
    )
    clients = ClientServer(
        engine, Door(gate, "this node", limits), node=node, boot_id=boot_id, wake=waker.wake,
        transfer=platform.network, poller=poller, is_peer=mux.is_peer,
        refusal=None if database is None else Rollbacks(engine, database.client_is_ahead).refusal,
    )
    running = RunningNode(
        address_text(config.advertise),
        trio.Event(),
        clients.connect,
        clients.serve,
        partial(waits_for, engine, peers),
        ClusterAccess(
            engine.node,
            engine.cluster_view,
            engine.groups,
            engine.forwarding.connected_peers,
            engine.propose,
            waker.wake,
        ),
        config.name,
        partial(_proven, engine, waker),
    )
    dial = partial(dial_itself, running.address, running.connect)
    cut_links = CutLinks(engine, gate, running.address, dial, clock=clock, random=random)
    spans = _span_maker(config, clock) if config.tracing else None
    engine.counts.traces.are_exported = config.tracing
    driver = Driver(
        engine, engine.leaderships, waker, mux, clients, peers.names, partial(_serves, config, running), spans
    )
    grpc = None
    if config.grpc is not None:
        from quorate.shards.frontends.api.port import GrpcPort  # which other nodes need not load

        grpc = GrpcPort(
            engine, running.address, running.ready, clients.connect, poller=poller,
            door=Door(gate, "the port for gRPC", limits),
        )
    certificates = CertificateNews([], {})
    measured = MeasuredNode(
        config.name, config.data, engine, clients, mux, running.cluster, audit, certificates, {},
        None if grpc is None else grpc.counts, database, config.siblings,
    )
    itself.begin(measured)
    ports = _http_ports(config, measured, clients)
    gateways = _gateways(config, measured, clients, random=random, poller=poller, soon=waker.soon)
    measured.etcd.update(
        (address_text(address), gateway)
        for (address, _), gateway in zip(config.etcd, gateways, strict=True)
    )
    async with _listening(config, platform.network) as (client_listeners, peer_listeners, *other_listeners):
        peers.begin()
        syncer = opened.start_syncer(poller, driver.synced, driver.failed)
        log.info("node runs", node=config.name, data=str(config.data))
        if config.owns_process:
            gc.collect()
            gc.freeze()  # Looking at thousands of groups can take longer than a leader may be silent.
        try:
            async with trio.open_nursery() as outer:
                with trio.CancelScope(shield=True) as scope:
                    grpc_ports = [one.port for one in (*gateways, grpc) if one]
                    outer.start_soon(_leave, engine, driver, clients, grpc_ports, scope)
                    async with trio.open_nursery() as nursery:
                        await nursery.start(clients.run, client_listeners)
                        if config.peer is not None:
                            nursery.start_soon(mux.run, peer_listeners)
                        for port, listeners in zip((*ports, *gateways, grpc), other_listeners, strict=True):
                            if port is not None:
                                after = running.ready if port is grpc and database is not None else None
                                nursery.start_soon(_serve_port, port.run, listeners, after)
                        nursery.start_soon(driver.run, syncer)
                        nursery.start_soon(keep_running, "ending the work of refused callers", gate.run)
                        nursery.start_soon(
                            keep_running, "looking for a new administrator", take_tokens, config.data,
                            running.cluster, gate,
                        )
                        if credentials is not None:
                            hosts = config.advertise[0], config.cluster[config.name][0]
                            nursery.start_soon(
                                keep_running, "reading the certificates", follow_files, credentials, hosts,
                                (gate, mux), certificates,
                            )
                        if opened.space is not None:
                            nursery.start_soon(
                                keep_running, "measuring the disk's space", watch_space, opened.space,
                                engine, waker,
                            )
                        nursery.start_soon(
                            keep_running, "counting for quotas", count_quotas, running.address,
                            dial, running.cluster, engine, itself, opened.store,
                            [gateway.quota_use for gateway in gateways],
                        )
                        nursery.start_soon(keep_running, "looking for cut links", cut_links.run)
                        nursery.start_soon(
                            keep_running, "watching for expired tokens", tell_expired, running.cluster
                        )
                        if audit is not None:
                            nursery.start_soon(keep_running, "writing the audit log", keep_audit, audit)
                        task_status.started(running)
        finally:
            if opened.space is not None:
                opened.space.gives_up = True
            syncer.close()
            log.info("node stopped", node=config.name)


async def _serve_port(
    run: Callable[[Any], Awaitable[object]], listeners: _Listeners, after: trio.Event | None
) -> None:
    """``after``: connections that have waited for a takeover wait for that, too, or their calls would fail.
    """
    if after is not None:
        await after.wait()
    await run(listeners)


def _span_maker(config: NodeConfig, clock: Clock) -> Callable[[Sequence[TracedCall]], object]:
    """What makes spans of calls. Raises :class:`StartError`."""
    try:
        from quorate.shards.node.spans import ServedSpans  # optional, and slow to load

        return ServedSpans(config.name, clock).make
    except ImportError as error:
        if (error.name or "").partition(".")[0] != "opentelemetry":
            raise
        raise StartError("--tracing needs OpenTelemetry: pip install 'quorate[telemetry]'") from error
    except ValueError as error:
        raise StartError(f"--tracing: {error}") from error


@contextmanager
def _audit_file(config: NodeConfig, process: OnDatabase | None = None) -> Iterator[AuditFile | None]:
    """The node's audit log, open during the block, or None if it keeps none. Raises :class:`StartError`."""
    if config.audit is None:
        yield None
        return
    try:
        audit = AuditFile(config.audit, config.name if process is None else process.name)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise StartError(f"--audit {config.audit} cannot be written: {reason}") from error
    with closing(audit):
        yield audit


def _dashboard(config: NodeConfig) -> str | None:
    """The URL of this node's dashboard, for people at other computers."""
    if config.admin is None:
        return None
    host, port = config.admin
    if is_wildcard(host):
        host = config.advertise[0]
    scheme = "https" if _admin_needs_tls(config, config.admin) else "http"
    return f"{scheme}://{address_text((host, port))}/"


def _admin_needs_tls(config: NodeConfig, admin: Address) -> bool:
    """Not at an address that only this computer can reach."""
    number = numeric_address(admin[0])
    is_local = admin[0] == "localhost" if number is None else number.is_loopback
    return config.tls is not None and not is_local and not config.allows_plaintext


def _http_ports(
    config: NodeConfig, node: MeasuredNode, clients: ClientServer
) -> tuple[HttpPort | None, HttpPort | None]:
    """The port for operators, and the one for health checks. Their libraries take time and memory, so they
    are loaded only for them. The first needs no TLS at an address that only this computer reaches. The second
    never does: it only tells whether the node serves, to programs that have no certificate."""
    if config.admin is None and config.health is None:
        return None, None
    from quorate.shards.frontends.monitoring.dashboard.console import Console
    from quorate.shards.frontends.monitoring.http_port import HttpPort, host_names

    known = config.name, config.advertise[0], config.cluster[config.name][0]
    admin = health = None
    if config.admin is not None:
        admin = HttpPort(
            node, host_names(*known, config.admin[0]), clients.door.gate,
            needs_tls=_admin_needs_tls(config, config.admin),
            console=Console(node, address_text(config.advertise), clients.connect),
        )
    if config.health is not None:
        health = HttpPort(node, host_names(*known, config.health[0]), only_health=True)
    return admin, health


def _etcd_services(config: NodeConfig) -> dict[str, str]:
    """Where the node serves clients of etcd, for those that ask other nodes."""
    from quorate.shards.frontends.etcd.services.cluster import service_name

    found: dict[str, str] = {}
    for (host, port), namespace in config.etcd:
        reached = config.advertise[0] if is_wildcard(host) else host
        found[service_name(namespace)] = address_text((reached, port))
    for address, namespace in config.etcd_settings.advertise:
        found[service_name(namespace)] = address_text(address)
    return found


def _gateways(
    config: NodeConfig, node: MeasuredNode, clients: ClientServer, *, random: Random, poller: Poller,
    soon: Soon,
) -> list[Gateway]:
    """Those that serve clients of etcd. What they need is loaded only for them."""
    if not config.etcd:
        return []
    from quorate.shards.frontends.etcd.gateway import Gateway

    return [
        Gateway(
            node, address_text(config.advertise), namespace, clients.connect, random=random, poller=poller,
            soon=soon, settings=config.etcd_settings,
            door=Door(clients.door.gate, "the port for etcd", clients.door.limits),
        )
        for _, namespace in config.etcd
    ]


def _serves(config: NodeConfig, running: RunningNode) -> None:
    """The node serves. A new cluster's replicas exist by now, so collections need not look at them either."""
    if config.owns_process:
        gc.freeze()
    running.ready.set()


def _proven(engine: Engine, waker: Waker, round_number: int) -> None:
    engine.proven(round_number)
    waker.wake()


def _access(engine: Engine) -> Access:
    """The users that the node knows."""
    return NO_ACCESS if engine.cluster is None else engine.cluster.access


class _Follower:
    """Takes each new state of the cluster from the engine."""

    def __init__(self, record_level: Callable[[int], object]) -> None:
        self._record_level: Final = record_level
        self.peers: Peers | None = None
        """Set once the node can connect."""

    def raise_level(self, level: int) -> None:
        """Marks the directory with the cluster's feature level, before anything that needs it is stored."""
        try:
            self._record_level(level)
        except OSError as error:
            raise NodeFailed(f"the cluster's level cannot be recorded: {error.strerror}") from error

    def follow(self, state: ClusterState) -> None:
        """Connects to the nodes of the state."""
        if self.peers is not None:
            self.peers.follow(state)


async def _admission(
    config: NodeConfig, platform: Platform, directory: NodeRecord, boot_id: bytes,
    credentials: Credentials | None,
) -> Admission | None:
    """What this node learned when it joined its cluster; None for a founding node. At its first start with
    ``join``, it is admitted now. At later ones it takes new addresses from the members, if they answer."""
    known = None if directory.admission is None else decode_admission(directory.admission)
    if not config.join:
        return known
    if directory.founding is not None:
        raise StartError(
            f"{config.data} belongs to a node that founded a cluster, so it cannot join one: "
            "start it without --join, or use an empty directory"
        )
    hello = Hello(
        PEER_VERSION, Purpose.JOIN, config.name, "", directory.store_id, boot_id,
        b"" if known is None else known.cluster_id, OWN_LEVELS, 0 if known is None else known.node,
    )
    request = JoinRequest(
        address_text(config.advertise), address_text(config.cluster[config.name]), config.spare,
        config.labels or (),
    )
    if known is None:
        async with _listening(config, platform.network):
            pass  # If a port is taken, the cluster need not learn of this node.
    try:
        admitted = await ask_to_join(
            platform.network, config.join, hello, request, platform.random, insist=known is None,
            credentials=credentials,
        )
    except StartError:
        directory.unbind()  # The next attempt may use another name.
        raise
    if known is not None:
        return known if admitted is None else known._replace(
            nodes=admitted.nodes, system_nodes=admitted.system_nodes
        )
    if admitted is not None:
        try:
            directory.record_admission(encode_admission(admitted))
        except OSError as error:
            raise StartError(f"the admission cannot be recorded: {error.strerror}") from error
        log.info("joined the cluster", node=config.name, cluster=admitted.cluster_id.hex())
    return admitted


async def _leave(
    engine: Engine, driver: Driver, clients: ClientServer, ports: Sequence[Port], scope: trio.CancelScope
) -> None:
    """Hands the node's leaderships over before it stops, so that its groups need no election, and sends
    its clients to other nodes."""
    try:
        await trio.sleep_forever()
    finally:
        with trio.CancelScope(shield=True):
            async with trio.open_nursery() as nursery:
                for port in ports:
                    nursery.start_soon(port.leave)
                await driver.hand_over()
            if (
                engine.forwarding.connected_peers
            ):  # Without another node, each moment until the restart is an outage.
                await clients.dismiss()
        scope.cancel()


def _started(config: NodeConfig, founding: Mapping[str, bytes] | None, engine: Engine) -> Started:
    addresses = {name: address_text(address) for name, address in config.cluster.items()}
    state = engine.cluster
    if founding is not None and state is not None and (
        state.level >= LEVEL_OF_CHANGES or set(addresses) == {config.name}
    ):
        # The list of founders has done its work. Group 0 knows the nodes.
        listed = {info.name: info.peer_address for info in state.shard_map.nodes.values()} | addresses
        addresses = {name: listed.get(name, "") for name in founding}
    cluster = tuple(sorted(addresses.items()))
    return Started(
        config.name, address_text(config.advertise), dict(cluster)[config.name], cluster, config.groups,
        config.replicas, config.together, str(config.data), config.ordering or RAFT,
    )


def _founder(config: NodeConfig, directory: FoundingRecord, engine: Engine) -> Founder:
    try:
        started = _started(config, directory.founding, engine)
        return Founder(started, directory, formed=engine.formed)
    except ListMismatch as error:
        raise StartError(str(error)) from error
    except OSError as error:
        raise StartError(f"the founding record cannot be written: {error.strerror}") from error


def _warn_of_ignored_options(config: NodeConfig, engine: Engine, *, is_founder: bool) -> None:
    """Warns if the options differ from those that the cluster was founded with."""
    shard_map, state = engine.shard_map, engine.cluster
    if shard_map is None or state is None:
        return  # The cluster has not formed yet.
    if config.ordering not in (None, ordering_of(state)):
        log.warning(
            "the protocol was fixed when the cluster was founded; --ordering changes nothing: use `quorate "
            "snapshot save`, and `quorate snapshot restore --ordering`",
            ordering=ordering_of(state), asked=config.ordering,
        )
    if not is_founder or state.founders or state.founded_groups != state.next_group - 1:
        return  # The other options are only for founders, and for the groups that they began with.
    groups = [info for group, info in shard_map.groups.items() if group != SYSTEM_GROUP]
    if len(groups) != config.groups:
        log.warning(
            "the number of groups was fixed when the cluster was founded; --groups changes nothing",
            groups=len(groups), asked=config.groups,
        )
    leaders = {info.replicas[0][1] for info in groups}
    if len(groups) > 1 < len(shard_map.nodes) and config.together is not (len(leaders) == 1):
        log.warning(
            "where leaders belong was fixed when the cluster was founded; --leaders changes nothing",
            leaders=leaders_text(len(leaders) == 1), asked=leaders_text(config.together),
        )
    replicas = max((len(info.replicas) for info in groups), default=0)
    asked = min(config.replicas, len(shard_map.nodes))
    if groups and replicas != asked:
        log.warning(
            "the number of replicas was fixed when the cluster was founded; --replicas changes nothing",
            replicas=replicas, asked=asked,
        )


@asynccontextmanager
async def _listening(
    config: NodeConfig, network: Network
) -> AsyncIterator[tuple[_Listeners, ...]]:
    """Listeners for clients, peers, operators, health checks, etcd and the gRPC API, closed at the end of the
    block."""
    opened: list[_Listeners] = []
    close_copies = partial(_close_copies, opened)
    close_in_children(close_copies)
    try:
        opened.append(await _listen(network, config.listen, "--listen"))
        opened.append(await _listen(network, config.peer, "--peer"))
        opened.append(await _listen(network, config.admin, "--admin"))
        opened.append(await _listen(network, config.health, "--health"))
        for address, _ in config.etcd:
            opened.append(await _listen(network, address, "--etcd"))
        opened.append(await _listen(network, config.grpc, "--grpc"))
        yield tuple(opened)
    finally:
        keep_in_children(close_copies)
        with trio.CancelScope(shield=True):
            for listeners in opened:
                for listener in listeners:
                    await listener.aclose()


def _close_copies(opened: Sequence[_Listeners]) -> None:
    """Closes the listeners in a forked child. Otherwise the ports would stay in use while the child runs."""
    for listeners in opened:
        for listener in listeners:
            if isinstance(listener, trio.SocketListener):
                os.close(listener.socket.detach())


async def _listen(network: Network, address: Address | None, flag: str) -> _Listeners:
    if address is None:
        return []
    host, port = address
    try:
        return await network.listen(host, port)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        remedy = f"; choose another port with {flag}" if error.errno == errno.EADDRINUSE else ""
        raise StartError(f"cannot listen at {flag} {address_text(address)}: {reason}{remedy}") from error


def _client_limits(config: NodeConfig) -> ClientLimits:
    """Those of each port for clients. They share what the process can open."""
    most = config.clients_max or _clients_max() // (1 + len(config.etcd) + (config.grpc is not None))
    usual = most - most // 10
    return ClientLimits(most, config.clients_per_address or usual, config.clients_per_user or usual)


def _clients_max() -> int:
    """How many client connections the limit on open files allows."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return 1 << 20
    return max(limit - DESCRIPTORS_KEPT, limit // 4)


@contextmanager
def _tuned() -> Iterator[None]:
    """Settings of the whole process that shorten pauses, at the cost of memory."""
    interval_s, thresholds = sys.getswitchinterval(), gc.get_threshold()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)
        gc.unfreeze()
        sys.setswitchinterval(interval_s)
