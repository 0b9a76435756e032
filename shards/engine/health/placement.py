"""Findings about where replicas are: hosts, zones and missing copies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.router.wire.answers import Cluster, ClusterMember
from quorate.shards.engine.health.facts import Rule, has_lost_its_name
from quorate.shards.engine.health.wording import Reason, collapse_to_hosts, format_groups, join_names
from quorate.shards.replica.system.hosts import KUBERNETES_HOST, ZONE, host_of_node

_BROKEN_RULE_TEXTS: Final = {
    Rule.HOSTS: "two voters are on one host",
    Rule.COPIES: "there are fewer copies than there could be",
    Rule.ZONES: "the voters are in fewer zones than they could be",
}


def describe_broken_rules(misplaced: Mapping[str, Sequence[int]]) -> list[Reason]:
    return [
        Reason(
            "warning",
            f"{format_groups(misplaced[rule])}: {text}.",
            "The balancer repairs this, unless it is paused or a node is down.",
            "groups",
        )
        for rule, text in _BROKEN_RULE_TEXTS.items()
        if misplaced.get(rule)
    ]


def find_hosts_without_zone(nodes: Sequence[ClusterMember]) -> list[Reason]:
    """Reports the hosts that have no zone label, if other hosts have one."""
    hosts = [node for node in nodes if node["state"] != "lost" and host_of_node(node["name"]) == node["name"]]
    without_zone = [node["name"] for node in hosts if not node["labels"].get(ZONE)]
    if len(without_zone) in (0, len(hosts)):
        return []
    return [
        Reason(
            "info",
            f"{join_names(without_zone)} {'has' if len(without_zone) == 1 else 'have'} no zone, "
            "but other nodes do.",
            f"Groups may not survive the loss of a zone. Restart each with `--label {ZONE}=NAME`.",
            "nodes",
        )
    ]


def find_shared_hosts(nodes: Sequence[ClusterMember]) -> list[Reason]:
    """Reports pods that run on the same Kubernetes host. The finding raises no alert, because Kubernetes may
    have no other host for these pods."""
    pods_by_host: dict[str, set[str]] = {}
    for node in nodes:
        host = node["labels"].get(KUBERNETES_HOST)
        if host and node["state"] != "lost":
            pods_by_host.setdefault(host, set()).add(host_of_node(node["name"]))
    return [
        Reason(
            "info",
            f"{join_names(sorted(pods))} share the Kubernetes host {host}.",
            "The cluster may stop if that host fails. See docs/run/kubernetes.md#keep-the-pods-apart.",
            "nodes",
        )
        for host, pods in pods_by_host.items()
        if len(pods) > 1
    ]


def describe_critical_zones(cluster: Cluster) -> list[Reason]:
    """Reports each zone whose loss would make some group unavailable. The operator may intend that, so the
    finding raises no alert."""
    zones = cluster.get("critical_zones")
    if not zones:
        return []
    return [
        Reason(
            "info",
            f"The cluster stops if it loses the zone {' or '.join(zones)}.",
            "Each zone must have fewer than half of a group's replicas, which takes hosts in at least three "
            "zones. See docs/run/change.md#survive-the-loss-of-a-zone.",
            "nodes",
        )
    ]


def describe_absent_nodes(cluster: Cluster) -> list[Reason]:
    """Reports the nodes that have been down for so long that other nodes get their replicas."""
    nodes = [node for node in cluster["nodes"] if node["state"] == "active"]
    absent = [node["name"] for node in nodes if node["name"] in cluster.get("absent", ())]
    return [
        Reason(
            "info",
            f"{name} stays down, so the balancer gives its replicas to other nodes.",
            "It gets replicas again if it returns with its directory."
            + (f" `quorate member remove {name}` gives it up." if host_of_node(name) == name else ""),
            "nodes",
        )
        for name in collapse_to_hosts(absent, nodes)
    ]


def find_unreplaced_nodes(cluster: Cluster, leaderless: Sequence[int]) -> list[Reason]:
    """Returns health findings about lost or leaving nodes whose replicas cannot move, because no other node
    can take them. Also reports if groups have too few replicas as a result. ``leaderless`` lists the groups
    without a leader; such groups cannot replace any replica."""
    if leaderless:  # Groups without a majority cannot replace replicas.
        return [
            Reason(
                "warning",
                f"{node['name']} is marked as lost, but still has replicas.",
                "Keep its old directory. If a group has no leader while all other nodes run, see `quorate "
                "recover --help`."
                if has_lost_its_name(node)
                else "If a group has no leader, restart the node with its old directory.",
                "nodes",
                delays=True,
            )
            for node in cluster["nodes"]
            if node["state"] == "lost" and node["replicas"] and not node["connected"]
        ]
    active_hosts = {host_of_node(node["name"]) for node in cluster["nodes"] if node["state"] == "active"}
    if len(active_hosts) >= cluster["replicas"]:
        return []
    lost = [node for node in cluster["nodes"] if node["state"] == "lost" and node["replicas"]]
    unreplaced_hosts = dict.fromkeys(
        host_of_node(node["name"]) for node in lost if not has_lost_its_name(node)
    )
    findings = [
        Reason(
            "warning",
            f"{name} is lost, and no node has taken its place.",
            "Groups with replicas on this node have fewer copies. "
            f"`quorate member replace {name}` prints the command that starts a new one.",
            "nodes",
            delays=True,
        )
        for name in unreplaced_hosts
        if any(node["name"] == name for node in lost)
    ]
    leaving = [node["name"] for node in cluster["nodes"] if node["state"] == "leaving"]
    if leaving and not active_hosts:
        findings.append(
            Reason(
                "warning",
                "No node stays to keep the data, so the removals cannot end.",
                f"`quorate member remove {host_of_node(leaving[0])} --cancel` keeps one, and `quorate member "
                "add` prints the command that starts another.",
                "nodes",
                delays=True,
            )
        )
    # Report missing copies only if nodes have left or were lost. A cluster that was always this small is
    # assumed to be intended.
    if not findings and (lost or leaving or cluster.get("nodes_left")):
        verb = "will have" if leaving else "has"
        findings.append(
            Reason(
                "warning" if lost or len(active_hosts) == 1 else "info",
                f"Each group {verb} only {len(active_hosts)} of {cluster['replicas']} copies.",
                "`quorate member add` prints the command that starts another node.",
                "nodes",
            )
        )
    return findings
