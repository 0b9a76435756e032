"""The metrics of a node, in the Prometheus format. ``docs/metrics.md`` lists them.

The node counts in plain integers (``shards/replica/telemetry/counts.py``). The client library's objects are
made only when a client asks for the metrics, a family at a time, so that no pause is long.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, cast

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.metrics_core import Metric

from quorate.primitives.errors import Code
from quorate.primitives.host.requests import NAMES
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import Role
from quorate.router.wire.status import Backup
from quorate.shards.engine.admin.status import ROLES
from quorate.shards.frontends.monitoring.build import release
from quorate.shards.frontends.monitoring.dashboard.health import Reason
from quorate.shards.frontends.monitoring.database_metrics import DATABASE_FAMILIES, DatabaseFamily
from quorate.shards.frontends.monitoring.health import is_ready, node_checks
from quorate.shards.frontends.monitoring.measured import EtcdClients, GrpcCounts, MeasuredNode, OnDatabase
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.quotas import quotas, reached
from quorate.shards.replica.system.state import Setting
from quorate.shards.replica.telemetry.counts import BOUNDS_US, CODES, CallCounts, Durations

GROUPS_LISTED_MAX: Final = 256
"""Metrics of single groups are given for the groups with the lowest numbers, at most so many."""
PREFIX: Final = "quorate_"
Sample = tuple[tuple[str, ...], float]
"""The values of the labels, and that of the sample."""
OUTCOMES: Final[Mapping[int, str]] = {
    code: name.lower() for name, code in vars(Code).items() if type(code) is int
}
"""Names of answer codes."""


class Groups:
    """Sums over the groups of a node. One pass over the groups serves several metrics."""

    __slots__ = (
        "apply_lag",
        "lag",
        "leaderless",
        "led",
        "log_entries",
        "queued",
        "roles",
        "sessions",
        "state_bytes",
        "stopped_machines",
        "waiting",
    )

    def __init__(self, node: NodeId, groups: Mapping[GroupId, GroupDriver]) -> None:
        self.roles: Final[dict[str, int]] = dict.fromkeys(ROLES.values(), 0)
        self.lag: Final[dict[int, int]] = {}
        """By node: how many entries it lacks in the group where it lacks the most."""
        self.leaderless = self.log_entries = self.apply_lag = 0
        self.sessions = self.waiting = self.queued = self.state_bytes = self.stopped_machines = 0
        for driver in groups.values():
            replica, applying = driver.replica, driver.applying
            self.roles[ROLES[replica.role]] += 1
            self.leaderless += not replica.leader
            self.log_entries += max(0, driver.log.last_index() + 1 - driver.log.first_index())
            self.apply_lag = max(self.apply_lag, replica.commit - applying.applied)
            applier = applying.opened
            if applier is not None:
                self.state_bytes += applier.overlay_bytes + applier.cache_bytes
                self.stopped_machines += len(applier.comparing.alarms)
            if replica.role != Role.LEADER:
                continue
            self.sessions += 0 if applier is None else len(applier.sessions)
            self.waiting += applying.waiters.deferred
            self.queued += driver.queued
            if not driver.is_quiesced:
                status = replica.status()
                for member, match in status.match.items():
                    other = driver.leadership.nodes.get(member)
                    if other is not None and other != node:
                        self.lag[other] = max(self.lag.get(other, 0), status.last - match)


class Measurement:
    """One reading of the metrics."""

    __slots__ = ("engine", "groups", "health", "names", "node", "queues")

    def __init__(self, node: MeasuredNode, health: Sequence[Reason]) -> None:
        self.health: Final = health
        self.node: Final = node
        self.engine: Final = node.engine
        self.groups: Final = Groups(node.engine.node, node.engine.groups)
        self.queues: Final = node.peers.statistics()
        shard_map = node.engine.shard_map
        nodes = () if shard_map is None else shard_map.nodes.values()
        self.names: Final = {info.id: info.name for info in nodes if info.id != node.engine.node}
        """The names of the other nodes."""


class Family(NamedTuple):
    """A metric, with all its labels."""

    name: str
    """With the suffix ``_total`` of a counter."""
    type: str
    labels: tuple[str, ...]
    help: str
    read: Callable[[Measurement], Iterable[Sample | tuple[tuple[str, ...], Durations]]]


def _one(value: float) -> list[Sample]:
    return [((), value)]


def _info(now: Measurement) -> list[Sample]:
    shard_map = now.engine.shard_map
    cluster = "" if shard_map is None else shard_map.cluster_id.hex()
    database = now.node.database
    return [((now.node.name if database is None else database.name, cluster, release()), 1)]


def _problems(now: Measurement) -> list[Sample]:
    return [((one.weight, one.text, one.more), 1) for one in now.health if not one.names_data]


def _calls(now: Measurement) -> Iterator[Sample]:
    for kind, type_, counts in _kinds(now):
        for code, count in enumerate(counts.outcomes):
            if count:
                yield (type_, kind, OUTCOMES.get(code, str(code))), count


def _durations(now: Measurement) -> Iterator[tuple[tuple[str, ...], Durations]]:
    for kind, type_, counts in _kinds(now):
        yield (type_, kind), counts.durations


def _kinds(now: Measurement) -> Iterator[tuple[str, str, CallCounts]]:
    counts = now.engine.counts
    for kind, by_type in (("command", counts.commands), ("query", counts.queries)):
        for type_, found in sorted(by_type.items()):
            yield kind, NAMES.get(type_, str(type_)), found


def _refusals(now: Measurement) -> list[Sample]:
    refused = now.engine.counts.refused
    return [((OUTCOMES.get(code, str(code)),), refused[code]) for code in range(CODES) if refused[code]]


def _group_leaders(now: Measurement) -> list[Sample]:
    groups = now.engine.groups
    return [((str(group),), int(groups[group].leads)) for group in sorted(groups)[:GROUPS_LISTED_MAX]]


def _group_commits(now: Measurement) -> list[Sample]:
    groups = now.engine.groups
    return [((str(group),), groups[group].replica.commit) for group in sorted(groups)[:GROUPS_LISTED_MAX]]


def _lags(now: Measurement) -> list[Sample]:
    return [((name,), now.groups.lag.get(node, 0)) for node, name in now.names.items()]


def _connected(now: Measurement) -> list[Sample]:
    connected = now.engine.forwarding.connected_peers
    return [((name,), int(node in connected)) for node, name in now.names.items()]


def _queues(now: Measurement) -> list[Sample]:
    return [((name,), queue.queued_bytes) for name, queue in now.queues.items()]


def _differing(now: Measurement) -> list[Sample]:
    return [
        ((str(found["group"]), node), 1)
        for found in now.engine.replica_comparisons.differing()[:GROUPS_LISTED_MAX] for node in found["nodes"]
    ]


def _slots(now: Measurement) -> list[Sample]:
    shard_map = now.engine.shard_map
    led = {group for group, driver in now.engine.groups.items() if driver.leads and group != SYSTEM_GROUP}
    return _one(0 if shard_map is None else sum(owner in led for owner in shard_map.owners))


def _quota_used(now: Measurement) -> list[Sample]:
    """The highest part for each kind. No label names a namespace: the pages for operators tell no names."""
    cluster, highest = now.engine.cluster, dict[str, float]()
    for namespace, limits in quotas({} if cluster is None else cluster.settings).items():
        for kind, used in now.engine.quota_use.get(namespace, {}).items():
            if kind in limits:
                highest[kind] = max(highest.get(kind, 0.0), used / limits[kind])
    return [((kind,), part) for kind, part in highest.items()]


def _of_grpc(read: Callable[[GrpcCounts], int]) -> Callable[[Measurement], list[Sample]]:
    """Reads a count of the gRPC API, if the node serves it."""

    def samples(now: Measurement) -> list[Sample]:
        counts = now.node.grpc
        return [] if counts is None else _one(read(counts()))

    return samples


def _of_etcd(read: Callable[[EtcdClients], int]) -> Callable[[Measurement], list[Sample]]:
    """Reads a count of each listener for the etcd API."""
    return lambda now: [((address,), read(clients)) for address, clients in now.node.etcd.items()]


def _backup(now: Measurement) -> Backup | None:
    cluster = now.engine.cluster
    return None if cluster is None else cluster.settings.get(Setting.BACKUP)


def _last_backup(now: Measurement) -> list[Sample]:
    backup = _backup(now)
    return _one(0 if backup is None else backup["saved"] or 0)


def _backup_failing(now: Measurement) -> list[Sample]:
    backup = _backup(now)
    return _one(int(now.node.cluster.saves_backups and backup is not None and backup["error"] is not None))


_INFO: Final = Family(
    "node_info", "gauge", ("node", "cluster", "version"),
    "This node's name, its cluster's id, and the release that it runs. Always 1.",
    _info,
)
FAMILIES: Final = (
    _INFO,
    Family(
        "ready", "gauge", (),
        "Whether the node serves clients: 1 if /readyz succeeds.",
        lambda now: _one(int(is_ready(node_checks(now.node)))),
    ),
    Family(
        "health_problem", "gauge", ("weight", "problem", "advice"),
        "1 for each problem that `quorate status` lists. Only the leader of group 0 has it.",
        _problems,
    ),
    Family(
        "calls_total", "counter", ("type", "kind", "outcome"),
        "Commands that this node applied as a leader, and queries that it answered.",
        _calls,
    ),
    Family(
        "call_duration_seconds", "histogram", ("type", "kind"),
        "Time from the arrival of a call at the node that serves it to its answer.",
        _durations,
    ),
    Family(
        "slow_calls_total", "counter", (),
        "Calls that took longer than --slow-ms, which the node's log describes.",
        lambda now: _one(now.engine.counts.slow.count),
    ),
    Family(
        "refusals_total", "counter", ("reason",),
        "Calls of this node's clients that were refused.",
        _refusals,
    ),
    Family(
        "groups", "gauge", ("role",),
        "Replicas on this node, by their role.",
        lambda now: [((role,), count) for role, count in now.groups.roles.items()],
    ),
    Family(
        "groups_without_leader", "gauge", (),
        "Groups with a replica on this node that know no leader.",
        lambda now: _one(now.groups.leaderless),
    ),
    Family(
        "elections_won_total", "counter", (),
        "How often a replica on this node became its group's leader.",
        lambda now: _one(now.engine.counts.elected),
    ),
    Family(
        "leaderships_lost_total", "counter", (),
        "How often a replica on this node stopped leading its group.",
        lambda now: _one(now.engine.counts.leaderships_lost),
    ),
    Family(
        "group_leader", "gauge", ("group",),
        "Whether this node leads the group.",
        _group_leaders,
    ),
    Family(
        "group_entries_committed_total", "counter", ("group",),
        "Log entries that the group has committed since it was created, as far as this node knows.",
        _group_commits,
    ),
    Family(
        "entries_applied_total", "counter", (),
        "Log entries of all groups that this node has applied.",
        lambda now: _one(now.engine.counts.entries),
    ),
    Family(
        "replication_lag_entries", "gauge", ("peer",),
        "Log entries that the peer lacks in the group where it lacks the most, among the groups that "
        "this node leads.",
        _lags,
    ),
    Family(
        "apply_lag_entries", "gauge", (),
        "Committed log entries that this node has not applied, in the group with the most of them.",
        lambda now: _one(now.groups.apply_lag),
    ),
    Family(
        "log_entries", "gauge", (),
        "Entries in the logs of all groups on this node.",
        lambda now: _one(now.groups.log_entries),
    ),
    Family(
        "store_bytes", "gauge", (),
        "Size of the data directory.",
        lambda now: _one(now.node.stored_bytes()),
    ),
    Family(
        "disk_free_bytes", "gauge", (),
        "Free space on the disk of the data directory.",
        lambda now: _one(now.node.disk()["free_bytes"]),
    ),
    Family(
        "disk_size_bytes", "gauge", (),
        "Size of the disk of the data directory.",
        lambda now: _one(now.node.disk()["size_bytes"]),
    ),
    Family(
        "disk_full", "gauge", (),
        "Whether the node takes no new data because its disk is full.",
        lambda now: _one(int(now.engine.disk.shortage > 0)),
    ),
    Family(
        "store_stalled", "gauge", (),
        "Whether the store refuses writes for the moment.",
        lambda now: _one(int(now.engine.writer.is_stalled)),
    ),
    Family(
        "state_memory_bytes", "gauge", (),
        "Memory that the state of all groups takes.",
        lambda now: _one(now.groups.state_bytes),
    ),
    Family(
        "syncs_total", "counter", (),
        "Syncs of the store's log to the disk.",
        lambda now: _one(now.engine.writer.syncs),
    ),
    Family(
        "snapshots_sent_total", "counter", (),
        "Snapshots that followers have installed from this node.",
        lambda now: _one(now.engine.snapshots.sent),
    ),
    Family(
        "snapshots_installed_total", "counter", (),
        "Snapshots that this node has installed.",
        lambda now: _one(now.engine.snapshots.installed),
    ),
    Family(
        "sessions", "gauge", (),
        "Registrations of sessions in the groups that this node leads. A session has one in each group "
        "that it uses.",
        lambda now: _one(now.groups.sessions),
    ),
    Family(
        "waiting_calls", "gauge", (),
        "Calls that wait for something to be granted, such as a lock, in the groups that this node "
        "leads.",
        lambda now: _one(now.groups.waiting),
    ),
    Family(
        "queued_commands", "gauge", (),
        "Records that wait to enter a log, in the groups that this node leads.",
        lambda now: _one(now.groups.queued),
    ),
    Family(
        "watches", "gauge", (),
        "Watches that this node serves.",
        lambda now: _one(now.engine.watches.streams),
    ),
    Family(
        "watches_lost_total", "counter", (),
        "Watches that ended because their next event was no longer kept.",
        lambda now: _one(now.engine.watches.lost),
    ),
    Family(
        "client_connections", "gauge", (),
        "Open connections of clients.",
        lambda now: _one(now.node.clients.connections),
    ),
    Family(
        "client_connections_max", "gauge", (),
        "How many connections of clients the node accepts.",
        lambda now: _one(now.node.clients.clients_max),
    ),
    Family(
        "client_connections_refused_total", "counter", (),
        "Connections of clients that were refused because there were too many.",
        lambda now: _one(now.node.clients.refused.over_limit),
    ),
    Family(
        "client_connections_failed_total", "counter", (),
        "Connections whose other end did not show that it is a client with access.",
        lambda now: _one(now.node.clients.refused.failed),
    ),
    Family(
        "etcd_connections", "gauge", ("address",),
        "Open connections of clients of etcd.",
        _of_etcd(lambda clients: clients.connections),
    ),
    Family(
        "etcd_connections_max", "gauge", ("address",),
        "How many connections of clients of etcd the address accepts.",
        _of_etcd(lambda clients: clients.clients_max),
    ),
    Family(
        "etcd_connections_refused_total", "counter", ("address",),
        "Connections of clients of etcd that were refused because there were too many.",
        _of_etcd(lambda clients: clients.refused.over_limit),
    ),
    Family(
        "etcd_connections_failed_total", "counter", ("address",),
        "Connections to the address whose other end did not show that it is a client with access.",
        _of_etcd(lambda clients: clients.refused.failed),
    ),
    Family(
        "etcd_calls_unauthenticated_total", "counter", ("address",),
        "Calls of clients of etcd that were refused because the client did not show who it is.",
        _of_etcd(lambda clients: clients.unauthenticated_calls),
    ),
    Family(
        "etcd_watches", "gauge", ("address",),
        "Watches of clients of etcd.",
        _of_etcd(lambda clients: clients.watches),
    ),
    Family(
        "grpc_connections", "gauge", (),
        "Open connections to the gRPC API.",
        _of_grpc(lambda counts: counts.connections),
    ),
    Family(
        "grpc_connections_max", "gauge", (),
        "How many connections the gRPC API accepts.",
        _of_grpc(lambda counts: counts.connections_max),
    ),
    Family(
        "grpc_connections_refused_total", "counter", (),
        "Connections to the gRPC API that were refused because there were too many.",
        _of_grpc(lambda counts: counts.refused),
    ),
    Family(
        "grpc_connections_failed_total", "counter", (),
        "Connections to the gRPC API whose TLS handshake or certificate was refused.",
        _of_grpc(lambda counts: counts.failed),
    ),
    Family(
        "grpc_calls_unauthenticated_total", "counter", (),
        "Calls of the gRPC API without a valid token or user.",
        _of_grpc(lambda counts: counts.unauthenticated_calls),
    ),
    Family(
        "grpc_sessions", "gauge", (),
        "Sessions of the gRPC API that live in this node.",
        _of_grpc(lambda counts: counts.sessions),
    ),
    Family(
        "audit_lines_total", "counter", (),
        "Lines that were written to the audit log.",
        lambda now: [] if now.node.audit is None else _one(now.node.audit.written),
    ),
    Family(
        "audit_lines_lost_total", "counter", (),
        "Lines that could not be written to the audit log.",
        lambda now: [] if now.node.audit is None else _one(now.node.audit.lost),
    ),
    Family(
        "audit_failing", "gauge", (),
        "Whether the audit log cannot be written.",
        lambda now: [] if now.node.audit is None else _one(int(now.node.audit.is_failing)),
    ),
    Family(
        "certificate_expires_timestamp_seconds", "gauge", ("file",),
        "When the first certificate in the file ends, in seconds since 1970.",
        lambda now: [((file,), at_s) for file, at_s in now.node.certificates.first_ends.items()],
    ),
    Family(
        "certificate_refused", "gauge", (),
        "Whether new certificate files cannot be used, so that the previous ones stay in use.",
        lambda now: _one(int(now.node.certificates.is_refused)),
    ),
    Family(
        "peer_connected", "gauge", ("peer",),
        "Whether this node is connected to the peer.",
        _connected,
    ),
    Family(
        "peer_queue_bytes", "gauge", ("peer",),
        "Bytes that wait to be sent to the peer.",
        _queues,
    ),
    Family(
        "slots", "gauge", (),
        "Slots of the groups that this node leads, of 16384 in the cluster.",
        _slots,
    ),
    Family(
        "slot_moves", "gauge", (),
        "Moves of slots to another group that this node works on.",
        lambda now: _one(len(now.engine.moves.describe())),
    ),
    Family(
        "slot_moves_ended_total", "counter", (),
        "Moves of slots that this node has worked on and that are over.",
        lambda now: _one(now.engine.moves.ended),
    ),
    Family(
        "stopped_machines", "gauge", (),
        "State machines of users that are stopped on this node because their replicas differ.",
        lambda now: _one(now.groups.stopped_machines),
    ),
    Family(
        "replicas_differ", "gauge", ("group", "node"),
        "Always 1: the node's replica of the group differs from the others, as the group's leader has found.",
        _differing,
    ),
    Family(
        "replica_comparisons_total", "counter", (),
        "Groups whose replicas this node has compared, counted each time.",
        lambda now: _one(now.engine.replica_comparisons.ended),
    ),
    Family(
        "namespaces_over_quota", "gauge", (),
        "Namespaces that have reached their quota.",
        lambda now: _one(0 if now.engine.cluster is None else len(reached(now.engine.cluster.settings))),
    ),
    Family(
        "quota_used_ratio", "gauge", ("kind",),
        "The part of its quota that the namespace uses which uses the most. The leader of group 0 counts it.",
        _quota_used,
    ),
    Family(
        "last_backup_timestamp_seconds", "gauge", (),
        "When the last scheduled backup that succeeded was begun, in seconds since 1970; 0: there is none.",
        _last_backup,
    ),
    Family(
        "backup_failing", "gauge", (),
        "Whether the last scheduled backup failed or is overdue; 0 without a schedule.",
        _backup_failing,
    ),
)


class _Registry:
    """Hands metrics to the library's encoder."""

    __slots__ = ("_metrics",)

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics: Final = metrics

    def collect(self) -> Iterable[Metric]:
        """Called by the encoder."""
        return self._metrics


def exposition(node: MeasuredNode, health: Sequence[Reason] = ()) -> Iterator[bytes]:
    """Yields the metrics as text, a family at a time. Other work may be done in between. ``health``: the
    reasons of the cluster's verdict."""
    now = Measurement(node, health)
    for family in FAMILIES:
        yield _encode([_metric(family, family.read(now))])
    if node.database is not None:
        yield _of_database(node.database)
    yield _encode(ProcessCollector(registry=None).collect())


def standby_exposition(process: OnDatabase) -> Iterator[bytes]:
    """The same for a process on a database whose node does not run. It has no ``quorate_ready``, since it is
    not meant to serve clients."""
    info: list[Sample] = [((process.name, process.describe()["cluster"] or "", release()), 1)]
    yield _encode([_metric(_INFO, info)])
    yield _of_database(process)
    yield _encode(ProcessCollector(registry=None).collect())


def _of_database(process: OnDatabase) -> bytes:
    now = process.describe()
    return _encode([
        _metric(family, [((), process.commits)] if family.read is None else family.read(now))
        for family in DATABASE_FAMILIES
    ])


def _encode(metrics: Iterable[Metric]) -> bytes:
    return generate_latest(cast(CollectorRegistry, _Registry(metrics)))


def _metric(
    family: Family | DatabaseFamily, samples: Iterable[tuple[tuple[str, ...], float | Durations]]
) -> Metric:
    name = PREFIX + family.name
    metric = Metric(name.removesuffix("_total"), family.help, family.type)
    for values, value in samples:
        labels = dict(zip(family.labels, values, strict=True))
        if isinstance(value, Durations):
            _add_histogram(metric, name, labels, value)
        else:
            metric.add_sample(name, labels, value)
    return metric


def _add_histogram(metric: Metric, name: str, labels: dict[str, str], durations: Durations) -> None:
    total = 0
    for at, count in enumerate(durations.buckets):
        total += count
        bound = f"{BOUNDS_US[at] / 1e6:g}" if at < len(BOUNDS_US) else "+Inf"
        metric.add_sample(f"{name}_bucket", {**labels, "le": bound}, total)
    metric.add_sample(f"{name}_count", labels, total)
    metric.add_sample(f"{name}_sum", labels, durations.sum_us / 1e6)
