"""``quorate serve`` and ``quorate dev``: run nodes."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

from quorate.ops.cli import logs
from quorate.ops.cli.arguments import Directory, Flag, HostPort, Whole
from quorate.ops.cli.exits import Failure, UsageError
from quorate.ops.cli.program import Parameter
from quorate.ops.nodes.config import (
    GROUPS_DEFAULT,
    GROUPS_MAX,
    Failover,
    Leaders,
    Options,
    OrderingName,
    as_flags,
    etcd_settings,
    merge,
    with_environment,
)
from quorate.ops.nodes.config_file import read_file
from quorate.ops.nodes.database import DatabaseUrl, Schema

PORT: Final = 7400
DEV_NODES_MAX: Final = 9
Duration = Annotated[str, Parameter(metavar="DURATION")]
Version = Annotated[str, Parameter(metavar="1.2|1.3")]


async def serve(
    *, name: str | None = None, data: Annotated[str | None, Parameter(metavar="DIR")] = None,
    listen: HostPort | None = None, peer: HostPort | None = None, admin: HostPort | None = None,
    health: HostPort | None = None, grpc: HostPort | None = None,
    etcd: Annotated[
        Sequence[str] | None, Parameter(metavar="HOST:PORT[/NAMESPACE]", read=str, repeats=True)
    ] = None,
    etcd_advertise: Annotated[
        Sequence[str] | None, Parameter(metavar="HOST:PORT[/NAMESPACE]", read=str, repeats=True)
    ] = None,
    etcd_max_txn_ops: Whole | None = None, etcd_progress_interval: Duration | None = None,
    etcd_tls_min_version: Version | None = None, etcd_compact_after: Duration | None = None,
    etcd_compact_revisions: Whole | None = None,
    advertise: HostPort | None = None,
    database: DatabaseUrl | None = None, database_schema: Schema | None = None,
    database_failover: Failover | None = None, takeover: Duration | None = None,
    cluster: Annotated[str | None, Parameter(metavar="LIST")] = None,
    join: Annotated[str | None, Parameter(metavar="HOST:PEERPORT,…")] = None, spare: Flag | None = None,
    label: Annotated[Sequence[str] | None, Parameter(metavar="NAME=VALUE", read=str, repeats=True)] = None,
    machine: Annotated[Sequence[str] | None, Parameter(metavar="MODULE", read=str, repeats=True)] = None,
    groups: Whole | None = None,
    replicas: Whole | None = None, leaders: Leaders | None = None, ordering: OrderingName | None = None,
    tls_cert: Annotated[str | None, Parameter(metavar="FILE")] = None,
    tls_key: Annotated[str | None, Parameter(metavar="FILE")] = None,
    tls_ca: Annotated[str | None, Parameter(metavar="FILE")] = None, allow_plaintext: Flag | None = None,
    allow_token_only: Flag | None = None,
    backup: Annotated[str | None, Parameter(metavar="PLAN")] = None,
    audit: Annotated[str | None, Parameter(metavar="FILE")] = None,
    clients_per_address: Whole | None = None, clients_per_user: Whole | None = None,
    cache_mib: Whole | None = None, processes: Annotated[str | None, Parameter(metavar="N|auto")] = None,
    election_min: Duration | None = None,
    config: Path | None = None, slow_ms: Whole | None = None, tracing: Flag | None = None,
    log_level: logs.Level | None = None,
    until_eof: Flag = False,
) -> int:
    """Run one node of a cluster until interrupted.

    It prints "ready: HOST:PORT" when all groups have leaders and the node serves clients. With --database,
    one process serves; each other one prints "standby: HOST:PORT" when it could take over.

    Parameters
    ----------
    name
        This node's name in the cluster. Default with --database: its address.
    data
        Directory for its data, created if it does not exist. No other node can use it. With --database it is
        only a cache, and temporary by default.
    listen
        Address for clients.
    peer
        Address for other nodes. Default: this node's address in --cluster.
    admin
        Address of an HTTP port with a dashboard (/), metrics (/metrics) and health checks (/livez, /readyz).
        Default: none.
    health
        Address of an HTTP port with the health checks only, for programs without a certificate, such as
        Kubernetes. It is never encrypted. Default: none.
    grpc
        Address for the gRPC API, which programs in other languages use without a proxy. Default: none.
    etcd
        Address for clients of etcd, which see the key space of the namespace. May be repeated. Default: none.
    etcd_advertise
        Address that clients of etcd find in the member list, for a node behind a port mapping. May be
        repeated, once for each namespace. Default: the address of --etcd.
    etcd_max_txn_ops
        The most checks of a transaction of etcd's clients, and steps in each branch. Default: 128.
    etcd_progress_interval
        Time between progress notices to idle watches of etcd's clients that ask for them. Default: 10m.
    etcd_tls_min_version
        The lowest version of TLS for clients of etcd. Default: 1.3.
    etcd_compact_after
        Compact the revisions of etcd's key spaces that have been out of date for so long, as in 1h. Give it
        to all nodes. Default: only clients compact.
    etcd_compact_revisions
        Instead: keep so many revisions before the latest, and compact the others.
    advertise
        Address that clients connect to. Default: the address of --listen; if that is 0.0.0.0 or [::], the
        host of --peer or this computer's own address.
    database
        Keep all data in this PostgreSQL database, as in postgresql://db/app, instead of on a cluster's disks.
        PG* variables and password files work as with psql. Default: QUORATE_DATABASE, or none.
    database_schema
        The cluster's schema in the database, in lower case. The first start creates it. Default: quorate.
    database_failover
        checked (default): after a failover of the database, only the active process can go on, since it knows
        whether writes are missing. lossless: replication is synchronous, so a standby can, too.
    takeover
        With --database: a standby takes over when the active process was silent for this time. Default: 2s.
    cluster
        All founding nodes: n1=HOST:PEERPORT,n2=…; the same for every node. Default: this node alone.
    join
        Join the cluster of these nodes instead of founding one. Only the first start needs it.
    spare
        Join as a spare, which takes over when another node is lost.
    label
        Describes this node, as in zone=a. Each group's replicas are spread over the values. May be repeated.
    machine
        Module with state machines of your own that clients may use, such as shop.auctions. The same for every
        node. May be repeated.
    groups
        Number of data groups. Default: 16. The same for every founding node.
    replicas
        Copies of each group. Default: 3, or fewer if there are fewer nodes. The same for every founding node.
        If one or two founders each have every group, groups grow to 3 copies as nodes join.
    leaders
        spread (default): each node leads a share of the groups. together: one node leads all groups, which
        takes less processor time in total. The same for every founding node.
    ordering
        The protocol of the data groups: raft (default, and recommended) or nopaxos. The same for every
        founding node.
    tls_cert
        This node's certificate. Clients and other nodes then need TLS and a certificate. The file is read
        again when it changes, like the next two.
    tls_key
        The key of --tls-cert.
    tls_ca
        Certificate of the CA that signs the certificates of nodes and clients.
    allow_plaintext
        Allow addresses that other computers can reach, although traffic is not encrypted. With --tls-cert:
        accept connections without TLS as well, while a cluster changes over to TLS.
    allow_token_only
        With --tls-cert: let in clients without a certificate if they show a valid token. Other nodes always
        need a certificate.
    backup
        Save a backup of the cluster regularly, as in "/var/backups/quorate every 24h keep 7". Give it to all
        nodes: one of them saves each backup.
    audit
        Append a JSON line to this file for each change by an administrator and each refusal: who asked, from
        where, for what. Default: no audit log.
    clients_per_address
        Client connections from one address at a time. Default: nine tenths of all that the node takes.
    clients_per_user
        The same for the connections with a certificate of one user.
    cache_mib
        Memory for the node's caches in MiB, for all groups together. Default: 96.
    processes
        Run so many nodes, to use more cores. Each listens one port higher than the one before, and the
        cluster treats them as one computer. auto: three for four cores. Default: 1.
    config
        TOML file with the names of these options as keys; options on the command line win.
    election_min
        Use at least this election timeout, whatever `quorate cluster timing` has set. For nodes that are too
        far apart to elect a leader without it.
    slow_ms
        Log calls that take this many milliseconds, with where their time went. Default: 500; 0: none.
    tracing
        Export OpenTelemetry spans of the calls that clients trace, by OTLP over HTTP. The variables OTEL_… in
        the environment say where.
    log_level
        Lowest level to log to standard error. Default: info.
    until_eof
        Also stop when standard input ends, so that the node does not outlive its parent process.
    """
    flags = Options(
        name=name, data=data, listen=listen, peer=peer, admin=admin, health=health, advertise=advertise,
        etcd=None if etcd is None else list(etcd), grpc=grpc,
        etcd_advertise=None if etcd_advertise is None else list(etcd_advertise),
        etcd_max_txn_ops=etcd_max_txn_ops, etcd_progress_interval=etcd_progress_interval,
        etcd_tls_min_version=etcd_tls_min_version, etcd_compact_after=etcd_compact_after,
        etcd_compact_revisions=etcd_compact_revisions,
        cluster=cluster, join=join, spare=spare, label=None if label is None else list(label),
        machine=None if machine is None else list(machine), groups=groups,
        replicas=replicas, leaders=leaders, allow_plaintext=allow_plaintext, slow_ms=slow_ms,
        tracing=tracing, log_level=log_level,
        tls_cert=tls_cert, tls_key=tls_key, tls_ca=tls_ca, backup=backup,
        audit=audit, clients_per_address=clients_per_address, clients_per_user=clients_per_user,
        allow_token_only=allow_token_only, cache_mib=cache_mib,
        database=database, database_schema=database_schema, database_failover=database_failover,
        takeover=takeover, processes=processes, ordering=ordering, election_min=election_min,
    )
    from quorate.ops.nodes.host_processes import Plan

    try:
        file = None if config is None else read_file(config, with_data=data is None)
        plan = Plan(with_environment(merge(flags, file)))
    except Failure as error:
        # A service manager must not try the same file again.
        if config is None or "NOTIFY_SOCKET" in os.environ:
            raise UsageError(str(error)) from None
        raise
    logs.configure(plan.first.log_level)
    return await plan.run(until_eof=until_eof)


async def dev(
    *, nodes: Whole = 3, port: Whole = PORT, data: Directory | None = None, groups: Whole = GROUPS_DEFAULT,
    replicas: Whole | None = None, leaders: Leaders = "together", no_restart: Flag = False,
    machine: Annotated[Sequence[str] | None, Parameter(metavar="MODULE", read=str, repeats=True)] = None,
    tls: Flag = False, tracing: Flag = False, grpc: Annotated[Whole | None, Parameter(metavar="PORT")] = None,
    etcd: Annotated[Whole | None, Parameter(metavar="PORT")] = None,
    etcd_max_txn_ops: Whole | None = None, etcd_progress_interval: Duration | None = None,
    etcd_tls_min_version: Version | None = None, etcd_compact_after: Duration | None = None,
    etcd_compact_revisions: Whole | None = None, ordering: OrderingName | None = None,
    log_level: logs.Level = "error",
) -> int:
    """Run a cluster on this computer until interrupted, each node in its own process.

    It prints a line for each node, "ready: quorate://…" when the cluster serves clients, and a first command
    to try. A node that dies is started again after two seconds.

    Parameters
    ----------
    nodes
        Number of nodes.
    port
        Client port of the first node; the others use the next ports. Peer ports are 100 higher.
    data
        Directory for the data. Default: a temporary directory that is deleted at the end.
        A cluster that exists there keeps its groups, replicas, leaders and ordering.
    groups
        Number of data groups.
    replicas
        Copies of each group. Default: 3, or fewer if there are fewer nodes.
    leaders
        together: one node leads all groups, which is faster on one computer. spread: each node leads a share.
    ordering
        The protocol of the data groups: raft (default) or nopaxos.
    no_restart
        Do not restart a node that dies.
    machine
        Module with state machines of your own that clients may use, such as shop.auctions. May be repeated.
    tls
        Encrypt all connections, with certificates in the directory for the data.
    tracing
        Export OpenTelemetry spans of the calls that clients trace. The variables OTEL_… in the environment
        say where.
    grpc
        Serve the gRPC API, too: at this port of the first node, and the next ports of the others.
    etcd
        Serve clients of etcd, too: at this port of the first node, and the next ports of the others.
    etcd_max_txn_ops
        The most checks of a transaction of etcd's clients, and steps in each branch. Default: 128.
    etcd_progress_interval
        Time between progress notices to idle watches of etcd's clients that ask for them. Default: 10m.
    etcd_tls_min_version
        The lowest version of TLS for clients of etcd. Default: 1.3.
    etcd_compact_after
        Compact the revisions of etcd's key spaces that have been out of date for so long, as in 1h.
    etcd_compact_revisions
        Instead: keep so many revisions before the latest, and compact the others.
    log_level
        Lowest level that the nodes log to standard error.
    """
    for flag, value, most in (("nodes", nodes, DEV_NODES_MAX), ("groups", groups, GROUPS_MAX)):
        if not 1 <= value <= most:
            raise UsageError(f"--{flag} {value}: expected a number from 1 to {most}")
    if replicas is not None and not 1 <= replicas <= nodes:
        raise UsageError(f"--replicas {replicas}: expected a number from 1 to {nodes}, the number of nodes")
    for_etcd = Options(
        etcd_max_txn_ops=etcd_max_txn_ops, etcd_progress_interval=etcd_progress_interval,
        etcd_tls_min_version=etcd_tls_min_version, etcd_compact_after=etcd_compact_after,
        etcd_compact_revisions=etcd_compact_revisions,
    )
    try:
        etcd_settings(for_etcd)
    except Failure as error:
        raise UsageError(str(error)) from None
    logs.configure(log_level)
    from quorate.ops.nodes.dev import DevOptions, run

    modules = () if machine is None else tuple(machine)
    return await run(
        DevOptions(
            nodes, port, data, groups, replicas, leaders, not no_restart, log_level, modules, tls, tracing,
            etcd, as_flags(for_etcd), grpc, ordering,
        )
    )
