"""Findings about changes in progress, upgrades, backups and quotas."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.wire.answers import Cluster
from quorate.shards.engine.health.copying import describe_moves
from quorate.shards.engine.health.drains import find_drain_problems
from quorate.shards.engine.health.facts import NodeRow, Settings
from quorate.shards.engine.health.rates import GroupLoad
from quorate.shards.engine.health.wording import Reason, collapse_to_hosts
from quorate.shards.replica.system.hosts import ZONE

SURPLUS_GROUPS: Final = 4
"""If a cluster has shrunk and has at least this many groups per node, the status suggests removing groups."""


def find_ongoing_changes(cluster: Cluster, nodes: Sequence[NodeRow], is_on_database: bool) -> list[Reason]:
    findings = find_drain_problems(cluster)
    if cluster["paused"]:
        effect = "Slots are not evened out" if is_on_database else "Lost replicas are not replaced"
        findings.append(Reason("warning", "The balancer is paused.", f"{effect} until `quorate resume`."))
    if cluster["moves"]:
        findings.append(describe_moves(cluster, nodes))
    elif (cluster["balancing"] and not is_on_database) or cluster["slots_left"] or cluster["changing_groups"]:
        findings.append(Reason("info", "The cluster is rebalancing.", "", "groups"))
    active_count = sum(node["state"] == "active" for node in cluster["nodes"])
    # With fewer nodes than replicas, as after a restore, the cluster is about to grow again.
    has_shrunk = cluster.get("nodes_left", 0) > 0 and active_count >= cluster["replicas"]
    if cluster.get("auto_groups") and has_shrunk and cluster["groups"] >= SURPLUS_GROUPS * active_count:
        text = f"The cluster has shrunk, but keeps its {cluster['groups']} groups."
        advice = 'Fewer groups take less CPU time: see `quorate group remove`, which ends groups = "auto".'
        findings.append(Reason("info", text, advice, "groups"))
    zone = cluster.get("leader_zone")
    if zone and all(node["labels"].get(ZONE) != zone for node in cluster["nodes"]):
        findings.append(
            Reason(
                "info",
                f"No node is in the zone {zone}, which is preferred for leaders.",
                "`quorate cluster leader-zone` chooses another, or none.",
                "nodes",
            )
        )
    leaving = [node["name"] for node in cluster["nodes"] if node["state"] == "leaving"]
    for name in collapse_to_hosts(leaving, cluster["nodes"]):
        findings.append(Reason("info", f"{name} is being removed.", "", "nodes"))
    return findings


def find_stuck_group_removals(cluster: Cluster, groups: Sequence[GroupLoad]) -> list[Reason]:
    """Warns if all data groups are being removed, which can never finish. Leaders refuse such removals, but
    stored settings may have them."""
    emptied = set(cluster.get("emptied_groups", []))
    data_groups = {group["group"] for group in groups} - {SYSTEM_GROUP}
    if not data_groups or not data_groups <= emptied or len(data_groups) < cluster["groups"]:
        return []
    return [
        Reason(
            "warning",
            "No group stays to own the slots, so the removals cannot end.",
            "`quorate group add` creates groups that replace all current ones.",
            "groups",
            delays=True,
        )
    ]


def find_settings_problems(settings: Settings, member_noun: str) -> list[Reason]:
    findings = []
    if settings.get("unused_level") is not None:
        findings.append(
            Reason(
                "info",
                f"All {member_noun} run the new release, but the cluster does not use its features yet.",
                "`quorate cluster upgrade` switches them on. "
                f"After that, {member_noun} cannot be downgraded.",
            )
        )
    if settings.get("lacks_access_control"):
        findings.append(
            Reason(
                "info",
                "The cluster has TLS, but access control is off, so every client may do everything.",
                "Create users, and run `quorate access on`: see docs/run/security.md#turn-access-control-on.",
            )
        )
    backup = settings.get("backup")
    if backup and backup["error"] is not None:
        saved_at = backup["saved"]
        error = backup["error"].removeprefix("quorate: ")
        status = "is overdue" if backup["ended"] is None else "failed"
        findings.append(
            Reason(
                "warning",
                f"The last backup {status} on {backup['node']}: {error}.",
                "No backup is known to have succeeded."
                if saved_at is None
                else "The last successful backup was at "
                f"{datetime.fromtimestamp(saved_at, UTC).strftime('%Y-%m-%d %H:%M')} UTC.",
            )
        )
    for namespace, kinds in settings.get("full", {}).items():
        name = f"The namespace {namespace!r}" if namespace else "The default namespace"
        findings.append(
            Reason(
                "warning",
                f"{name} has reached its quota of {' and '.join(kinds).replace('_', ' ')}.",
                "Calls that would exceed it are rejected. See `quorate quota ls` for details.",
                names_data=True,
            )
        )
    if settings.get("stale_counts"):
        findings.append(
            Reason(
                "warning",
                "The count of a namespace's usage is stale, so its quota acts on older figures.",
                "A group is down, or the nodes cannot count fast enough. `quorate quota ls` names the "
                "namespace.",
            )
        )
    return findings
