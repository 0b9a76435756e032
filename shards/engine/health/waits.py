"""Explains why a command is still waiting: names the node that holds it up, and the remedy.

A command that cannot finish prints the result of :func:`explain_wait`. So does ``status --replicas`` when it
fails. Faults come first, worded as in ``status``. Then come the snapshots and slot moves with their progress,
and the nodes whose replicas are still catching up.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.router.wire.answers import Cluster
from quorate.shards.engine.health.facts import Copies, NodeRow, has_lost_its_name
from quorate.shards.engine.health.rates import GroupLoad
from quorate.shards.engine.health.wording import Reason, format_groups, join_names
from quorate.shards.replica.system.hosts import host_of_node

_WAIT_ADVICE: Final = "Stop no node until `quorate status --replicas` succeeds."


def explain_wait(
    findings: Sequence[Reason],
    nodes: Sequence[NodeRow],
    groups: Sequence[GroupLoad],
    cluster: Cluster | None,
    copies: Copies,
) -> list[Reason]:
    """Returns the health findings that explain why an operator's command, such as removing a node, has not
    finished: faults, lagging replicas and moving slots. The list is empty if no cause is known. ``findings``
    has all current findings, from ``verdict.collect_findings``."""
    faults = [finding for finding in findings if finding.delays]
    if faults:  # The faults cover nodes that are down, but a running node may be catching up as well.
        running = {node["name"] for node in nodes if node["up"]}
        copies = Copies(
            catching_up={name: group_ids for name, group_ids in copies.catching_up.items() if name in running}
        )
    progress = [finding for finding in findings if finding.figures and not finding.delays]
    return [
        *faults,
        *progress,
        *describe_catching_up(nodes, groups, copies),
        *_describe_slot_moves(cluster, groups),
    ]


def describe_catching_up(
    nodes: Sequence[NodeRow], groups: Sequence[GroupLoad], copies: Copies
) -> list[Reason]:
    """Returns a health finding for each node whose replicas are still catching up or moving. If no such node
    is known, one finding names the groups that might not survive the loss of a host, and their leaders."""
    lost_names = {node["name"] for node in nodes if node["state"] == "lost"}
    texts = [
        f"{format_groups(group_ids)}: the replica on {name} "
        + ("is lost, and is being replaced." if name in lost_names else "is catching up or moving.")
        for name, group_ids in copies.catching_up.items()
    ]
    if copies.incomplete and not texts:
        leaders_text = _format_leaders(groups, copies.incomplete)
        texts = [f"{format_groups(copies.incomplete)}: a replica is catching up or moving{leaders_text}."]
    return [Reason("info", text, _WAIT_ADVICE, "groups") for text in texts]


def find_lost_voters(cluster: Cluster) -> list[Reason]:
    """Returns a warning for each lost node that still counts as a voter of group 0, although its other
    replicas have moved. No host can take over that vote, because each remaining host already has a voter of
    group 0."""
    active_nodes = [node for node in cluster["nodes"] if node["state"] == "active"]
    voting_hosts = {host_of_node(node["name"]) for node in active_nodes if node.get("votes", False)}
    if any(host_of_node(node["name"]) not in voting_hosts for node in active_nodes):
        return []
    names = [
        host_of_node(node["name"])
        for node in cluster["nodes"]
        if node["state"] == "lost"
        and node.get("votes", False)
        and not node["replicas"]
        and not has_lost_its_name(node)
    ]
    return [
        Reason(
            "warning",
            f"{name} is lost, and no node has taken its place.",
            "Its data has moved, but group 0 still lacks its vote. "
            f"`quorate member replace {name}` prints the command that starts a new one.",
            "nodes",
            delays=True,
        )
        for name in names
        if name not in voting_hosts
    ]


def _describe_slot_moves(cluster: Cluster | None, groups: Sequence[GroupLoad]) -> list[Reason]:
    if cluster is None or not cluster["moves"]:
        return []
    group_ids = sorted({group for move in cluster["moves"] for group in (move["source"], move["target"])})
    text = f"Slots are moving between {format_groups(group_ids)}{_format_leaders(groups, group_ids)}."
    return [Reason("info", text, "That ends by itself while these groups have leaders.", "slots")]


def _format_leaders(groups: Sequence[GroupLoad], group_ids: Sequence[int]) -> str:
    """Returns a text such as ", led by n1 and n2" for the groups whose ids are in ``group_ids``. It is empty
    if ``groups`` shows no leader for them."""
    id_set = set(group_ids)
    leaders = sorted({group["leader"] or "" for group in groups if group["group"] in id_set} - {""})
    return f", led by {join_names(leaders)}" if leaders else ""
