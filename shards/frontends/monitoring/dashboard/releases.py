"""Tells which nodes run an older release, and what all of them know, by their feature levels."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.router.wire.status import Database, Node
from quorate.shards.frontends.monitoring.rates import Statuses


def known_levels(nodes: Sequence[Node], statuses: Statuses) -> dict[int, int | None]:
    """By node: the highest feature level that its release knows; 0 if the release is too old to tell, and
    None if no node knows. ``nodes``: those of the cluster, as one node sees them. ``statuses``: the status of
    each node that answered."""
    levels: dict[int, int | None] = {node["node"]: node.get("level") for node in nodes}
    for node, status in statuses.items():
        reported = {row["node"]: row.get("level") for row in status["nodes"]}
        levels[node] = reported.get(node) or levels.get(node) or 0
    return levels


def process_levels(database: Database) -> dict[int, int | None]:
    """The same for the running processes of a database, by their places in its list."""
    return {at: one["level"] for at, one in enumerate(database["processes"]) if one["state"] != "silent"}


def older_nodes(levels: Mapping[int, int | None]) -> set[int]:
    """The nodes that know fewer levels than another one."""
    newest = max((level for level in levels.values() if level is not None), default=0)
    return {node for node, level in levels.items() if level is not None and level < newest}


def unused_level(levels: Mapping[int, int | None], level: int | None) -> int | None:
    """The level that all nodes know, if that of the cluster is lower."""
    known = [one for one in levels.values() if one is not None]
    if level is None or not known or len(known) < len(levels) or min(known) <= level:
        return None
    return min(known)
