"""Computes the load of nodes and groups from two polls of all nodes' statuses, for ``quorate top`` and the
dashboard."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NotRequired, TypedDict

from quorate.router.wire.status import Database, Node, NodeStatus, Replica

Statuses = Mapping[int, NodeStatus]
"""The status of each node that answered, by node id."""


class NodeLoad(TypedDict):
    """A node's row in ``quorate top`` and the dashboard. Measurements are None if the node did not answer.
    Rates are None until it has answered twice."""

    node: int
    name: str
    client: str
    up: bool
    groups: int | None
    leads: int
    entries_s: float | None
    calls_s: float | None
    resident_bytes: int | None
    cpu_percent: float | None


class GroupLoad(TypedDict):
    """A group's row in ``quorate top`` and the dashboard, combined from all replicas that answered."""

    group: int
    leader: str | None
    term: int
    commit: int
    entries_s: float | None
    reads_s: float | None
    """The reads per second, summed over all replicas; None if the leader's release does not count reads."""
    behind: int
    sessions: int
    slots: int
    replicas: int


class Frame(TypedDict):
    """One refresh of ``quorate top``."""

    cluster: str | None
    interval: float
    entries_s: float | None
    nodes: list[NodeLoad]
    groups: list[GroupLoad]
    database: NotRequired[Database | None]
    """The state of the PostgreSQL database. The key is missing for a Raft cluster. The value is None if the
    cluster runs on PostgreSQL but none of its processes answers."""


def frame(nodes: Sequence[Node], statuses: Statuses, before: Statuses | None, elapsed_s: float) -> Frame:
    """Builds one refresh of ``quorate top`` from the nodes' ``statuses``. Rates are computed against the
    statuses ``before``, which are ``elapsed_s`` older."""
    database = database_of(statuses)
    nodes = as_processes(nodes, database)
    groups = _groups(nodes, statuses, before, elapsed_s)
    led: dict[str | None, list[GroupLoad]] = {}
    for group in groups:
        led.setdefault(group["leader"], []).append(group)
    rows: list[NodeLoad] = []
    for node in nodes:
        status = statuses.get(node["node"])
        usage = None if status is None else status.get("usage")
        led_groups = led.get(node["name"], [])
        rows.append(
            {
                "node": node["node"],
                "name": node["name"],
                "client": node["client"],
                "up": status is not None,
                "groups": None if status is None else len(status["groups"]),
                "leads": len(led_groups),
                "entries_s": _sum(group["entries_s"] for group in led_groups),
                "calls_s": _calls(status, None if before is None else before.get(node["node"]), elapsed_s),
                "resident_bytes": usage["resident_bytes"] if usage else None,
                "cpu_percent": usage["cpu_percent"] if usage else None,
            }
        )
    page: Frame = {
        "cluster": next((status["cluster"] for status in statuses.values()), None),
        "interval": round(elapsed_s, 3),
        "entries_s": _sum(group["entries_s"] for group in groups),
        "nodes": rows,
        "groups": groups,
    }
    return page if database is None else {**page, "database": database}


def database_of(statuses: Statuses) -> Database | None:
    """Returns the active process's view of the PostgreSQL database. Returns None for a Raft cluster, or if no
    process answered."""
    return next((status["database"] for status in statuses.values() if "database" in status), None)


def as_processes(nodes: Sequence[Node], database: Database | None) -> Sequence[Node]:
    """Returns ``nodes`` with the names that operators know. On PostgreSQL, the cluster's only node gets the
    name of the active process."""
    return nodes if database is None else [{**node, "name": database["name"]} for node in nodes]


def _calls(now: NodeStatus | None, before: NodeStatus | None, elapsed_s: float) -> float | None:
    """Returns a node's calls per second between two statuses; None if a count is missing, or the node has
    restarted."""
    if now is None or before is None or elapsed_s <= 0 or "counts" not in now or "counts" not in before:
        return None
    calls = now["counts"]["calls"] - before["counts"]["calls"]
    return round(calls / elapsed_s, 1) if calls >= 0 else None


def _groups(
    nodes: Sequence[Node], statuses: Statuses, before: Statuses | None, elapsed_s: float
) -> list[GroupLoad]:
    names = {node["node"]: node["name"] for node in nodes}
    previous = {} if before is None or elapsed_s <= 0 else furthest_commits(before)
    replicas: dict[int, list[tuple[int, Replica]]] = {}
    for node, status in statuses.items():
        for group in status["groups"]:
            replicas.setdefault(group["group"], []).append((node, group))
    reads = {} if before is None or elapsed_s <= 0 else _reads_since(before, statuses)
    rows: list[GroupLoad] = []
    for number, seen in sorted(replicas.items()):
        # If two replicas claim to lead, the replica with the higher term is the leader.
        leading = max(
            ((node, replica) for node, replica in seen if replica["role"] == "leader"),
            key=lambda pair: pair[1]["term"],
            default=None,
        )
        furthest = max(replica["commit"] for _, replica in seen)
        _, shown = leading or max(seen, key=lambda pair: pair[1]["commit"])
        since = previous.get(number)
        rows.append(
            {
                "group": number,
                "leader": None if leading is None else names.get(leading[0], str(leading[0])),
                "term": shown["term"],
                "commit": furthest,
                "entries_s": None if since is None else max(0.0, round((furthest - since) / elapsed_s, 1)),
                "reads_s": round(reads[number] / elapsed_s, 1)
                if number in reads and "reads" in shown
                else None,
                "behind": max(furthest - replica["applied"] for _, replica in seen),
                "sessions": shown["sessions"],
                "slots": shown["slots"],
                "replicas": len(seen),
            }
        )
    return rows


def _reads_since(before: Statuses, now: Statuses) -> dict[int, int]:
    """Returns each group's number of reads between two polls, summed over the replicas that reported a count
    in both."""
    earlier = {
        (node, replica["group"]): replica["reads"]
        for node, status in before.items()
        for replica in status["groups"]
        if "reads" in replica
    }
    reads: dict[int, int] = {}
    for node, status in now.items():
        for replica in status["groups"]:
            group = replica["group"]
            if "reads" in replica and (node, group) in earlier:  # A restart resets the count.
                reads[group] = reads.get(group, 0) + max(0, replica["reads"] - earlier[node, group])
    return reads


def furthest_commits(statuses: Statuses) -> dict[int, int]:
    """Returns the highest commit index that any replica of each group reports."""
    commits: dict[int, int] = {}
    for status in statuses.values():
        for group in status["groups"]:
            commits[group["group"]] = max(group["commit"], commits.get(group["group"], 0))
    return commits


def _sum(rates: Iterable[float | None]) -> float | None:
    known = [rate for rate in rates if rate is not None]
    return round(sum(known), 1) if known else None
