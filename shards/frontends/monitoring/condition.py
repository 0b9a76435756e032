"""A node's own diagnosis, which ``quorate status`` and the dashboards of all nodes ask for."""

from __future__ import annotations

import os
from typing import Final

from quorate.router.wire.answers import NodeCondition
from quorate.shards.frontends.monitoring.build import release
from quorate.shards.frontends.monitoring.health import node_checks
from quorate.shards.frontends.monitoring.measured import MeasuredNode
from quorate.shards.replica.system.quotas import quotas, reached

INODES_MIN: Final = 1000
"""Fewer free ones are only a warning, since some network file systems always report none."""


def condition(node: MeasuredNode, dashboard: str | None) -> NodeCondition:
    """Diagnoses the node. ``dashboard`` is the URL of its dashboard."""
    disk = os.statvfs(node.data)
    warnings = list(node.certificates.warnings)
    if node.audit is not None and node.audit.is_failing:
        warnings.append("its audit log cannot be written, so changes and refusals are missing there")
    if disk.f_favail < min(INODES_MIN, disk.f_files // 10):
        warnings.append(
            f"its disk has only {disk.f_favail} free inodes, and the node exits when it cannot create a "
            "file; delete other files there before you stop another node"
        )
    settings = {} if node.engine.cluster is None else node.engine.cluster.settings
    limits = quotas(settings)  # A limit that was removed counts as reached until the next count.
    full = {
        namespace: sorted(limits[namespace].keys() & kinds.keys())
        for namespace, kinds in reached(settings).items() if limits.get(namespace, {}).keys() & kinds.keys()
    }
    return {
        "problems": [[check.name, check.problem] for check in node_checks(node) if check.problem],
        "warnings": warnings, "unreachable": node.peers.problems(),
        "full": full, "saves_backups": node.cluster.saves_backups,
        "disk": node.disk(), "dashboard": dashboard, "release": release(),
        "connections": node.clients.connections, "connections_max": node.clients.clients_max,
    }
