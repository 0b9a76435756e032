"""Findings about changes in progress, upgrades, backups and quotas."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.wire.answers import Cluster
from quorate.shards.engine.health.copying import about_moves
from quorate.shards.engine.health.drains import about_drains
from quorate.shards.engine.health.facts import NodeRow, Settings
from quorate.shards.engine.health.rates import GroupLoad
from quorate.shards.engine.health.wording import Reason, by_host
from quorate.shards.replica.system.hosts import ZONE

SURPLUS_GROUPS: Final = 4
"""If a cluster has shrunk and has at least this many groups per node, the status suggests removing groups."""


def about_changes(cluster: Cluster, nodes: Sequence[NodeRow], is_on_database: bool) -> list[Reason]:
    findings = about_drains(cluster)
    if cluster["paused"]:
        effect = "Slots are not evened out" if is_on_database else "Lost replicas are not replaced"
        findings.append(Reason("warning", "The balancer is paused.", f"{effect} until `quorate resume`."))
    if cluster["moves"]:
        findings.append(about_moves(cluster, nodes))
    elif (cluster["balancing"] and not is_on_database) or cluster["slots_left"] or cluster["changing_groups"]:
        findings.append(Reason("info", "The cluster is rebalancing.", "", "groups"))
    active = sum(node["state"] == "active" for node in cluster["nodes"])
    # With fewer nodes than replicas, as after a restore, the cluster is about to grow again.
    has_shrunk = cluster.get("nodes_left", 0) > 0 and active >= cluster["replicas"]
    if cluster.get("auto_groups") and has_shrunk and cluster["groups"] >= SURPLUS_GROUPS * active:
        text = f"The cluster has shrunk, but keeps its {cluster['groups']} groups."
        more = 'Fewer groups take less CPU time: see `quorate group remove`, which ends groups = "auto".'
        findings.append(Reason("info", text, more, "groups"))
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
    for name in by_host(leaving, cluster["nodes"]):
        findings.append(Reason("info", f"{name} is being removed.", "", "nodes"))
    return findings


def about_emptied(cluster: Cluster, groups: Sequence[GroupLoad]) -> list[Reason]:
    """Warns if all data groups are being removed, which can never finish. A leader with an older release may
    have accepted such removals."""
    emptied = set(cluster.get("emptied_groups", []))
    known = {group["group"] for group in groups} - {SYSTEM_GROUP}
    if not known or not known <= emptied or len(known) < cluster["groups"]:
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


def about_settings(settings: Settings, members: str) -> list[Reason]:
    findings = []
    if settings.get("unused_level") is not None:
        findings.append(
            Reason(
                "info",
                f"All {members} run the new release, but the cluster does not use its features yet.",
                f"`quorate cluster upgrade` switches them on. After that, {members} cannot be downgraded.",
            )
        )
    backup = settings.get("backup")
    if backup and backup["error"] is not None:
        saved = backup["saved"]
        why = backup["error"].removeprefix("quorate: ")
        what = "is overdue" if backup["ended"] is None else "failed"
        findings.append(
            Reason(
                "warning",
                f"The last backup {what} on {backup['node']}: {why}.",
                "No backup is known to have succeeded."
                if saved is None
                else "The last successful backup was at "
                f"{datetime.fromtimestamp(saved, UTC).strftime('%Y-%m-%d %H:%M')} UTC.",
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
