"""The metrics of a node, in the Prometheus format.

To add one, declare a :class:`Family` beside related ones and run ``make generated``, which writes
``docs/reference/metrics.generated.md``.

The node counts in plain integers (``shards/replica/telemetry/counts.py``). The client library's objects are
made only when a client asks for the metrics, a family at a time, so that no pause is long.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from types import SimpleNamespace
from typing import Any, Final, Generic, NamedTuple, TypeVar, cast

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.metrics_core import Metric

from quorate.primitives.errors import Code
from quorate.primitives.host.requests import NAMES
from quorate.primitives.types.work_queue.handle import STATES
from quorate.primitives.types.work_queue.machine_tasks import AGES_SAMPLED
from quorate.primitives.version import VERSION
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.together import split_name
from quorate.raftgroup.types import Role
from quorate.router.wire.status import Backup, Database
from quorate.shards.engine.admin.queues import CONSUMERS_MAX
from quorate.shards.engine.admin.status import ROLES
from quorate.shards.engine.health.readiness import is_ready
from quorate.shards.engine.health.reservations import STUCK_MS, stuck_reservations
from quorate.shards.engine.health.wording import Reason, mask_numbers
from quorate.shards.frontends.monitoring.health import node_checks
from quorate.shards.frontends.monitoring.measured import ApiCounts, CertificateNews, MeasuredNode, OnDatabase
from quorate.shards.frontends.monitoring.queue_survey import MEASURED_MAX, Survey
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.quotas import count_stale, quotas, reached
from quorate.shards.replica.system.state import Setting
from quorate.shards.replica.telemetry.counts import BOUNDS_US, CODES, CallCounts, Durations
from quorate.shards.runtime.process.certificate_expiry import first_ends

GROUPS_LISTED_MAX: Final = 256
"""Per-group metrics cover at most this many groups: those with the lowest numbers."""
PREFIX: Final = "quorate_"
T = TypeVar("T")
Sample = tuple[tuple[str, ...], float | Durations]
"""A sample's label values and its value."""
Reading = Iterable[Sample] | float | Durations | None
"""The samples of a metric with labels, the value of one without, or None if it has no sample now."""
OUTCOMES: Final[Mapping[int, str]] = {
    code: name.lower() for name, code in vars(Code).items() if type(code) is int
}
"""Names of answer codes."""
SAMPLES_A_PART: Final = 200
"""How many samples are encoded before other tasks get to run."""
_QUEUE: Final = ("namespace", "queue", "prefix", "together")
_OPTIONAL: Final = ("prefix", "together")
"""Labels that a sample has only if they are not empty."""
_OF_CELERY: Final = "celery/queue/"
_DATABASE_ROLES: Final = ("active", "standby", "loading")


class Groups:
    """Sums over the groups of a node. One pass over the groups serves several metrics."""

    def __init__(self, node: NodeId, groups: Mapping[GroupId, GroupDriver]) -> None:
        self.roles: Final[dict[str, int]] = dict.fromkeys(ROLES.values(), 0)
        self.lag: Final[dict[int, int]] = {}
        """By node: the largest number of log entries that it is behind in any group that this node leads."""
        self.failed_calls: Final[Counter[str]] = Counter()
        """The number of failed calls, by the class of the state machine."""
        self.leaderless = self.log_entries = self.apply_lag = 0
        self.sessions = self.waiting = self.queued = self.state_bytes = self.stopped_machines = 0
        for driver in groups.values():
            replica, applying = driver.replica, driver.applying
            self.roles[ROLES[replica.role]] += 1
            self.leaderless += not replica.leader and not driver.is_sidelined
            self.log_entries += max(0, driver.log.last_index() + 1 - driver.log.first_index())
            self.apply_lag = max(self.apply_lag, replica.commit - applying.applied)
            applier = applying.opened
            if applier is not None:
                self.state_bytes += applier.overlay_bytes + applier.cache_bytes
                self.stopped_machines += len(applier.comparing.alarms)
                for machine in applier.failing.machines():
                    self.failed_calls[machine.kind] += machine.kept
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

    def __init__(self, node: MeasuredNode, health: Sequence[Reason], survey: Survey) -> None:
        self.health: Final = health
        self.survey: Final = survey
        self.node: Final = node
        self.engine: Final = node.engine
        self.groups: Final = Groups(node.engine.node, node.engine.groups)
        self.queues: Final = node.peers.statistics()
        shard_map = node.engine.shard_map
        nodes = () if shard_map is None else shard_map.nodes.values()
        self.names: Final = {info.id: info.name for info in nodes if info.id != node.engine.node}
        """The names of the other nodes."""


class DatabaseMeasurement(NamedTuple):
    """One reading of the metrics of a process with ``--database``. It needs no running node."""

    status: Database
    commits: Durations


class Family(Generic[T]):
    """A metric, and the function that reads it. The name determines the type: a counter's name ends in
    ``_total``, and a histogram's in ``_duration_seconds``. All others are gauges.

    Every scrape includes the ``help`` text. The ``notes`` are Markdown that only the manual adds to it.
    """

    def __init__(
        self,
        name: str,
        help: str,
        read: Callable[[T], Reading],
        labels: tuple[str, ...] = (),
        notes: str = "",
    ) -> None:
        other = "histogram" if name.endswith("_duration_seconds") else "gauge"
        self.name: Final = name
        self.kind: Final = "counter" if name.endswith("_total") else other
        self.help: Final = help
        self.read: Final = read
        self.labels: Final = labels
        self.notes: Final = notes


def _info(now: Measurement) -> list[Sample]:
    shard_map = now.engine.shard_map
    cluster = "" if shard_map is None else shard_map.cluster_id.hex()
    database = now.node.database
    return [((now.node.name if database is None else database.name, cluster, VERSION), 1)]


def _problems(now: Measurement) -> list[Sample]:
    shown = (one for one in now.health if not one.names_data)
    labels = ((one.weight, mask_numbers(one.text), mask_numbers(one.more)) for one in shown)
    return [(one, 1) for one in dict.fromkeys(labels)]


def _calls(now: Measurement) -> Iterator[Sample]:
    for kind, type_, counts in _kinds(now):
        for code, count in enumerate(counts.outcomes):
            if count:
                yield (type_, kind, OUTCOMES.get(code, str(code))), count


def _durations(now: Measurement) -> Iterator[Sample]:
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


def _differing(now: Measurement) -> list[Sample]:
    return [
        ((str(found["group"]), node), 1)
        for found in now.engine.replica_comparisons.differing()[:GROUPS_LISTED_MAX]
        for node in found["nodes"]
    ]


def _stuck(now: Measurement) -> list[Sample]:
    stuck = stuck_reservations(now.engine.groups.values(), now.engine.shard_map)
    samples: list[Sample] = [
        ((str(group), str(decider)), count)
        for decider, counts in sorted(stuck.items())
        for group, count in sorted(counts.items())
    ]
    return samples[:GROUPS_LISTED_MAX]


def _slots(now: Measurement) -> int:
    shard_map = now.engine.shard_map
    led = {group for group, driver in now.engine.groups.items() if driver.leads and group != SYSTEM_GROUP}
    return 0 if shard_map is None else sum(owner in led for owner in shard_map.owners)


def _quota_used(now: Measurement) -> list[Sample]:
    """Returns, for each kind of quota, the highest fraction of its limit that any namespace uses."""
    cluster, highest = now.engine.cluster, dict[str, float]()
    for namespace, limits in quotas({} if cluster is None else cluster.settings).items():
        for kind, used in now.engine.quota_use.get(namespace, {}).items():
            if kind in limits:
                highest[kind] = max(highest.get(kind, 0.0), used / limits[kind])
    return [((kind,), part) for kind, part in highest.items()]


def _label_queue(queue: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns a work queue's values for the labels in ``_QUEUE``. The ``prefix`` label distinguishes a Celery
    queue from a work queue of the same name."""
    together, name = split_name(queue["name"])
    head, prefix, rest = name.partition(_OF_CELERY)
    return queue["namespace"], rest or name, head + prefix if rest else "", together or ""


def _list_figures(now: Measurement) -> Sequence[Mapping[str, Any]]:
    return now.survey.work_queues


def _list_tasks(now: Measurement) -> Iterator[Sample]:
    for queue in _list_figures(now):
        labels = _label_queue(queue)
        for state in STATES:
            yield (*labels, state), queue[state]


def _of_work_queues(figure: str) -> Callable[[Measurement], Reading]:
    """Returns a reader of one statistic, with a sample for each work queue that has a value for it."""
    return lambda now: [
        (_label_queue(one), one[figure]) for one in _list_figures(now) if one[figure] is not None
    ]


def _list_consumer_lags(now: Measurement) -> Iterator[Sample]:
    for one in now.survey.consumers:
        together, name = split_name(one["name"])
        yield (one["namespace"], name, together or "", one["consumer"]), one["lag"]


def _of_grpc(read: Callable[[ApiCounts], int]) -> Callable[[Measurement], Reading]:
    """Returns a reader of one count of the gRPC API. It gives no sample if the node does not serve that
    API."""
    return lambda now: None if now.node.grpc is None else read(now.node.grpc())


def _of_etcd(read: Callable[[ApiCounts], int]) -> Callable[[Measurement], Reading]:
    """Returns a reader of one count of the etcd API, with a sample for each listener."""
    return lambda now: [((address,), read(counts())) for address, counts in now.node.etcd.items()]


def _backup(now: Measurement) -> Backup | None:
    cluster = now.engine.cluster
    return None if cluster is None else cluster.settings.get(Setting.BACKUP)


def _last_backup(now: Measurement) -> float:
    backup = _backup(now)
    return 0 if backup is None else backup["saved"] or 0


def _backup_failing(now: Measurement) -> bool:
    backup = _backup(now)
    return now.node.cluster.saves_backups and backup is not None and backup["error"] is not None


def _in_role(status: Database, role: str, value: float | None) -> float | None:
    """Returns ``value`` if the process has that role and the database is usable. Otherwise returns None (no
    sample), since the last report may be stale."""
    return value if status["role"] == role and not status["problem"] else None


def _ends_of(news: CertificateNews) -> list[Sample]:
    return [((file,), at_s) for file, at_s in first_ends(news.ends).items()]


_INFO: Final[Family[Measurement]] = Family(
    "node_info",
    "This node's name, its cluster's id, and the release that it runs. Always 1.",
    _info,
    ("node", "cluster", "version"),
    notes="Join it to other metrics, or find nodes that still run an older release.",
)
_CERTIFICATE_ENDS: Final[Family[Measurement]] = Family(
    "certificate_expires_timestamp_seconds",
    "When the first certificate in the file expires, in seconds since 1970.",
    lambda now: _ends_of(now.node.certificates),
    ("file",),
    notes="Only with TLS, for the file of the node's certificate with its intermediate CAs, and for the "
    "file of its CAs. Alert 30 days before.",
)
_CERTIFICATE_REFUSED: Final[Family[Measurement]] = Family(
    "certificate_refused",
    "Whether new certificate files cannot be used, so that the previous ones stay in use.",
    lambda now: now.node.certificates.is_refused,
    notes="1: the log says why. The node could not restart with these files.",
)
FAMILIES: Final[tuple[Family[Measurement], ...]] = (
    _INFO,
    Family(
        "ready",
        "Whether the node serves clients: 1 if /readyz succeeds.",
        lambda now: is_ready(node_checks(now.node)),
        notes="Alert if it stays 0.",
    ),
    Family(
        "health_problem",
        "1 for each problem that `quorate status` lists. Only the leader of group 0 has it.",
        _problems,
        ("weight", "problem", "advice"),
        notes="Problems that name a namespace or a primitive are left out, and `N` replaces each "
        "measurement. Alert on the weights `bad` and `warning`.",
    ),
    Family(
        "calls_total",
        "Commands that this node applied as a leader, and queries that it answered.",
        _calls,
        ("type", "kind", "outcome"),
        notes="`type` is the primitive's type, and `kind` is `command` or `query`. The outcome `pending` "
        "means that the reply follows later, as when a lock is released. Shows throughput and the "
        "share of errors.",
    ),
    Family(
        "call_duration_seconds",
        "Time from a call's arrival at the node that serves it until its answer.",
        _durations,
        ("type", "kind"),
        notes="It leaves out the client's network. A call that waits, as for a lock, counts until it starts "
        "to wait.",
    ),
    Family(
        "slow_calls_total",
        "Calls that took longer than --slow-ms.",
        lambda now: now.engine.counts.slow.count,
        notes="The node's log says where their time went.",
    ),
    Family(
        "refusals_total",
        "Refusals that this node sent to its clients.",
        _refusals,
        ("reason",),
        notes="Clients retry by themselves after `not_leader`, `wrong_slot`, `unavailable` and `lost`. "
        "`overloaded` means that the cluster needs more capacity, and `bad_request` points to a "
        "faulty client.",
    ),
    Family(
        "work_queue_tasks",
        "Tasks of a work queue, by their state.",
        _list_tasks,
        (*_QUEUE, "state"),
        notes="The states are `ready`, `delayed`, `assigned` to a worker, and `dead`. Scale workers by "
        "`ready` and `assigned`, and alert when `dead` rises.",
    ),
    Family(
        "work_queue_oldest_ready_seconds",
        "How long the oldest ready task has waited for a worker; 0 if no task is ready.",
        _of_work_queues("oldest_s"),
        _QUEUE,
        notes="It counts from the end of a task's delay or last attempt, and looks at the next "
        f"{AGES_SAMPLED} tasks of each of the {AGES_SAMPLED} highest priorities. It leaves out tasks that "
        "became ready below feature level 16.",
    ),
    Family(
        "work_queue_waiting_workers",
        "Workers that wait for a task.",
        _of_work_queues("waiting"),
        _QUEUE,
        notes="If tasks are ready too, the queue's limits hold them back.",
    ),
    Family(
        "work_queue_submitted_total",
        "Tasks that were submitted since the queue was created.",
        _of_work_queues("submitted"),
        _QUEUE,
        notes="It does not start again at 0.",
    ),
    Family(
        "work_queue_completed_total",
        "Tasks that workers have completed since the queue was created.",
        _of_work_queues("completed"),
        _QUEUE,
        notes="It does not start again at 0.",
    ),
    Family(
        "queue_size",
        "Elements of a plain queue.",
        lambda now: [(_label_queue(one), one["size"]) for one in now.survey.queues],
        _QUEUE,
    ),
    Family(
        "log_consumer_lag_entries",
        "Entries of a log after the saved position of a named consumer.",
        _list_consumer_lags,
        ("namespace", "log", "together", "consumer"),
    ),
    Family(
        "queues_left_out",
        "Work queues, queues and consumers that this node's metrics leave out.",
        lambda now: [((kind,), count) for kind, count in now.survey.left_out.items()],
        ("kind",),
        notes=f"A node reports {MEASURED_MAX} of each kind: those with dead letters, the longest waits and "
        f"the largest backlogs. Of a log it reads {CONSUMERS_MAX} consumers, and counts the rest as one.",
    ),
    Family(
        "queue_groups_unread",
        "Groups whose queues this node could not read in time for this scrape.",
        lambda now: now.survey.unread_groups,
        notes="Above 0 only on an overloaded node, or with millions of primitives.",
    ),
    Family(
        "groups",
        "Replicas on this node, by their role.",
        lambda now: [((role,), count) for role, count in now.groups.roles.items()],
        ("role",),
        notes="The roles are `leader`, `follower`, `candidate` and `pre-candidate`. Shows how leaderships "
        "are spread.",
    ),
    Family(
        "groups_without_leader",
        "Groups with a replica on this node that know no leader.",
        lambda now: now.groups.leaderless,
        notes="Their calls wait, so alert if it stays above 0.",
    ),
    Family(
        "elections_won_total",
        "How often a replica on this node became its group's leader.",
        lambda now: now.engine.counts.elected,
        notes="If it grows while no node restarts, suspect a slow disk or network.",
    ),
    Family(
        "leaderships_lost_total",
        "How often a replica on this node stopped leading its group.",
        lambda now: now.engine.counts.leaderships_lost,
    ),
    Family(
        "group_leader",
        "Whether this node leads the group.",
        _group_leaders,
        ("group",),
        notes=f"Only for the first {GROUPS_LISTED_MAX} groups.",
    ),
    Family(
        "group_entries_committed_total",
        "Log entries that the group has committed since it was created, as far as this node knows.",
        _group_commits,
        ("group",),
        notes=f"It does not start again at 0. Only for the first {GROUPS_LISTED_MAX} groups. Shows the "
        "busiest group.",
    ),
    Family(
        "entries_applied_total",
        "Log entries of all groups that this node has applied.",
        lambda now: now.engine.counts.entries,
        notes="Shows the node's load.",
    ),
    Family(
        "replication_lag_entries",
        "How many log entries the peer is behind: the maximum over the groups that this node leads.",
        _lags,
        ("peer",),
        notes="High: the peer cannot keep up.",
    ),
    Family(
        "apply_lag_entries",
        "Committed log entries that this node has not applied: the maximum over its groups.",
        lambda now: now.groups.apply_lag,
        notes="High: the node lacks CPU time.",
    ),
    Family(
        "log_entries", "Entries in the logs of all groups on this node.", lambda now: now.groups.log_entries
    ),
    Family(
        "snapshots_sent_total",
        "Snapshots that followers have installed from this node.",
        lambda now: now.engine.snapshots.sender.sent,
        notes="If it grows often, followers fall far behind.",
    ),
    Family(
        "snapshots_installed_total",
        "Snapshots that this node has installed.",
        lambda now: now.engine.snapshots.receiver.installed,
    ),
    Family(
        "peer_connected",
        "Whether this node is connected to the peer.",
        _connected,
        ("peer",),
        notes="Shows a network partition between two nodes.",
    ),
    Family(
        "peer_queue_bytes",
        "Bytes that wait to be sent to the peer.",
        lambda now: [((name,), queue.queued_bytes) for name, queue in now.queues.items()],
        ("peer",),
        notes="High: the network is slow.",
    ),
    Family("store_bytes", "Size of the data directory.", lambda now: now.node.stored_bytes()),
    Family(
        "disk_free_bytes",
        "Free space on the disk of the data directory.",
        lambda now: now.node.disk()["free_bytes"],
        notes="Alert before the disk is full.",
    ),
    Family(
        "disk_size_bytes",
        "Size of the disk of the data directory.",
        lambda now: now.node.disk()["size_bytes"],
    ),
    Family(
        "disk_full",
        "Whether the node refuses new data because its disk is full.",
        lambda now: now.engine.disk.shortage > 0,
        notes="Alert above 0.",
    ),
    Family(
        "disk_hung",
        "Whether a current or recent write has waited seconds for the disk.",
        lambda now: now.engine.hung_disks.hung_ms > 0,
        notes="Alert above 0.",
    ),
    Family(
        "store_stalled",
        "Whether the store refuses writes because it has fallen behind.",
        lambda now: now.engine.writer.is_stalled,
        notes="1: the disk is too slow.",
    ),
    Family(
        "state_memory_bytes",
        "Memory for the state of all groups: unwritten rows and caches.",
        lambda now: now.groups.state_bytes,
    ),
    Family("syncs_total", "Syncs of the store's log to the disk.", lambda now: now.engine.writer.syncs),
    Family(
        "sessions",
        "Registrations of sessions in the groups that this node leads. A session has one in each group "
        "that it uses.",
        lambda now: now.groups.sessions,
        notes="Steady growth means that clients leak sessions.",
    ),
    Family(
        "waiting_calls",
        "Calls that wait for a lock, a permit or another grant, in the groups that this node leads.",
        lambda now: now.groups.waiting,
        notes="Shows contention.",
    ),
    Family(
        "stuck_reservations",
        f"Transactions' reservations older than {STUCK_MS // 1000} s, in the groups that this node leads.",
        _stuck,
        ("group", "waits_for"),
        notes="`group` has the reserved data, and the group `waits_for` decides the transaction. It has no "
        "sample while nothing is stuck. Alert if one stays.",
    ),
    Family(
        "queued_commands",
        "Records that wait to enter a log, in the groups that this node leads.",
        lambda now: now.groups.queued,
        notes="If it stays above 0, the node is overloaded.",
    ),
    Family("watches", "Watches that this node serves.", lambda now: now.engine.watches.streams),
    Family(
        "watches_lost_total",
        "Watches that ended because their next event was no longer kept.",
        lambda now: now.engine.watches.lost,
        notes="Their client read too slowly or came back too late. The node's log names it.",
    ),
    Family("client_connections", "Open client connections.", lambda now: now.node.clients.door.connections),
    Family(
        "client_connections_max",
        "How many client connections the node accepts.",
        lambda now: now.node.clients.door.limits.all,
        notes="Alert before it is reached.",
    ),
    Family(
        "client_connections_refused_total",
        "Client connections that were refused because there were too many.",
        lambda now: now.node.clients.door.refused.over_limit,
        notes="The limit may be that for all clients, for one address or for one user. The node's log says "
        "which.",
    ),
    Family(
        "client_connections_failed_total",
        "Connections that were closed before the other end had authenticated as a client.",
        lambda now: now.node.clients.door.refused.failed,
        notes="Port scans and expired certificates cause them. The node's log has addresses and reasons.",
    ),
    Family(
        "etcd_connections",
        "Open connections of etcd clients.",
        _of_etcd(lambda counts: counts.door.connections),
        ("address",),
    ),
    Family(
        "etcd_connections_max",
        "How many connections of etcd clients the address accepts.",
        _of_etcd(lambda counts: counts.door.limits.all),
        ("address",),
        notes="Alert before it is reached.",
    ),
    Family(
        "etcd_connections_refused_total",
        "Connections of etcd clients that were refused because there were too many.",
        _of_etcd(lambda counts: counts.door.refused.over_limit),
        ("address",),
        notes="The node's log says which limit was reached.",
    ),
    Family(
        "etcd_connections_failed_total",
        "Connections to the etcd API that were closed before the other end had authenticated.",
        _of_etcd(lambda counts: counts.door.refused.failed),
        ("address",),
        notes="The node's log has addresses and reasons.",
    ),
    Family(
        "etcd_calls_unauthenticated_total",
        "Calls of etcd clients that had no user, or a wrong name or token.",
        _of_etcd(lambda counts: counts.unauthenticated_calls),
        ("address",),
        notes="The audit log has addresses and users. `quorate_refusals_total` counts the calls that were "
        "refused for other reasons.",
    ),
    Family(
        "etcd_watches",
        "Open watches of etcd clients.",
        _of_etcd(lambda counts: counts.watches),
        ("address",),
        notes="Together they count as one in `quorate_watches`, except while they catch up with earlier "
        "changes.",
    ),
    Family(
        "grpc_connections",
        "Open connections to the gRPC API.",
        _of_grpc(lambda counts: counts.door.connections),
    ),
    Family(
        "grpc_connections_max",
        "How many connections the gRPC API accepts.",
        _of_grpc(lambda counts: counts.door.limits.all),
    ),
    Family(
        "grpc_connections_refused_total",
        "Connections to the gRPC API that were refused because there were too many.",
        _of_grpc(lambda counts: counts.door.refused.over_limit),
    ),
    Family(
        "grpc_connections_failed_total",
        "Connections to the gRPC API whose TLS handshake or certificate was refused.",
        _of_grpc(lambda counts: counts.door.refused.failed),
    ),
    Family(
        "grpc_calls_unauthenticated_total",
        "Calls of the gRPC API without a valid token or user.",
        _of_grpc(lambda counts: counts.unauthenticated_calls),
    ),
    Family(
        "grpc_sessions",
        "Sessions of the gRPC API that live in this node.",
        _of_grpc(lambda counts: counts.sessions),
    ),
    Family(
        "audit_lines_total",
        "Lines that were written to the audit log.",
        lambda now: None if now.node.audit is None else now.node.audit.written,
        notes="Only with --audit.",
    ),
    Family(
        "audit_lines_lost_total",
        "Lines that could not be written to the audit log.",
        lambda now: None if now.node.audit is None else now.node.audit.lost,
        notes="Only with --audit.",
    ),
    Family(
        "audit_failing",
        "Whether the audit log cannot be written.",
        lambda now: None if now.node.audit is None else now.node.audit.is_failing,
        notes="Only with --audit. Alert above 0.",
    ),
    _CERTIFICATE_ENDS,
    _CERTIFICATE_REFUSED,
    Family(
        "slots",
        "Slots of the groups that this node leads, of 16384 in the cluster.",
        _slots,
        notes="Shows how data is spread.",
    ),
    Family(
        "slot_moves", "Slot moves that this node is working on.", lambda now: len(now.engine.moves.describe())
    ),
    Family(
        "slot_moves_ended_total",
        "Slot moves that this node has worked on and that have ended.",
        lambda now: now.engine.moves.ended,
    ),
    Family(
        "stopped_machines",
        "Users' own state machines that are stopped on this node.",
        lambda now: now.groups.stopped_machines,
        notes="Alert above 0.",
    ),
    Family(
        "machine_failed_calls",
        "Failed timers and hooks that users' own state machines keep on this node.",
        lambda now: [((kind,), count) for kind, count in sorted(now.groups.failed_calls.items())],
        ("class",),
        notes="It has no sample while there are none. Alert on any. `quorate status` has the names.",
    ),
    Family(
        "replicas_differ",
        "1 for each replica that differs from most others of its group, as the group's leader has found.",
        _differing,
        ("group", "node"),
        notes="It has no sample while all replicas are equal. Alert on any.",
    ),
    Family(
        "replica_comparisons_total",
        "How often this node has compared all replicas of a group.",
        lambda now: now.engine.replica_comparisons.ended,
    ),
    Family(
        "namespaces_over_quota",
        "Namespaces that have reached their quota.",
        lambda now: 0 if now.engine.cluster is None else len(reached(now.engine.cluster.settings)),
        notes="All nodes report the same. `quorate quota ls` names the namespaces.",
    ),
    Family(
        "quota_used_ratio",
        "The highest share of a quota that any namespace uses. Only the leader of group 0 has it.",
        _quota_used,
        ("kind",),
        notes="The kinds are `keys`, `bytes`, `waiting_calls` and `watches`. Alert above 0.9; `quorate "
        "quota ls` names the namespace.",
    ),
    Family(
        "quota_counts_stale",
        "Namespaces whose usage is out of date. Only the leader of group 0 knows of any.",
        lambda now: count_stale(now.engine.quota_use),
        notes="Their quotas act on older figures. `quorate quota ls` names them.",
    ),
    Family(
        "last_backup_timestamp_seconds",
        "When the last successful scheduled backup started, in seconds since 1970; 0 if there is none.",
        _last_backup,
        notes="All nodes report the same. Alert if it is older than two intervals.",
    ),
    Family(
        "backup_failing",
        "Whether the last scheduled backup failed or is overdue; 0 without a schedule.",
        _backup_failing,
        notes="A backup is overdue if it has not ended within its interval. All nodes with a schedule "
        "report the same. Alert above 0.",
    ),
)
DATABASE_FAMILIES: Final[tuple[Family[DatabaseMeasurement], ...]] = (
    Family(
        "database_role",
        "1 for the role of this process, 0 for the others.",
        lambda now: [((role,), now.status["role"] == role) for role in _DATABASE_ROLES],
        ("role",),
        notes="The roles are `active`, `standby` and `loading`. A process that is cut off from the database "
        "keeps its role until it learns of a takeover, so also check `quorate_database_usable`.",
    ),
    Family(
        "database_usable",
        "Whether this process reaches the database, and may use its journal.",
        lambda now: now.status["record"] is not None and not now.status["problem"],
        notes="Alert if no active process has 1.",
    ),
    Family(
        "database_standbys",
        "Standbys that could take over at once. Only the active process has it.",
        lambda now: _in_role(now.status, "active", now.status["standbys"]),
        notes="It is missing while the database is unusable. Alert if it stays 0.",
    ),
    Family(
        "database_lag_seconds",
        "The age of the oldest record that this standby lacks.",
        lambda now: _in_role(now.status, "standby", now.status["lag_s"]),
        notes="Only standbys have it, while they can use the database. High: the standby cannot keep up.",
    ),
    Family(
        "database_journal_bytes",
        "Size of the journal in the database.",
        lambda now: now.status["journal_bytes"],
        notes="It is measured when this process reports to the database.",
    ),
    Family(
        "database_journal_bound_bytes",
        "The size below which the journal stays, unless a dump or a transaction holds up vacuum.",
        lambda now: now.status["journal_bound_bytes"],
        notes="It follows from the store's size at the last copy, and the highest write rate that this "
        "process has seen. It is missing while the cache loads. Alert if the journal is more than "
        "twice as large.",
    ),
    Family(
        "database_copy_bytes",
        "Size of the store at its last copy into the journal.",
        lambda now: now.status["copy_bytes"],
        notes="0 before the first copy.",
    ),
    Family(
        "database_commit_duration_seconds",
        "Time of this process's commits to the journal.",
        lambda now: now.commits,
        notes="This is the database's share of each call's latency.",
    ),
    Family(
        "database_takeovers_total",
        "How often this process became the active one.",
        lambda now: now.status["takeovers"],
        notes="If it grows often, commits take longer than --takeover.",
    ),
    Family(
        "database_errors_total",
        "Statements and attempts to connect that failed.",
        lambda now: now.status["errors"],
        notes="The log says why.",
    ),
    Family(
        "database_needs_recover",
        "Whether this process does not take over because the journal may lack acknowledged writes.",
        lambda now: now.status["needs_recover"],
        notes="Alert if it stays 1.",
    ),
    Family(
        "database_lost_writes",
        "Whether a client of this active process has seen writes that the database lacks.",
        lambda now: now.status["lost_writes"] is not None,
        notes="Alert above 0.",
    ),
)
"""The metrics that only processes with ``--database`` have, in every role."""


def exposition(
    node: MeasuredNode, health: Sequence[Reason] = (), survey: Survey | None = None
) -> Iterator[bytes]:
    """Yields the metrics in the Prometheus text format, in small parts, so that the caller can do other work
    in between. ``health``: the reasons for the cluster's health verdict."""
    now = Measurement(node, health, survey or Survey())
    for family in FAMILIES:
        yield from _encode_in_parts(family, family.read(now))
    if node.database is not None:
        yield _of_database(node.database)
    yield _encode(ProcessCollector(registry=None).collect())


def standby_exposition(process: OnDatabase, news: CertificateNews) -> Iterator[bytes]:
    """Yields the metrics, in the Prometheus text format, of a ``--database`` process whose node is not
    running. They omit ``quorate_ready``, since such a process is not meant to serve clients."""
    info: list[Sample] = [((process.name, process.describe()["cluster"] or "", VERSION), 1)]
    yield _encode([_metric(_INFO, info)])
    yield _encode(
        [_metric(_CERTIFICATE_ENDS, _ends_of(news)), _metric(_CERTIFICATE_REFUSED, news.is_refused)]
    )
    yield _of_database(process)
    yield _encode(ProcessCollector(registry=None).collect())


def _of_database(process: OnDatabase) -> bytes:
    now = DatabaseMeasurement(process.describe(), process.commits)
    return _encode([_metric(family, family.read(now)) for family in DATABASE_FAMILIES])


def _encode_in_parts(family: Family[T], reading: Reading) -> Iterator[bytes]:
    if not isinstance(reading, Iterable):
        yield _encode([_metric(family, reading)])
        return
    # Copy the samples first, because the node's state changes between the parts.
    samples = iter(list(reading))
    yield _encode([_metric(family, islice(samples, SAMPLES_A_PART))])
    while part := list(islice(samples, SAMPLES_A_PART)):
        yield _encode([_metric(family, part)]).split(b"\n", 2)[2]  # Without its HELP and TYPE lines.


def _encode(metrics: Iterable[Metric]) -> bytes:
    # The encoder wants a registry, but only calls its ``collect``.
    return generate_latest(cast(CollectorRegistry, SimpleNamespace(collect=lambda: metrics)))


def _metric(family: Family[T], reading: Reading) -> Metric:
    name = PREFIX + family.name
    metric = Metric(name.removesuffix("_total"), family.help, family.kind)
    if isinstance(reading, (int, float, Durations)):
        reading = [((), reading)]
    for values, value in reading or ():
        labels = {
            label: text
            for label, text in zip(family.labels, values, strict=True)
            if text or label not in _OPTIONAL
        }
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
