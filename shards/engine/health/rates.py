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


def build_frame(
    nodes: Sequence[Node], statuses: Statuses, before: Statuses | None, elapsed_s: float
) -> Frame:
    """Builds one refresh of ``quorate top`` from the nodes' ``statuses``. To compute rates, it compares them
    with ``before``, the statuses from ``elapsed_s`` seconds earlier."""
    database = database_of(statuses)
    nodes = apply_process_name(nodes, database)
    groups = _build_group_rows(nodes, statuses, before, elapsed_s)
    groups_by_leader: dict[str | None, list[GroupLoad]] = {}
    for group in groups:
        groups_by_leader.setdefault(group["leader"], []).append(group)
    rows: list[NodeLoad] = []
    for node in nodes:
        status = statuses.get(node["node"])
        usage = None if status is None else status.get("usage")
        led_groups = groups_by_leader.get(node["name"], [])
        rows.append(
            {
                "node": node["node"],
                "name": node["name"],
                "client": node["client"],
                "up": status is not None,
                "groups": None if status is None else len(status["groups"]),
                "leads": len(led_groups),
                "entries_s": _sum_known(group["entries_s"] for group in led_groups),
                "calls_s": _compute_call_rate(
                    status, None if before is None else before.get(node["node"]), elapsed_s
                ),
                "resident_bytes": usage["resident_bytes"] if usage else None,
                "cpu_percent": usage["cpu_percent"] if usage else None,
            }
        )
    frame: Frame = {
        "cluster": next((status["cluster"] for status in statuses.values()), None),
        "interval": round(elapsed_s, 3),
        "entries_s": _sum_known(group["entries_s"] for group in groups),
        "nodes": rows,
        "groups": groups,
    }
    return frame if database is None else {**frame, "database": database}


def database_of(statuses: Statuses) -> Database | None:
    """Returns the active process's view of the PostgreSQL database. Returns None for a Raft cluster, or if no
    process answered."""
    return next((status["database"] for status in statuses.values() if "database" in status), None)


def apply_process_name(nodes: Sequence[Node], database: Database | None) -> Sequence[Node]:
    """Returns ``nodes`` with the names that operators know. On PostgreSQL, the cluster's only node gets the
    name of the active process."""
    return nodes if database is None else [{**node, "name": database["name"]} for node in nodes]


def _compute_call_rate(
    current: NodeStatus | None, before: NodeStatus | None, elapsed_s: float
) -> float | None:
    """Returns a node's calls per second between two statuses; None if a count is missing, or the node has
    restarted."""
    if (
        current is None
        or before is None
        or elapsed_s <= 0
        or "counts" not in current
        or "counts" not in before
    ):
        return None
    calls = current["counts"]["calls"] - before["counts"]["calls"]
    return round(calls / elapsed_s, 1) if calls >= 0 else None


def _build_group_rows(
    nodes: Sequence[Node], statuses: Statuses, before: Statuses | None, elapsed_s: float
) -> list[GroupLoad]:
    names = {node["node"]: node["name"] for node in nodes}
    previous_commits = {} if before is None or elapsed_s <= 0 else find_highest_commits(before)
    replicas: dict[int, list[tuple[int, Replica]]] = {}
    for node, status in statuses.items():
        for group in status["groups"]:
            replicas.setdefault(group["group"], []).append((node, group))
    reads = {} if before is None or elapsed_s <= 0 else _count_reads_since(before, statuses)
    rows: list[GroupLoad] = []
    for number, reports in sorted(replicas.items()):
        # If two replicas claim to lead, the replica with the higher term is the leader.
        leader_report = max(
            ((node, replica) for node, replica in reports if replica["role"] == "leader"),
            key=lambda pair: pair[1]["term"],
            default=None,
        )
        highest_commit = max(replica["commit"] for _, replica in reports)
        _, best_report = leader_report or max(reports, key=lambda pair: pair[1]["commit"])
        previous_commit = previous_commits.get(number)
        rows.append(
            {
                "group": number,
                "leader": None
                if leader_report is None
                else names.get(leader_report[0], str(leader_report[0])),
                "term": best_report["term"],
                "commit": highest_commit,
                "entries_s": None
                if previous_commit is None
                else max(0.0, round((highest_commit - previous_commit) / elapsed_s, 1)),
                "reads_s": round(reads[number] / elapsed_s, 1)
                if number in reads and "reads" in best_report
                else None,
                "behind": max(highest_commit - replica["applied"] for _, replica in reports),
                "sessions": best_report["sessions"],
                "slots": best_report["slots"],
                "replicas": len(reports),
            }
        )
    return rows


def _count_reads_since(before: Statuses, current: Statuses) -> dict[int, int]:
    """Returns the number of reads that each group served between two polls. The sum includes only the
    replicas that reported a read count in both polls."""
    earlier_reads = {
        (node, replica["group"]): replica["reads"]
        for node, status in before.items()
        for replica in status["groups"]
        if "reads" in replica
    }
    reads: dict[int, int] = {}
    for node, status in current.items():
        for replica in status["groups"]:
            group = replica["group"]
            if "reads" in replica and (node, group) in earlier_reads:  # A restart resets the count.
                reads[group] = reads.get(group, 0) + max(0, replica["reads"] - earlier_reads[node, group])
    return reads


def find_highest_commits(statuses: Statuses) -> dict[int, int]:
    """Returns the highest commit index that any replica of each group reports."""
    commits: dict[int, int] = {}
    for status in statuses.values():
        for group in status["groups"]:
            commits[group["group"]] = max(group["commit"], commits.get(group["group"], 0))
    return commits


def _sum_known(rates: Iterable[float | None]) -> float | None:
    known = [rate for rate in rates if rate is not None]
    return round(sum(known), 1) if known else None
