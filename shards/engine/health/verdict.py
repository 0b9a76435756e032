"""Decides whether the cluster is healthy, and explains why in words for operators.

:func:`reasons` is the verdict of ``status``, ``top``, the dashboard and the alert ``QuorateNeedsAttention``.
It includes what each node says at ``/readyz``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from quorate.router.wire.answers import Cluster
from quorate.router.wire.status import Database
from quorate.shards.engine.health.changes import about_changes, about_emptied, about_settings
from quorate.shards.engine.health.copying import about_room, about_snapshots
from quorate.shards.engine.health.database import about_database, about_processes
from quorate.shards.engine.health.drains import judged_slow
from quorate.shards.engine.health.facts import LASTING_S, Copies, NodeRow, Settings
from quorate.shards.engine.health.groups import about_behind, about_groups
from quorate.shards.engine.health.nodes import about_nodes
from quorate.shards.engine.health.placement import (
    about_absent,
    about_critical_zones,
    about_lost,
    about_rules,
    about_shared_hosts,
    about_zones,
)
from quorate.shards.engine.health.rates import GroupLoad
from quorate.shards.engine.health.reachability import about_away
from quorate.shards.engine.health.slowness import about_slow
from quorate.shards.engine.health.waits import about_lost_voters, about_unfinished
from quorate.shards.engine.health.wording import Reason


def reasons(
    own: str,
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

    ``own`` is the name of the node that gathered the facts. ``cluster`` is None if the leader of group 0 does
    not answer. ``circles`` counts suspected deadlocks, ``slow`` has the slow calls of the last minute, and
    ``copies`` summarizes the replicas' problems.
    """
    away = [node["name"] for node in nodes if not node["up"] and node["state"] != "lost"]
    findings = [] if database is None else [*about_database(database), *about_processes(database)]
    copies = copies or Copies()
    findings += about_away(own, nodes, away, cluster, copies, is_on_database=database is not None)
    findings += [
        *about_nodes(own, nodes),
        *about_groups(groups, leaderless, nodes),
        *about_rules(copies.misplaced),
    ]
    findings += [*about_behind(nodes, copies.behind), *about_room(nodes, cluster), *about_snapshots(nodes)]
    if circles:
        subject = "Sessions are waiting" if circles == 1 else f"{circles} sets of sessions are waiting"
        findings.append(
            Reason(
                "info",
                f"{subject} for each other, and nothing has changed for {LASTING_S:.0f} s.",
                "This is a deadlock if a task in each of them holds one lock and waits for the next.",
                "waiting",
            )
        )
    if cluster is not None:
        findings += [*about_changes(cluster, nodes, database is not None), *about_emptied(cluster, groups)]
        if database is None:
            findings += [*about_lost(cluster, leaderless), *about_zones(cluster["nodes"])]
            findings += [*about_lost_voters(cluster), *about_shared_hosts(cluster["nodes"])]
            findings += [*about_absent(cluster), *about_critical_zones(cluster)]
    findings += about_settings(settings or {}, "nodes" if database is None else "processes")
    election_s = 0 if cluster is None else cluster.get("election_s", 0)
    # Ignore the slow calls of nodes that are known to be slow. They may suggest a wrong cause: on a node that
    # is starved of CPU, syncs look slow.
    judged = judged_slow(cluster)
    unexplained = [call for call in slow if call["node"] not in judged]
    findings += about_slow(unexplained, election_s, is_on_database=database is not None)
    if all(reason.weight == "info" for reason in findings):
        findings += _unexplained(own, nodes, groups, copies)
    order = ("bad", "warning", "info")
    return sorted(dict.fromkeys(findings), key=lambda reason: order.index(reason.weight))


def _unexplained(
    own: str, nodes: Sequence[NodeRow], groups: Sequence[GroupLoad], copies: Copies
) -> list[Reason]:
    """Returns health findings for the case that ``quorate status`` fails although there is no warning. They
    say that the node named ``own``, which answers the command, is not ready, or that replicas are still
    catching up or moving."""
    if any(node["name"] == own and not node["ready"] for node in nodes):
        more = "It may be starting, or cut off from other nodes: ask another."
        return [Reason("warning", "The node that answers is not ready.", more, "nodes")]
    return about_unfinished(nodes, groups, copies) if copies.incomplete else []
