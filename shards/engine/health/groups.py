"""Findings about groups that lack a leader, or whose replicas lag."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.shards.engine.health.facts import NodeRow
from quorate.shards.engine.health.rates import GroupLoad
from quorate.shards.engine.health.wording import Reason, format_groups

LAG_MAX: Final = 10_000
"""How many entries a replica may lag behind before the health check warns about it."""


def find_group_problems(
    groups: Sequence[GroupLoad], leaderless: Sequence[int], nodes: Sequence[NodeRow]
) -> list[Reason]:
    findings = []
    if leaderless:
        is_single = len(leaderless) == 1
        findings.append(
            Reason(
                "bad",
                f"{format_groups(leaderless)} {'has' if is_single else 'have'} no leader.",
                f"Calls to {'it' if is_single else 'them'} are blocked.",
                "groups",
            )
        )
    # Skip groups with a snapshot in progress. Their replica is far behind until the whole snapshot has
    # arrived, and another finding reports that progress.
    groups_with_snapshot = {
        copy["group"] for node in nodes for copy in node["copies"] if copy["move"] is None
    }
    lagging = [
        group["group"]
        for group in groups
        if group["behind"] > LAG_MAX and group["group"] not in groups_with_snapshot
    ]
    if lagging:
        findings.append(
            Reason(
                "warning",
                f"{format_groups(lagging)}: a replica is more than {LAG_MAX:,} entries behind.",
                "",
                "groups",
            )
        )
    return findings


def find_stuck_replicas(nodes: Sequence[NodeRow], behind: Mapping[str, Sequence[int]]) -> list[Reason]:
    """Returns a warning for each node whose replicas are not catching up. ``behind`` maps nodes' names to the
    affected groups. The function skips a node if the cause is already known: the node reports a problem or a
    lack of disk space, or another node cannot reach it."""
    return [
        Reason(
            "warning",
            f"{node['name']} is not catching up: {format_groups(behind[node['name']]).lower()}.",
            "Check its disk, and that its network passes large packets. Stop no other node.",
            "groups",
            delays=True,
        )
        for node in nodes
        if node["name"] in behind and not (node["problems"] or node["lacking_bytes"] or node["missed_by"])
    ]
