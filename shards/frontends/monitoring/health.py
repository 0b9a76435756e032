"""Determines whether a node is ready to serve, and if not, why. Load balancers, Kubernetes and operators use
the result.

Kubernetes uses one answer for two decisions: whether the node gets clients, and whether a rolling restart may
stop the next node. So the effect of a group without a quorum depends on the node. A node that was already
ready stays ready, since no other node serves that group either. A node that started after the quorum was lost
cannot catch up in that group, and is not ready. The rolling restart then waits, so that no further groups
lose their quorum.

A node that hears no leader of group 0 is never ready: it may be on the small side of a partition.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Final

from quorate.primitives.version import VERSION
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId
from quorate.router.wire.answers import NodeCondition
from quorate.router.wire.status import Database
from quorate.shards.engine.engine import Engine
from quorate.shards.engine.health.readiness import Check, find_groups_awaiting_replica, is_ready, lacks_quorum
from quorate.shards.engine.health.reservations import build_reservation_warnings
from quorate.shards.frontends.monitoring.measured import DatabaseStatus, MeasuredNode
from quorate.shards.replica.system.quotas import count_stale, read_quotas, read_reached_quotas
from quorate.shards.replica.system.state import GROUPS_NAMED_MAX
from quorate.shards.runtime.process.siblings import describe_foreign_stores, describe_missing_directory

INODES_MIN: Final = 1000
"""A node warns if its disk has fewer free inodes than this. The node stays ready, since some network file
systems always report zero free inodes."""
_DISK_FULL: Final = "it is full, so the node takes no new data; reads succeed"
_MISSED_USERS: Final = "it has missed a change of users; check its disk and its link to the leader of group 0"


def run_node_checks(node: MeasuredNode) -> list[Check]:
    """Runs all readiness checks of a node, and returns their results. ``/readyz``, the metric ``ready`` and
    the cluster's health verdict use them."""
    return _run_node_checks(node, was_ready=node.was_ready())


def serves_other_groups(node: MeasuredNode) -> bool:
    """Whether a starting node would be ready, except that some of its groups have no quorum. Such a node can
    already serve its other groups."""
    return not node.engine.ready and is_ready(_run_node_checks(node, was_ready=True))


def _run_node_checks(node: MeasuredNode, *, was_ready: bool) -> list[Check]:
    missing = describe_missing_directory(
        node.name, node.data, node.siblings, node.cluster.disconnected_voters
    )
    awaited_peers = ", ".join(node.peers.awaited_peers())
    state = node.engine.cluster
    replacing = [] if state is None else find_groups_awaiting_replica(state, node.engine.node)
    node_level_checks = [
        Check("replacement", _format_group_problem("a lost replica is yet to be replaced", replacing)),
        Check("peers", awaited_peers and f"it has just started, and has not reached {awaited_peers} yet"),
        Check("processes", missing and f"it waits for {missing}"),
        Check("directories", describe_foreign_stores(node.data, node.siblings), is_serving=True),
        Check("users", _MISSED_USERS if node.clients.door.gate.has_missed_users else ""),
    ]
    return [
        *(check for check in node_level_checks if check.problem),
        *run_engine_checks(node.engine, was_ready=was_ready),
    ]


def run_engine_checks(engine: Engine, *, was_ready: bool = False) -> list[Check]:
    """Returns the readiness checks that depend only on the engine. ``was_ready`` says whether all of the
    node's groups have had leaders at some time since the node started."""
    is_formed = engine.shard_map is not None
    leaderless = [
        group
        for group, driver in sorted(engine.groups.items())
        if driver.replica.is_voter and not driver.replica.leader and not driver.is_sidelined
    ]
    stays_ready = was_ready and _lack_quorums(engine, leaderless)
    results = [
        Check(
            "cluster", "" if is_formed else "the cluster has not formed, or this node has not joined it yet"
        ),
        Check("store", "the store is temporarily rejecting writes" if engine.writer.is_stalled else ""),
        Check("groups", _format_group_problem("no leader", leaderless), is_serving=stays_ready),
        Check("disk", _DISK_FULL if engine.disk.shortage else "", is_serving=True),
        Check("stopping", "the node is about to stop" if engine.leaderships.is_stopping else ""),
    ]
    if hung_ms := engine.hung_disks.hung_ms:
        # A node with a hung disk stays ready, so that clients still reach it. It becomes unready only once
        # healthier nodes have taken over its groups (it is sidelined).
        problem = f"a write has waited {hung_ms // 1000} s for the disk"
        results.append(Check("sync", problem, is_serving=not engine.hung_disks.is_sidelined))
    if not (engine.ready or stays_ready) and is_ready(results):
        results.append(Check("replicas", "the node is still creating or opening its replicas"))
    else:
        results.append(
            Check("replicas", _format_group_problem("catching up", engine.list_groups_catching_up()))
        )
    return results


def _lack_quorums(engine: Engine, leaderless: Sequence[GroupId]) -> bool:
    """Whether the ``leaderless`` groups lack a leader because too many of their nodes are down, and not
    because this node is partitioned."""
    state, peers = engine.cluster, engine.forwarding.working_peers
    if not leaderless or state is None or not engine.groups[SYSTEM_GROUP].replica.has_leader:
        return False
    return all(lacks_quorum(state, group, engine.node, peers) for group in leaderless)


def run_standby_checks(process: DatabaseStatus) -> list[Check]:
    """Returns the readiness checks of a process without a running node. Such a process is ready if it could
    take over."""
    is_loading = process.role == "loading" and not process.problem
    cache_problem = "it is being loaded" if is_loading else "it is far behind" if process.is_lagging else ""
    results = [Check("database", process.problem), Check("cache", cache_problem)]
    # A standby that lacks a state machine stays ready. Otherwise a rolling update that removes an unused
    # state machine would never finish.
    machines_problem = describe_missing_machines(process)
    return [*results, Check("machines", machines_problem, is_serving=True)] if machines_problem else results


def describe_missing_machines(process: DatabaseStatus) -> str:
    """Returns a message that names the state machines that a standby lacks, and the remedy. Returns an empty
    string if it lacks none."""
    missing = ", ".join(process.lacked_machines)
    return missing and (
        f"this process lacks the machine {missing} of the active process; if that is in use, a takeover ends "
        "this process or fails the machine's calls: start it with --machine"
    )


def format_standby_page(database: Database) -> str:
    """Returns the text of the admin page for a process without a running node. The page shows the process's
    role, why it waits, and which process is active."""
    role, problem = database["role"], database["problem"]
    if problem:
        why = f"It {'cannot serve' if role == 'active' else 'cannot take over'} at present: {problem}"
    elif role == "active":
        why = "It has become active, and is starting to serve: load this page again."
    elif role == "standby":
        why = "It is a standby: it follows the database, and takes over when the active process stops."
    elif database["record"] is None:
        why = "It is connecting to the database."
    else:
        why = "It is loading its cache from the database. Then it can take over."
    lines = [
        f"{database['name']} is a process of Quorate on the database {database['server']}, schema "
        f"{database['schema']}.",
        why,
    ]
    active = next(
        (f"{one['name']} ({one['address']})" for one in database["processes"] if one["state"] == "active"), ""
    )
    if role != "active" and database["record"] is not None:
        if problem:
            lines.append(f"At its last contact with the database, {active or 'no process'} was active.")
        elif active:
            lines.append(f"{active} is active. The dashboard is at the --admin address of that process.")
        else:
            lines.append("No process is active.")
    return "\n".join([*lines, "", "This address also has /metrics, /livez and /readyz.", ""])


def _format_group_problem(problem: str, groups: Sequence[int]) -> str:
    if not groups:
        return ""
    group_list = ", ".join(map(str, groups[:GROUPS_NAMED_MAX]))
    more = len(groups) - GROUPS_NAMED_MAX
    return f"{problem} in group {group_list}" + (f" and {more} more" if more > 0 else "")


def format_checks(results: Sequence[Check], *, verbose: bool) -> str:
    """Returns the body of a ``/readyz`` response: ``ok``, or a line for each problem. With ``verbose``, it
    has a line for each check."""
    failed = not is_ready(results)
    if not verbose and not any(check.problem for check in results):
        return "ok\n"
    lines = [
        f"[{'!' if check.is_serving else '-'}] {check.name}: {check.problem}"
        if check.problem
        else f"[+] {check.name}: ok"
        for check in results
        if verbose or check.problem
    ]
    return "\n".join([*lines, "not ready" if failed else "ready", ""])


def diagnose_node(node: MeasuredNode, dashboard: str | None) -> NodeCondition:
    """Returns the node's report on its own condition. ``quorate status`` and the dashboards of all nodes
    request this report. ``dashboard`` is the URL of this node's dashboard."""
    disk = os.statvfs(node.data)
    warnings = node.certificates.warnings
    if node.audit is not None and node.audit.is_failing:
        warnings.append("its audit log cannot be written, so changes and refusals are missing there")
    if disk.f_favail < min(INODES_MIN, disk.f_files // 10):
        warnings.append(
            f"its disk has only {disk.f_favail} free inodes, and the node exits when it cannot create a "
            "file; delete other files there before you stop another node"
        )
    if node.database is not None and node.database.warning:
        warnings.append(node.database.warning)
    for address, alarms in node.etcd_alarms.items():
        if alarm_names := " and ".join(alarms()):
            warnings.append(
                f"the alarm {alarm_names} blocks writes at its etcd API {address}; "
                "`etcdctl alarm disarm` ends it"
            )
    if node.engine.shard_map is not None:
        warnings += build_reservation_warnings(
            node.engine.groups.values(), node.engine.shard_map, node.engine.timing
        )
    settings = {} if node.engine.cluster is None else node.engine.cluster.settings
    # Read the current limits too. A removed limit stays listed as reached until usage is next counted.
    limits = read_quotas(settings)
    full = {
        namespace: sorted(limits[namespace].keys() & kinds.keys())
        for namespace, kinds in read_reached_quotas(settings).items()
        if limits.get(namespace, {}).keys() & kinds.keys()
    }
    return {
        "problems": [
            [check.name, check.problem]
            for check in run_node_checks(node)
            if check.problem and check.name != "replacement"  # The verdict reports that with the groups.
        ],
        "warnings": warnings,
        "unreachable": node.peers.connection_problems(),
        "full": full,
        "stale_counts": count_stale(node.engine.quota_use),
        "saves_backups": node.cluster.saves_backups,
        "lacks_access_control": _lacks_access_control(node),
        "disk": node.measure_disk(),
        "dashboard": dashboard,
        "release": VERSION,
        "connections": node.clients.door.connections,
        "connections_max": node.clients.door.limits.all,
    }


def _lacks_access_control(node: MeasuredNode) -> bool:
    state = node.engine.cluster
    return node.clients.door.gate.credentials is not None and state is not None and not state.access.is_on
