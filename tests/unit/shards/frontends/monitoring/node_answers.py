"""Builds a node's answer to a request for its status."""

from __future__ import annotations

from typing import Any


def answer(*groups: tuple[int, str, int | None]) -> dict[str, Any]:
    """What a node says that has these replicas: group, role and known leader."""
    rows = [
        {
            "group": group,
            "role": role,
            "leader": leader,
            "term": 1,
            "commit": 1,
            "applied": 1,
            "first": 1,
            "sessions": 0,
            "slots": 0,
            "snapshots": [],
        }
        for group, role, leader in groups
    ]
    return {
        "status": {"cluster": "c", "map_version": 1, "ready": True, "nodes": [], "groups": rows},
        "waiting": [],
        "journal": {"seconds": [], "events": [], "slow": []},
    }


NODE: dict[str, Any] = {
    "name": "n1",
    "up": True,
    "state": "active",
    "problems": [],
    "alarms": [],
    "failed_calls": [],
    "disk": None,
    "connections": 1,
    "connections_max": 100,
    "node": 1,
    "ready": True,
    "labels": {},
    "warnings": [],
    "unreachable": {},
    "differing": [],
    "is_older": False,
    "reached_by": [],
    "missed_by": [],
    "copies": [],
    "lacking_bytes": 0,
}
