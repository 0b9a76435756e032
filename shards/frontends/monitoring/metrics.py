"""The metrics of a node, in the Prometheus format.

To add one, declare a :class:`Family` beside related ones and run ``make generated``, which writes
``docs/reference/metrics.generated.md``.

The node counts in plain integers (``shards/replica/telemetry/counts.py``). The client library's objects are
made only when a client asks for the metrics, one family at a time, so that the node is never blocked for
long.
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
from quorate.primitives.types.work_queue.machine_tasks import AGES_SAMPLED
from quorate.primitives.version import VERSION
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.together import split_name
from quorate.raftgroup.types import Role
from quorate.router.wire.status import Backup, Database
from quorate.shards.engine.admin.queues import CONSUMERS_MAX
from quorate.shards.engine.admin.status import ROLES
from quorate.shards.engine.health.readiness import is_ready
from quorate.shards.engine.health.reservations import STUCK_MS, count_stuck_reservations
from quorate.shards.engine.health.wording import Reason, mask_numbers
from quorate.shards.frontends.monitoring.health import run_node_checks
from quorate.shards.frontends.monitoring.measured import (
    ApiCounts,
    CertificateState,
    DatabaseStatus,
    MeasuredNode,
)
from quorate.shards.frontends.monitoring.queue_survey import MEASURED_MAX, Survey
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.quotas import count_stale, read_quotas, read_reached_quotas
from quorate.shards.replica.system.state import Setting
from quorate.shards.replica.telemetry.counts import BOUNDS_US, CODE_COUNT, CallCounts, DurationHistogram
from quorate.shards.runtime.process.certificate_expiry import earliest_expiry_by_file

GROUPS_LISTED_MAX: Final = 256
"""Per-group metrics cover at most this many groups: those with the lowest numbers."""
PREFIX: Final = "quorate_"
T = TypeVar("T")
Sample = tuple[tuple[str, ...], float | DurationHistogram]
"""A sample's label values and its value."""
Reading = Iterable[Sample] | float | DurationHistogram | None
"""The result of reading a metric. It is a list of samples if the metric has labels, and a single value if it
has none. None means that there is no sample now."""
OUTCOMES: Final[Mapping[int, str]] = {
    code: name.lower() for name, code in vars(Code).items() if type(code) is int
}
"""Names of answer codes."""
SAMPLES_PER_PART: Final = 200
"""How many samples are encoded before other tasks get to run."""
_QUEUE_LABELS: Final = ("namespace", "queue", "prefix", "together")
_OPTIONAL_LABELS: Final = ("prefix", "together")
"""Labels that a sample has only if they are not empty."""
_CELERY_PREFIX: Final = "celery/queue/"
_DATABASE_ROLES: Final = ("active", "standby", "loading")


class GroupTotals:
    """Sums over the groups of a node. One pass over the groups serves several metrics."""

    def __init__(self, node: NodeId, groups: Mapping[GroupId, GroupDriver]) -> None:
        self.roles: Final[dict[str, int]] = dict.fromkeys(ROLES.values(), 0)
        self.lag: Final[dict[int, int]] = {}
        """For each peer: by how many log entries it lags, as the maximum over the groups that this node
        leads."""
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
                self.stopped_machines += len(applier.reports.alarms)
                for machine in applier.failing.list_machines():
                    self.failed_calls[machine.kind] += machine.kept
            if replica.role != Role.LEADER:
                continue
            self.sessions += 0 if applier is None else len(applier.sessions)
            self.waiting += applying.waiters.deferred
            self.queued += driver.queued
            if not driver.is_quiesced:
                status = replica.status()
                for member, match in status.match.items():
                    member_node = driver.leadership.nodes.get(member)
                    if member_node is not None and member_node != node:
                        self.lag[member_node] = max(self.lag.get(member_node, 0), status.last - match)


class Measurement:
    """The state of the node at one scrape, from which all metrics are read."""

    def __init__(self, node: MeasuredNode, health: Sequence[Reason], survey: Survey) -> None:
        self.health: Final = health
        self.survey: Final = survey
        self.node: Final = node
        self.engine: Final = node.engine
        self.groups: Final = GroupTotals(node.engine.node, node.engine.groups)
        self.queues: Final = node.peers.statistics()
        shard_map = node.engine.shard_map
        nodes = () if shard_map is None else shard_map.nodes.values()
        self.names: Final = {info.id: info.name for info in nodes if info.id != node.engine.node}
        """The names of the other nodes."""


class DatabaseMeasurement(NamedTuple):
    """One reading of the metrics of a process with ``--database``. It needs no running node."""

    status: Database
    commits: DurationHistogram


class Family(Generic[T]):
    """A metric, and the function that reads it. The name determines the type: a counter's name ends in
    ``_total``, and a histogram's in ``_duration_seconds``. All others are gauges.

    Every scrape includes the ``help`` text. The ``notes`` are extra Markdown that appears only in the manual.
    """

    def __init__(
        self,
        name: str,
        help: str,
        read: Callable[[T], Reading],
        labels: tuple[str, ...] = (),
        notes: str = "",
    ) -> None:
        non_counter_kind = "histogram" if name.endswith("_duration_seconds") else "gauge"
        self.name: Final = name
        self.kind: Final = "counter" if name.endswith("_total") else non_counter_kind
        self.help: Final = help
        self.read: Final = read
        self.labels: Final = labels
        self.notes: Final = notes


def _read_node_info(measurement: Measurement) -> list[Sample]:
    shard_map = measurement.engine.shard_map
    cluster = "" if shard_map is None else shard_map.cluster_id.hex()
    database = measurement.node.database
    return [((measurement.node.name if database is None else database.name, cluster, VERSION), 1)]


def _read_problems(measurement: Measurement) -> list[Sample]:
    reasons = (one for one in measurement.health if not one.names_data)
    labels = ((one.weight, mask_numbers(one.text), mask_numbers(one.more)) for one in reasons)
    return [(one, 1) for one in dict.fromkeys(labels)]


def _read_calls(measurement: Measurement) -> Iterator[Sample]:
    for kind, type_, counts in _iter_call_counts(measurement):
        for code, count in enumerate(counts.outcomes):
            if count:
                yield (type_, kind, OUTCOMES.get(code, str(code))), count


def _read_durations(measurement: Measurement) -> Iterator[Sample]:
    for kind, type_, counts in _iter_call_counts(measurement):
        yield (type_, kind), counts.durations


def _iter_call_counts(measurement: Measurement) -> Iterator[tuple[str, str, CallCounts]]:
    counts = measurement.engine.counts
    for kind, by_type in (("command", counts.commands), ("query", counts.queries)):
        for type_, call_counts in sorted(by_type.items()):
            yield kind, NAMES.get(type_, str(type_)), call_counts


def _read_refusals(measurement: Measurement) -> list[Sample]:
    refused = measurement.engine.counts.refused
    return [((OUTCOMES.get(code, str(code)),), refused[code]) for code in range(CODE_COUNT) if refused[code]]


def _read_group_leaders(measurement: Measurement) -> list[Sample]:
    groups = measurement.engine.groups
    return [((str(group),), int(groups[group].leads)) for group in sorted(groups)[:GROUPS_LISTED_MAX]]


def _read_group_commits(measurement: Measurement) -> list[Sample]:
    groups = measurement.engine.groups
    return [((str(group),), groups[group].replica.commit) for group in sorted(groups)[:GROUPS_LISTED_MAX]]


def _read_lags(measurement: Measurement) -> list[Sample]:
    return [((name,), measurement.groups.lag.get(node, 0)) for node, name in measurement.names.items()]


def _read_peer_connections(measurement: Measurement) -> list[Sample]:
    connected = measurement.engine.forwarding.connected_peers
    return [((name,), int(node in connected)) for node, name in measurement.names.items()]


def _read_differing_replicas(measurement: Measurement) -> list[Sample]:
    return [
        ((str(difference["group"]), node), 1)
        for difference in measurement.engine.replica_comparisons.list_differing_groups()[:GROUPS_LISTED_MAX]
        for node in difference["nodes"]
    ]


def _read_stuck_reservations(measurement: Measurement) -> list[Sample]:
    engine = measurement.engine
    stuck = count_stuck_reservations(engine.groups.values(), engine.shard_map, engine.timing)
    samples: list[Sample] = [
        ((str(group), str(decider)), count)
        for decider, counts in sorted(stuck.items())
        for group, count in sorted(counts.items())
    ]
    return samples[:GROUPS_LISTED_MAX]


def _count_led_slots(measurement: Measurement) -> int:
    shard_map = measurement.engine.shard_map
    led_groups = {
        group for group, driver in measurement.engine.groups.items() if driver.leads and group != SYSTEM_GROUP
    }
    return 0 if shard_map is None else sum(owner in led_groups for owner in shard_map.owners)


def _read_quota_use(measurement: Measurement) -> list[Sample]:
    """Returns, for each kind of quota, the highest fraction of its limit that any namespace uses."""
    cluster, highest = measurement.engine.cluster, dict[str, float]()
    for namespace, limits in read_quotas({} if cluster is None else cluster.settings).items():
        for kind, used in measurement.engine.quota_use.get(namespace, {}).items():
            if kind in limits:
                highest[kind] = max(highest.get(kind, 0.0), used / limits[kind])
    return [((kind,), fraction) for kind, fraction in highest.items()]


def _queue_label_values(queue: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns a work queue's values for the labels in ``_QUEUE_LABELS``. The ``prefix`` label distinguishes a
    Celery queue from a work queue of the same name."""
    together, name = split_name(queue["name"])
    head, prefix, rest = name.partition(_CELERY_PREFIX)
    return queue["namespace"], rest or name, head + prefix if rest else "", together or ""


def _list_queue_stats(measurement: Measurement) -> Sequence[Mapping[str, Any]]:
    return measurement.survey.work_queues


def _list_tasks(measurement: Measurement) -> Iterator[Sample]:
    for queue in _list_queue_stats(measurement):
        labels = _queue_label_values(queue)
        for state in ("ready", "delayed", "blocked", "assigned", "dead"):
            if state in queue:
                yield (*labels, state), queue[state]


def _make_queue_reader(field: str) -> Callable[[Measurement], Reading]:
    """Returns a function that reads the statistic ``field``. The function gives one sample for each work
    queue that has a value for that statistic."""
    return lambda measurement: [
        (_queue_label_values(queue), queue[field])
        for queue in _list_queue_stats(measurement)
        if queue[field] is not None
    ]


def _list_consumer_lags(measurement: Measurement) -> Iterator[Sample]:
    for consumer in measurement.survey.consumers:
        together, name = split_name(consumer["name"])
        yield (consumer["namespace"], name, together or "", consumer["consumer"]), consumer["lag"]


def _make_grpc_reader(read: Callable[[ApiCounts], int]) -> Callable[[Measurement], Reading]:
    """Returns a function that reads one counter of the gRPC API. The function gives no sample if the node
    does not serve that API."""
    return lambda measurement: None if measurement.node.grpc is None else read(measurement.node.grpc())


def _make_etcd_reader(read: Callable[[ApiCounts], int]) -> Callable[[Measurement], Reading]:
    """Returns a reader of one count of the etcd API, with a sample for each listener."""
    return lambda measurement: [
        ((address,), read(counts())) for address, counts in measurement.node.etcd.items()
    ]


def _get_backup_setting(measurement: Measurement) -> Backup | None:
    cluster = measurement.engine.cluster
    return None if cluster is None else cluster.settings.get(Setting.BACKUP)


def _read_last_backup_time(measurement: Measurement) -> float:
    backup = _get_backup_setting(measurement)
    return 0 if backup is None else backup["saved"] or 0


def _is_backup_failing(measurement: Measurement) -> bool:
    backup = _get_backup_setting(measurement)
    return measurement.node.cluster.saves_backups and backup is not None and backup["error"] is not None


def _value_if_in_role(status: Database, role: str, value: float | None) -> float | None:
    """Returns ``value`` if the process has that role and the database is usable. Otherwise returns None (no
    sample), since the last report may be stale."""
    return value if status["role"] == role and not status["problem"] else None


def _read_expiry_times(certificates: CertificateState) -> list[Sample]:
    return [((file,), at_s) for file, at_s in earliest_expiry_by_file(certificates.ends).items()]


_INFO: Final[Family[Measurement]] = Family(
    "node_info",
    "This node's name, its cluster's id, and the release that it runs. Always 1.",
    _read_node_info,
    ("node", "cluster", "version"),
    notes="Join it to other metrics, or find nodes that still run an older release.",
)
_CERTIFICATE_EXPIRY: Final[Family[Measurement]] = Family(
    "certificate_expires_timestamp_seconds",
    "When the first certificate in the file expires, in seconds since 1970.",
    lambda measurement: _read_expiry_times(measurement.node.certificates),
    ("file",),
    notes="Only with TLS, for the file of the node's certificate with its intermediate CAs, and for the "
    "file of its CAs. Alert 30 days before.",
)
_CERTIFICATE_REFUSED: Final[Family[Measurement]] = Family(
    "certificate_refused",
    "Whether new certificate files cannot be used, so that the previous ones stay in use.",
    lambda measurement: measurement.node.certificates.is_refused,
    notes="1: the log says why. The node could not restart with these files.",
)
FAMILIES: Final[tuple[Family[Measurement], ...]] = (
    _INFO,
    Family(
        "ready",
        "Whether the node serves clients: 1 if /readyz succeeds.",
        lambda measurement: is_ready(run_node_checks(measurement.node)),
        notes="Alert if it stays 0.",
    ),
    Family(
        "health_problem",
        "1 for each problem that `quorate status` lists. Only the leader of group 0 has it.",
        _read_problems,
        ("weight", "problem", "advice"),
        notes="Problems that name a namespace or a primitive are left out, and `N` replaces each "
        "measurement. Alert on the weights `bad` and `warning`.",
    ),
    Family(
        "calls_total",
        "Commands that this node applied as a leader, and queries that it answered.",
        _read_calls,
        ("type", "kind", "outcome"),
        notes="`type` is the primitive's type, and `kind` is `command` or `query`. The outcome `pending` "
        "means that the reply follows later, as when a lock is released. Shows throughput and the "
        "share of errors.",
    ),
    Family(
        "call_duration_seconds",
        "Time from a call's arrival at the node that serves it until its answer.",
        _read_durations,
        ("type", "kind"),
        notes="It leaves out the client's network. A call that waits, as for a lock, counts until it starts "
        "to wait.",
    ),
    Family(
        "slow_calls_total",
        "Calls that took longer than --slow-ms.",
        lambda measurement: measurement.engine.counts.slow.count,
        notes="The node's log says where their time went.",
    ),
    Family(
        "refusals_total",
        "Refusals that this node sent to its clients.",
        _read_refusals,
        ("reason",),
        notes="Clients retry by themselves after `not_leader`, `wrong_slot`, `unavailable` and `lost`. "
        "`overloaded` means that the cluster needs more capacity, and `bad_request` points to a "
        "faulty client.",
    ),
    Family(
        "work_queue_tasks",
        "Tasks of a work queue, by their state.",
        _list_tasks,
        (*_QUEUE_LABELS, "state"),
        notes="The states are `ready`, `delayed`, `assigned` to a worker, and `dead`. The state `blocked` "
        "appears only while tasks wait behind others of their sequence or key. Scale workers by `ready` and "
        "`assigned`, and alert when `dead` rises.",
    ),
    Family(
        "work_queue_oldest_ready_seconds",
        "How long the oldest ready task has waited for a worker; 0 if no task is ready.",
        _make_queue_reader("oldest_s"),
        _QUEUE_LABELS,
        notes="It counts from the end of a task's delay or last attempt, and looks at the next "
        f"{AGES_SAMPLED} tasks of each of the {AGES_SAMPLED} highest priorities. It leaves out tasks whose "
        "rows have no age.",
    ),
    Family(
        "work_queue_waiting_workers",
        "Workers that wait for a task.",
        _make_queue_reader("waiting"),
        _QUEUE_LABELS,
        notes="If tasks are ready too, the queue is paused, or limits hold them back.",
    ),
    Family(
        "work_queue_submitted_total",
        "Tasks that were submitted since the queue was created.",
        _make_queue_reader("submitted"),
        _QUEUE_LABELS,
        notes="It does not start again at 0.",
    ),
    Family(
        "work_queue_completed_total",
        "Tasks that workers have completed since the queue was created.",
        _make_queue_reader("completed"),
        _QUEUE_LABELS,
        notes="It does not start again at 0.",
    ),
    Family(
        "queue_size",
        "Elements of a plain queue.",
        lambda measurement: [(_queue_label_values(one), one["size"]) for one in measurement.survey.queues],
        _QUEUE_LABELS,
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
        lambda measurement: [((kind,), count) for kind, count in measurement.survey.left_out.items()],
        ("kind",),
        notes=f"A node reports {MEASURED_MAX} of each kind: those with dead letters, the longest waits and "
        f"the largest backlogs. Of a log it reads {CONSUMERS_MAX} consumers, and counts the rest as one.",
    ),
    Family(
        "queue_groups_unread",
        "Groups whose queues this node could not read in time for this scrape.",
        lambda measurement: measurement.survey.unread_groups,
        notes="Above 0 only on an overloaded node, or with millions of primitives.",
    ),
    Family(
        "groups",
        "Replicas on this node, by their role.",
        lambda measurement: [((role,), count) for role, count in measurement.groups.roles.items()],
        ("role",),
        notes="The roles are `leader`, `follower`, `candidate` and `pre-candidate`. Shows how leaderships "
        "are spread.",
    ),
    Family(
        "groups_without_leader",
        "Groups with a replica on this node that know no leader.",
        lambda measurement: measurement.groups.leaderless,
        notes="Their calls wait, so alert if it stays above 0.",
    ),
    Family(
        "elections_won_total",
        "How often a replica on this node became its group's leader.",
        lambda measurement: measurement.engine.counts.elections_won,
        notes="If it grows while no node restarts, suspect a slow disk or network.",
    ),
    Family(
        "leaderships_lost_total",
        "How often a replica on this node stopped leading its group.",
        lambda measurement: measurement.engine.counts.leaderships_lost,
    ),
    Family(
        "group_leader",
        "Whether this node leads the group.",
        _read_group_leaders,
        ("group",),
        notes=f"Only for the first {GROUPS_LISTED_MAX} groups.",
    ),
    Family(
        "group_entries_committed_total",
        "Log entries that the group has committed since it was created, as far as this node knows.",
        _read_group_commits,
        ("group",),
        notes=f"It does not start again at 0. Only for the first {GROUPS_LISTED_MAX} groups. Shows the "
        "busiest group.",
    ),
    Family(
        "entries_applied_total",
        "Log entries of all groups that this node has applied.",
        lambda measurement: measurement.engine.counts.entries,
        notes="Shows the node's load.",
    ),
    Family(
        "replication_lag_entries",
        "How many log entries the peer is behind: the maximum over the groups that this node leads.",
        _read_lags,
        ("peer",),
        notes="High: the peer cannot keep up.",
    ),
    Family(
        "apply_lag_entries",
        "Committed log entries that this node has not applied: the maximum over its groups.",
        lambda measurement: measurement.groups.apply_lag,
        notes="High: the node lacks CPU time.",
    ),
    Family(
        "log_entries",
        "Entries in the logs of all groups on this node.",
        lambda measurement: measurement.groups.log_entries,
    ),
    Family(
        "snapshots_sent_total",
        "Snapshots that followers have installed from this node.",
        lambda measurement: measurement.engine.snapshots.sender.sent,
        notes="If it grows often, followers fall far behind.",
    ),
    Family(
        "snapshots_installed_total",
        "Snapshots that this node has installed.",
        lambda measurement: measurement.engine.snapshots.receiver.installed,
    ),
    Family(
        "peer_connected",
        "Whether this node is connected to the peer.",
        _read_peer_connections,
        ("peer",),
        notes="Shows a network partition between two nodes.",
    ),
    Family(
        "peer_queue_bytes",
        "Bytes that wait to be sent to the peer.",
        lambda measurement: [((name,), queue.queued_bytes) for name, queue in measurement.queues.items()],
        ("peer",),
        notes="High: the network is slow.",
    ),
    Family("store_bytes", "Size of the data directory.", lambda measurement: measurement.node.stored_bytes()),
    Family(
        "disk_free_bytes",
        "Free space on the disk of the data directory.",
        lambda measurement: measurement.node.measure_disk()["free_bytes"],
        notes="Alert before the disk is full.",
    ),
    Family(
        "disk_size_bytes",
        "Size of the disk of the data directory.",
        lambda measurement: measurement.node.measure_disk()["size_bytes"],
    ),
    Family(
        "disk_full",
        "Whether the node refuses new data because its disk is full.",
        lambda measurement: measurement.engine.disk.shortage > 0,
        notes="Alert above 0.",
    ),
    Family(
        "disk_hung",
        "Whether a current or recent write has waited seconds for the disk.",
        lambda measurement: measurement.engine.hung_disks.hung_ms > 0,
        notes="Alert above 0.",
    ),
    Family(
        "store_stalled",
        "Whether the store refuses writes because it has fallen behind.",
        lambda measurement: measurement.engine.writer.is_stalled,
        notes="1: the disk is too slow.",
    ),
    Family(
        "state_memory_bytes",
        "Memory for the state of all groups: unwritten rows and caches.",
        lambda measurement: measurement.groups.state_bytes,
    ),
    Family(
        "syncs_total",
        "Syncs of the store's log to the disk.",
        lambda measurement: measurement.engine.writer.syncs,
    ),
    Family(
        "sessions",
        "Registrations of sessions in the groups that this node leads. A session has one in each group "
        "that it uses.",
        lambda measurement: measurement.groups.sessions,
        notes="Steady growth means that clients leak sessions.",
    ),
    Family(
        "waiting_calls",
        "Calls that wait for a lock, a permit or another grant, in the groups that this node leads.",
        lambda measurement: measurement.groups.waiting,
        notes="Shows contention.",
    ),
    Family(
        "stuck_reservations",
        f"Transactions' reservations older than {STUCK_MS // 1000} s, in the groups that this node leads. A"
        " longer election timeout raises that age in proportion.",
        _read_stuck_reservations,
        ("group", "waits_for"),
        notes="`group` has the reserved data, and the group `waits_for` decides the transaction. It has no "
        "sample while nothing is stuck. Alert if one stays.",
    ),
    Family(
        "queued_commands",
        "Records that wait to enter a log, in the groups that this node leads.",
        lambda measurement: measurement.groups.queued,
        notes="If it stays above 0, the node is overloaded.",
    ),
    Family(
        "watches", "Watches that this node serves.", lambda measurement: measurement.engine.watches.streams
    ),
    Family(
        "watches_lost_total",
        "Watches that ended because their next event was no longer kept.",
        lambda measurement: measurement.engine.watches.compacted_count,
        notes="Their client read too slowly or came back too late. The node's log names it.",
    ),
    Family(
        "client_connections",
        "Open client connections.",
        lambda measurement: measurement.node.clients.door.connections,
    ),
    Family(
        "client_connections_max",
        "How many client connections the node accepts.",
        lambda measurement: measurement.node.clients.door.limits.all,
        notes="Alert before it is reached.",
    ),
    Family(
        "client_connections_refused_total",
        "Client connections that were refused because there were too many.",
        lambda measurement: measurement.node.clients.door.refused.over_limit,
        notes="The limit may be that for all clients, for one address or for one user. The node's log says "
        "which.",
    ),
    Family(
        "client_connections_failed_total",
        "Connections that were closed before the other end had authenticated as a client.",
        lambda measurement: measurement.node.clients.door.refused.failed,
        notes="Port scans and expired certificates cause them. The node's log has addresses and reasons.",
    ),
    Family(
        "etcd_connections",
        "Open connections of etcd clients.",
        _make_etcd_reader(lambda counts: counts.door.connections),
        ("address",),
    ),
    Family(
        "etcd_connections_max",
        "How many connections of etcd clients the address accepts.",
        _make_etcd_reader(lambda counts: counts.door.limits.all),
        ("address",),
        notes="Alert before it is reached.",
    ),
    Family(
        "etcd_connections_refused_total",
        "Connections of etcd clients that were refused because there were too many.",
        _make_etcd_reader(lambda counts: counts.door.refused.over_limit),
        ("address",),
        notes="The node's log says which limit was reached.",
    ),
    Family(
        "etcd_connections_failed_total",
        "Connections to the etcd API that were closed before the other end had authenticated.",
        _make_etcd_reader(lambda counts: counts.door.refused.failed),
        ("address",),
        notes="The node's log has addresses and reasons.",
    ),
    Family(
        "etcd_calls_unauthenticated_total",
        "Calls of etcd clients that had no user, or a wrong name or token.",
        _make_etcd_reader(lambda counts: counts.unauthenticated_calls),
        ("address",),
        notes="The audit log has addresses and users. `quorate_refusals_total` counts the calls that were "
        "refused for other reasons.",
    ),
    Family(
        "etcd_watches",
        "Open watches of etcd clients.",
        _make_etcd_reader(lambda counts: counts.watches),
        ("address",),
        notes="Together they count as one in `quorate_watches`, except while they catch up with earlier "
        "changes.",
    ),
    Family(
        "grpc_connections",
        "Open connections to the gRPC API.",
        _make_grpc_reader(lambda counts: counts.door.connections),
    ),
    Family(
        "grpc_connections_max",
        "How many connections the gRPC API accepts.",
        _make_grpc_reader(lambda counts: counts.door.limits.all),
    ),
    Family(
        "grpc_connections_refused_total",
        "Connections to the gRPC API that were refused because there were too many.",
        _make_grpc_reader(lambda counts: counts.door.refused.over_limit),
    ),
    Family(
        "grpc_connections_failed_total",
        "Connections to the gRPC API whose TLS handshake or certificate was refused.",
        _make_grpc_reader(lambda counts: counts.door.refused.failed),
    ),
    Family(
        "grpc_calls_unauthenticated_total",
        "Calls of the gRPC API without a valid token or user.",
        _make_grpc_reader(lambda counts: counts.unauthenticated_calls),
    ),
    Family(
        "grpc_sessions",
        "Sessions of the gRPC API that live in this node.",
        _make_grpc_reader(lambda counts: counts.sessions),
    ),
    Family(
        "audit_lines_total",
        "Lines that were written to the audit log.",
        lambda measurement: None if measurement.node.audit is None else measurement.node.audit.written,
        notes="Only with --audit.",
    ),
    Family(
        "audit_lines_lost_total",
        "Lines that could not be written to the audit log.",
        lambda measurement: None if measurement.node.audit is None else measurement.node.audit.lost,
        notes="Only with --audit.",
    ),
    Family(
        "audit_failing",
        "Whether the audit log cannot be written.",
        lambda measurement: None if measurement.node.audit is None else measurement.node.audit.is_failing,
        notes="Only with --audit. Alert above 0.",
    ),
    _CERTIFICATE_EXPIRY,
    _CERTIFICATE_REFUSED,
    Family(
        "slots",
        "Slots of the groups that this node leads, of 16384 in the cluster.",
        _count_led_slots,
        notes="Shows how data is spread.",
    ),
    Family(
        "slot_moves",
        "Slot moves that this node is working on.",
        lambda measurement: len(measurement.engine.moves.describe()),
    ),
    Family(
        "slot_moves_ended_total",
        "Slot moves that this node has worked on and that have ended.",
        lambda measurement: measurement.engine.moves.ended_count,
    ),
    Family(
        "stopped_machines",
        "Users' own state machines that are stopped on this node.",
        lambda measurement: measurement.groups.stopped_machines,
        notes="Alert above 0.",
    ),
    Family(
        "machine_failed_calls",
        "Failed timers and hooks that users' own state machines keep on this node.",
        lambda measurement: [
            ((kind,), count) for kind, count in sorted(measurement.groups.failed_calls.items())
        ],
        ("class",),
        notes="It has no sample while there are none. Alert on any. `quorate status` has the names.",
    ),
    Family(
        "replicas_differ",
        "1 for each replica that differs from most others of its group, as the group's leader has found.",
        _read_differing_replicas,
        ("group", "node"),
        notes="It has no sample while all replicas are equal. Alert on any.",
    ),
    Family(
        "replica_comparisons_total",
        "How often this node has compared all replicas of a group.",
        lambda measurement: measurement.engine.replica_comparisons.completed_count,
    ),
    Family(
        "namespaces_over_quota",
        "Namespaces that have reached their quota.",
        lambda measurement: (
            0
            if measurement.engine.cluster is None
            else len(read_reached_quotas(measurement.engine.cluster.settings))
        ),
        notes="All nodes report the same. `quorate quota ls` names the namespaces.",
    ),
    Family(
        "quota_used_ratio",
        "The highest share of a quota that any namespace uses. Only the leader of group 0 has it.",
        _read_quota_use,
        ("kind",),
        notes="The kinds are `keys`, `bytes`, `waiting_calls` and `watches`. Alert above 0.9; `quorate "
        "quota ls` names the namespace.",
    ),
    Family(
        "quota_counts_stale",
        "Namespaces whose usage is out of date. Only the leader of group 0 knows of any.",
        lambda measurement: count_stale(measurement.engine.quota_use),
        notes="Their quotas act on older figures. `quorate quota ls` names them.",
    ),
    Family(
        "last_backup_timestamp_seconds",
        "When the last successful scheduled backup started, in seconds since 1970; 0 if there is none.",
        _read_last_backup_time,
        notes="All nodes report the same. Alert if it is older than two intervals.",
    ),
    Family(
        "backup_failing",
        "Whether the last scheduled backup failed or is overdue; 0 without a schedule.",
        _is_backup_failing,
        notes="A backup is overdue if it has not ended within its interval. All nodes with a schedule "
        "report the same. Alert above 0.",
    ),
)
DATABASE_FAMILIES: Final[tuple[Family[DatabaseMeasurement], ...]] = (
    Family(
        "database_role",
        "1 for the role of this process, 0 for the others.",
        lambda measurement: [((role,), measurement.status["role"] == role) for role in _DATABASE_ROLES],
        ("role",),
        notes="The roles are `active`, `standby` and `loading`. A process that is cut off from the database "
        "keeps its role until it learns of a takeover, so also check `quorate_database_usable`.",
    ),
    Family(
        "database_usable",
        "Whether this process reaches the database, and may use its journal.",
        lambda measurement: measurement.status["record"] is not None and not measurement.status["problem"],
        notes="Alert if no active process has 1.",
    ),
    Family(
        "database_standbys",
        "Standbys that could take over at once. Only the active process has it.",
        lambda measurement: _value_if_in_role(measurement.status, "active", measurement.status["standbys"]),
        notes="It is missing while the database is unusable. Alert if it stays 0.",
    ),
    Family(
        "database_lag_seconds",
        "The age of the oldest record that this standby lacks.",
        lambda measurement: _value_if_in_role(measurement.status, "standby", measurement.status["lag_s"]),
        notes="Only standbys have it, while they can use the database. High: the standby cannot keep up.",
    ),
    Family(
        "database_journal_bytes",
        "Size of the journal in the database.",
        lambda measurement: measurement.status["journal_bytes"],
        notes="It is measured when this process reports to the database.",
    ),
    Family(
        "database_journal_bound_bytes",
        "The size below which the journal stays, unless a dump or a transaction holds up vacuum.",
        lambda measurement: measurement.status["journal_bound_bytes"],
        notes="It follows from the store's size at the last copy, and the highest write rate that this "
        "process has seen. It is missing while the cache loads. Alert if the journal is more than "
        "twice as large.",
    ),
    Family(
        "database_copy_bytes",
        "Size of the store at its last copy into the journal.",
        lambda measurement: measurement.status["copy_bytes"],
        notes="0 before the first copy.",
    ),
    Family(
        "database_commit_duration_seconds",
        "Time of this process's commits to the journal.",
        lambda measurement: measurement.commits,
        notes="This is the database's share of each call's latency.",
    ),
    Family(
        "database_takeovers_total",
        "How often this process became the active one.",
        lambda measurement: measurement.status["takeovers"],
        notes="If it grows often, commits take longer than --takeover.",
    ),
    Family(
        "database_errors_total",
        "Statements and attempts to connect that failed.",
        lambda measurement: measurement.status["errors"],
        notes="The log says why.",
    ),
    Family(
        "database_needs_recover",
        "Whether this process does not take over because the journal may lack acknowledged writes.",
        lambda measurement: measurement.status["needs_recover"],
        notes="Alert if it stays 1.",
    ),
    Family(
        "database_lost_writes",
        "Whether a client of this active process has seen writes that the database lacks.",
        lambda measurement: measurement.status["lost_writes"] is not None,
        notes="Alert above 0.",
    ),
)
"""The additional metrics of a process that runs with ``--database``, whether it is active or a standby."""


def encode_metrics(
    node: MeasuredNode, health: Sequence[Reason] = (), survey: Survey | None = None
) -> Iterator[bytes]:
    """Yields the metrics in the Prometheus text format, in small parts, so that the caller can do other work
    in between. ``health`` has the findings of the cluster's health check."""
    measurement = Measurement(node, health, survey or Survey())
    for family in FAMILIES:
        yield from _encode_in_parts(family, family.read(measurement))
    if node.database is not None:
        yield _encode_database_metrics(node.database)
    yield _encode(ProcessCollector(registry=None).collect())


def encode_standby_metrics(process: DatabaseStatus, certificates: CertificateState) -> Iterator[bytes]:
    """Yields the metrics, in the Prometheus text format, of a ``--database`` process whose node is not
    running. They omit ``quorate_ready``, since such a process is not meant to serve clients."""
    info: list[Sample] = [((process.name, process.describe()["cluster"] or "", VERSION), 1)]
    yield _encode([_build_metric(_INFO, info)])
    yield _encode(
        [
            _build_metric(_CERTIFICATE_EXPIRY, _read_expiry_times(certificates)),
            _build_metric(_CERTIFICATE_REFUSED, certificates.is_refused),
        ]
    )
    yield _encode_database_metrics(process)
    yield _encode(ProcessCollector(registry=None).collect())


def _encode_database_metrics(process: DatabaseStatus) -> bytes:
    measurement = DatabaseMeasurement(process.describe(), process.commits)
    return _encode([_build_metric(family, family.read(measurement)) for family in DATABASE_FAMILIES])


def _encode_in_parts(family: Family[T], reading: Reading) -> Iterator[bytes]:
    if not isinstance(reading, Iterable):
        yield _encode([_build_metric(family, reading)])
        return
    # Copy the samples first, because the node's state changes between the parts.
    samples = iter(list(reading))
    yield _encode([_build_metric(family, islice(samples, SAMPLES_PER_PART))])
    while part := list(islice(samples, SAMPLES_PER_PART)):
        yield _encode([_build_metric(family, part)]).split(b"\n", 2)[2]  # Without its HELP and TYPE lines.


def _encode(metrics: Iterable[Metric]) -> bytes:
    # The encoder wants a registry, but only calls its ``collect``.
    return generate_latest(cast(CollectorRegistry, SimpleNamespace(collect=lambda: metrics)))


def _build_metric(family: Family[T], reading: Reading) -> Metric:
    name = PREFIX + family.name
    metric = Metric(name.removesuffix("_total"), family.help, family.kind)
    if isinstance(reading, (int, float, DurationHistogram)):
        reading = [((), reading)]
    for values, value in reading or ():
        labels = {
            label: text
            for label, text in zip(family.labels, values, strict=True)
            if text or label not in _OPTIONAL_LABELS
        }
        if isinstance(value, DurationHistogram):
            _add_histogram(metric, name, labels, value)
        else:
            metric.add_sample(name, labels, value)
    return metric


def _add_histogram(metric: Metric, name: str, labels: dict[str, str], durations: DurationHistogram) -> None:
    total = 0
    for index, count in enumerate(durations.buckets):
        total += count
        bound = f"{BOUNDS_US[index] / 1e6:g}" if index < len(BOUNDS_US) else "+Inf"
        metric.add_sample(f"{name}_bucket", {**labels, "le": bound}, total)
    metric.add_sample(f"{name}_count", labels, total)
    metric.add_sample(f"{name}_sum", labels, durations.sum_us / 1e6)
