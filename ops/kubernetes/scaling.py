"""How many pods a cluster should have now, on its way to the number that its resource names."""

from __future__ import annotations

from typing import NamedTuple

from quorate.router.wire.answers import Cluster
from quorate.shards.replica.system.hosts import host_of_node


class Seen(NamedTuple):
    """A cluster, as Kubernetes and its own nodes see it."""

    name: str
    replicas: int
    """The number of pods that the stateful set should have."""
    pods: int
    """The number of pods that it has, including those that are about to stop."""
    ready: int
    cluster: Cluster | None
    """The cluster's description of itself; None if no node answers."""

    def is_up(self, pod: str) -> bool:
        """Whether the cluster has nodes in the pod, and reaches all of them."""
        nodes = [] if self.cluster is None else self.cluster["nodes"]
        return {node["connected"] for node in nodes if host_of_node(node["name"]) == pod} == {True}


class Step(NamedTuple):
    """The next step."""

    replicas: int
    waits_for: str = ""
    """Why there is none; empty if the cluster has the wanted size, or a step begins."""
    remove: str = ""
    """A node whose pod is gone, but which the cluster still has."""


def next_step(seen: Seen, wanted: int) -> Step:
    """Adds or removes one pod at a time, and only while the cluster is healthy without it. A pod that
    has not finished leaving returns at once if it is wanted again, since the cluster may need it to heal."""
    gone = _leftover(seen)
    if wanted > seen.replicas and (seen.pods > seen.replicas or gone == f"{seen.name}-{seen.replicas}"):
        return Step(seen.replicas + 1)
    if seen.pods > seen.replicas:
        return Step(seen.replicas, f"{seen.name}-{seen.replicas} hands its data to other nodes; see its log")
    if gone:
        return Step(seen.replicas, f"{gone} is still leaving the cluster", gone)
    if seen.replicas == wanted:
        return Step(wanted)
    grows = wanted > seen.replicas
    problem = _problem(seen, None if grows else f"{seen.name}-{seen.replicas - 1}")
    if problem:
        return Step(seen.replicas, problem)
    return Step(seen.replicas + (1 if grows else -1))


def _leftover(seen: Seen) -> str:
    """A node whose pod is gone for good, because it had no time to leave."""
    if seen.cluster is None:
        return ""
    for node in seen.cluster["nodes"]:
        name = host_of_node(node["name"])
        own, _, ordinal = name.rpartition("-")
        has_pod = own != seen.name or not ordinal.isdecimal() or int(ordinal) < seen.replicas
        if not has_pod and not node["connected"]:
            return name
    return ""


def _problem(seen: Seen, leaving: str | None) -> str:
    """Why the cluster should not change now; empty if it may. The pod that ``leaving`` names may be down."""
    if seen.cluster is None:
        return "no node answers"
    for ordinal in range(seen.replicas):
        name = f"{seen.name}-{ordinal}"
        if name != leaving and not seen.is_up(name):
            return f"{name} is not up"
    if leaving is None and seen.ready < seen.replicas:
        return f"{seen.ready} of {seen.replicas} pods are ready"
    if seen.cluster["paused"]:
        return "the balancer is paused: run `quorate resume`"
    if seen.cluster["changing_groups"] or seen.cluster["balancing"]:
        return "replicas are on their way between nodes"
    return ""
