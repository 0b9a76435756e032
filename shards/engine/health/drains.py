"""Findings about slow and drained hosts. ``balancing/slow_nodes.py`` judges which are slow."""

from __future__ import annotations

from quorate.router.wire.answers import Cluster
from quorate.shards.engine.health.wording import Reason
from quorate.shards.replica.system.drains import MANUAL, SLOW
from quorate.shards.replica.system.hosts import host_of_node


def find_slow_node_names(cluster: Cluster | None) -> set[str]:
    """Returns the names of the nodes that the balancer considers slow. This includes nodes that were slow
    earlier, and that the balancer still bars from leading groups."""
    nodes = [] if cluster is None else cluster["nodes"]
    return {node["name"] for node in nodes if node.get("slow") or node.get("drained") == SLOW}


def find_drain_problems(cluster: Cluster) -> list[Reason]:
    """Returns one health finding for each host that is slow, or that is drained (kept from leading
    groups)."""
    reasons: dict[str, Reason] = {}
    for node in cluster["nodes"]:
        host, drained = host_of_node(node["name"]), node.get("drained")
        undrain = f"`quorate member undrain {host}`"
        if cause := node.get("slow"):
            advice = "It is drained." if drained else f"`quorate member drain {host}` moves its leaders away."
            details = f"{advice} `quorate check perf` measures that host."
            reasons[host] = Reason("warning", f"{host} is slow: {cause}.", details, "nodes")
        elif drained == MANUAL:
            details = f"It leads only if no other node can, until {undrain}."
            reasons.setdefault(host, Reason("info", f"{host} is drained.", details, "nodes"))
        elif drained:
            details = f"The balancer lets it lead again later; {undrain} does so now."
            reasons.setdefault(
                host, Reason("info", f"{host} is drained because it was slow.", details, "nodes")
            )
    return list(reasons.values())
