"""Determines which release each node runs, and which feature levels it supports, from the answers of several
nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.router.wire.status import Node
from quorate.shards.engine.health.rates import Statuses

RELEASE_CHARS_MAX: Final = 40


def sanitize_release(reported: object) -> str | None:
    """Returns the version that another process has reported, cut to one short printable line. Returns None if
    the process reported no version."""
    if not isinstance(reported, str) or not reported:
        return None
    text = reported if len(reported) <= RELEASE_CHARS_MAX else reported[: RELEASE_CHARS_MAX - 1] + "…"
    return "".join([character if character.isprintable() else "?" for character in text])


def read_release(answer: Mapping[str, object]) -> str | None:
    """Returns the sanitized release version in a node's answer or row, or None. The parameter is not a
    TypedDict, because compiled code would fail if another node sent a value of the wrong type."""
    return sanitize_release(answer.get("release"))


def collect_feature_levels(nodes: Sequence[Node], statuses: Statuses) -> dict[int, int | None]:
    """Returns the highest feature level that each node's release supports, by node id. The level is None if
    no node knows it. ``nodes`` lists the cluster's
    nodes, as one node sees them. ``statuses`` has the status of each node that answered."""
    reported_by_any: dict[int, int] = {}
    for status in statuses.values():
        for row in status["nodes"]:
            if level := row.get("level"):
                reported_by_any[row["node"]] = level
    levels = {one["node"]: one.get("level") or reported_by_any.get(one["node"]) for one in nodes}
    for node, status in statuses.items():
        reported = {row["node"]: row.get("level") for row in status["nodes"]}
        levels[node] = reported.get(node) or levels.get(node)
    return levels
