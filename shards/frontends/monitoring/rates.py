"""The load of nodes and groups, from two surveys of the statuses of all nodes. For ``quorate top`` and the
dashboard."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

Statuses = Mapping[int, Mapping[str, Any]]
"""The status of each node that answered, by node id."""


def frame(
    nodes: Sequence[Mapping[str, Any]], statuses: Statuses, before: Statuses | None, elapsed_s: float
) -> dict[str, Any]:
    """The contents of a page: one survey, with rates since the survey ``before``, ``elapsed_s`` ago."""
    database = database_of(statuses)
    nodes = as_processes(nodes, database)
    groups = _groups(nodes, statuses, before, elapsed_s)
    led: dict[str, list[Mapping[str, Any]]] = {}
    for group in groups:
        led.setdefault(group["leader"], []).append(group)
    rows = []
    for node in nodes:
        status = statuses.get(node["node"])
        usage = {} if status is None else status.get("usage") or {}
        mine = led.get(node["name"], [])
        row = {
            "node": node["node"], "name": node["name"], "client": node["client"], "up": status is not None,
            "groups": None if status is None else len(status["groups"]),
            "leads": len(mine),
            "entries_s": _sum(group["entries_s"] for group in mine),
            "calls_s": _calls(status, None if before is None else before.get(node["node"]), elapsed_s),
            "resident_bytes": usage.get("resident_bytes"), "cpu_percent": usage.get("cpu_percent"),
        }
        rows.append(row)
    return {
        "cluster": next((status["cluster"] for status in statuses.values()), None),
        "interval": round(elapsed_s, 3),
        "entries_s": _sum(group["entries_s"] for group in groups),
        "nodes": rows,
        "groups": groups,
        **({} if database is None else {"database": database}),
    }


def database_of(statuses: Statuses) -> Mapping[str, Any] | None:
    """What the active process says about the database; None for a Raft cluster, or if none answered."""
    for status in statuses.values():
        database: Mapping[str, Any] | None = status.get("database")
        if database is not None:
            return database
    return None


def as_processes(
    nodes: Sequence[Mapping[str, Any]], database: Mapping[str, Any] | None
) -> Sequence[Mapping[str, Any]]:
    """The nodes as operators know them. The only node of a database gets the name of the active process."""
    return nodes if database is None else [{**node, "name": database["name"]} for node in nodes]


def _calls(
    now: Mapping[str, Any] | None, before: Mapping[str, Any] | None, elapsed_s: float
) -> float | None:
    """The calls that a node has served per second; None if it did not tell twice, or has restarted."""
    if now is None or before is None or elapsed_s <= 0 or not {"counts"} <= now.keys() & before.keys():
        return None
    calls = now["counts"]["calls"] - before["counts"]["calls"]
    return round(calls / elapsed_s, 1) if calls >= 0 else None


def _groups(
    nodes: Sequence[Mapping[str, Any]], statuses: Statuses, before: Statuses | None, elapsed_s: float
) -> list[dict[str, Any]]:
    names = {node["node"]: node["name"] for node in nodes}
    former = {} if before is None or elapsed_s <= 0 else _commits(before)
    replicas: dict[int, list[tuple[int, Mapping[str, Any]]]] = {}
    for node, status in statuses.items():
        for group in status["groups"]:
            replicas.setdefault(group["group"], []).append((node, group))
    rows = []
    for number, seen in sorted(replicas.items()):
        # If two replicas claim to lead, the later term is right.
        leading = max(
            ((node, one) for node, one in seen if one["role"] == "leader"),
            key=lambda pair: pair[1]["term"], default=None,
        )
        furthest = max(one["commit"] for _, one in seen)
        _, shown = leading or max(seen, key=lambda pair: pair[1]["commit"])
        since = former.get(number)
        rows.append({
            "group": number,
            "leader": None if leading is None else names.get(leading[0], str(leading[0])),
            "term": shown["term"],
            "commit": furthest,
            "entries_s": None if since is None else max(0.0, round((furthest - since) / elapsed_s, 1)),
            "behind": max(furthest - one["applied"] for _, one in seen),
            "sessions": shown["sessions"],
            "slots": shown["slots"],
            "replicas": len(seen),
        })
    return rows


def _commits(statuses: Statuses) -> dict[int, int]:
    """The furthest commit of each group."""
    commits: dict[int, int] = {}
    for status in statuses.values():
        for group in status["groups"]:
            commits[group["group"]] = max(group["commit"], commits.get(group["group"], 0))
    return commits


def _sum(rates: Iterable[float | None]) -> float | None:
    known = [rate for rate in rates if rate is not None]
    return round(sum(known), 1) if known else None
