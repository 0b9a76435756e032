"""Decides whether the cluster is healthy, and explains why in words for operators.

:func:`collect_findings` is the verdict of ``status``, ``top``, the dashboard and the alert
``QuorateNeedsAttention``. It includes what each node says at ``/readyz``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from quorate.router.wire.answers import Cluster
from quorate.router.wire.status import Database
from quorate.shards.engine.health.changes import (
    find_ongoing_changes,
    find_settings_problems,
    find_stuck_group_removals,
)
from quorate.shards.engine.health.copying import describe_snapshots, find_disk_space_problems
from quorate.shards.engine.health.database import find_database_problems, find_standby_problems
from quorate.shards.engine.health.drains import find_slow_node_names
from quorate.shards.engine.health.facts import DEADLOCK_AFTER_S, Copies, NodeRow, Settings
from quorate.shards.engine.health.groups import find_group_problems, find_stuck_replicas
from quorate.shards.engine.health.nodes import find_node_problems
from quorate.shards.engine.health.placement import (
    describe_absent_nodes,
    describe_broken_rules,
    describe_critical_zones,
    find_hosts_without_zone,
    find_shared_hosts,
    find_unreplaced_nodes,
)
from quorate.shards.engine.health.rates import GroupLoad
from quorate.shards.engine.health.reachability import find_unresponsive_nodes
from quorate.shards.engine.health.slowness import find_slow_call_problems
from quorate.shards.engine.health.waits import describe_catching_up, find_lost_voters
from quorate.shards.engine.health.wording import Reason


def collect_findings(
    own_name: str,
    nodes: Sequence[NodeRow],
    *,
    groups: Sequence[GroupLoad] = (),
    leaderless: Sequence[int] = (),
    cluster: Cluster | None = None,
    circles: int = 0,
    settings: Settings | None = None,
    slow: Iterable[Mapping[str, Any]] = (),
    database: Database | None = None,
    copies: Copies | None = None,
) -> list[Reason]:
    """Returns all findings about the cluster's health, the most severe first.

    ``own_name`` is the name of the node that gathered the facts. ``cluster`` is None if the leader of group 0
    does not answer. ``circles`` counts suspected deadlocks, ``slow`` has the slow calls of the last minute,
    and ``copies`` summarizes the replicas' problems.
    """
    down_names = [node["name"] for node in nodes if not node["up"] and node["state"] != "lost"]
    findings = (
        [] if database is None else [*find_database_problems(database), *find_standby_problems(database)]
    )
    copies = copies or Copies()
    findings += find_unresponsive_nodes(
        own_name, nodes, down_names, cluster, copies, is_on_database=database is not None
    )
    findings += [
        *find_node_problems(own_name, nodes),
        *find_group_problems(groups, leaderless, nodes),
        *describe_broken_rules(copies.misplaced),
    ]
    findings += [
        *find_stuck_replicas(nodes, copies.behind),
        *find_disk_space_problems(nodes, cluster),
        *describe_snapshots(nodes),
    ]
    if circles:
        subject = "Sessions are waiting" if circles == 1 else f"{circles} sets of sessions are waiting"
        findings.append(
            Reason(
                "info",
                f"{subject} for each other, and nothing has changed for {DEADLOCK_AFTER_S:.0f} s.",
                "This is a deadlock if a task in each of them holds one lock and waits for the next.",
                "waiting",
            )
        )
    if cluster is not None:
        findings += [
            *find_ongoing_changes(cluster, nodes, database is not None),
            *find_stuck_group_removals(cluster, groups),
        ]
        if database is None:
            findings += [
                *find_unreplaced_nodes(cluster, leaderless),
                *find_hosts_without_zone(cluster["nodes"]),
            ]
            findings += [*find_lost_voters(cluster), *find_shared_hosts(cluster["nodes"])]
            findings += [*describe_absent_nodes(cluster), *describe_critical_zones(cluster)]
    findings += find_settings_problems(settings or {}, "nodes" if database is None else "processes")
    election_s = 0 if cluster is None else cluster.get("election_s", 0)
    # Ignore the slow calls of nodes that are known to be slow. They may suggest a wrong cause: on a node that
    # is starved of CPU, syncs look slow.
    slow_nodes = find_slow_node_names(cluster)
    unexplained_calls = [call for call in slow if call["node"] not in slow_nodes]
    findings += find_slow_call_problems(unexplained_calls, election_s, is_on_database=database is not None)
    if all(reason.weight == "info" for reason in findings):
        findings += _explain_not_ready(own_name, nodes, groups, copies)
    order = ("bad", "warning", "info")
    return sorted(dict.fromkeys(findings), key=lambda reason: order.index(reason.weight))


def _explain_not_ready(
    own_name: str, nodes: Sequence[NodeRow], groups: Sequence[GroupLoad], copies: Copies
) -> list[Reason]:
    """Returns health findings that explain why ``quorate status`` fails although there is no warning. Either
    the answering node, ``own_name``, is not ready, or replicas are still catching up or moving."""
    if any(node["name"] == own_name and not node["ready"] for node in nodes):
        advice = "It may be starting, or cut off from other nodes: ask another."
        return [Reason("warning", "The node that answers is not ready.", advice, "nodes")]
    return describe_catching_up(nodes, groups, copies) if copies.incomplete else []
