"""Decides how many pods a cluster should have now, while it scales step by step to the number in its
resource."""

from __future__ import annotations

from typing import NamedTuple

from quorate.router.wire.answers import Cluster
from quorate.shards.replica.system.hosts import host_of_node


class Seen(NamedTuple):
    """The observed state of a cluster, from Kubernetes and from the cluster's own nodes."""

    name: str
    replicas: int
    """The number of pods that the stateful set should have."""
    pods: int
    """The number of pods that the stateful set has, including those that are terminating."""
    ready: int
    cluster: Cluster | None
    """The cluster's description of itself; None if no node answers."""

    def is_up(self, pod: str) -> bool:
        """Whether the cluster has nodes in the pod, and reaches all of them."""
        nodes = [] if self.cluster is None else self.cluster["nodes"]
        return {node["connected"] for node in nodes if host_of_node(node["name"]) == pod} == {True}


class Step(NamedTuple):
    """The next scaling step: the number of replicas to set, and what to wait for or remove."""

    replicas: int
    waits_for: str = ""
    """Why scaling cannot proceed; empty if the cluster has the desired size, or a step begins."""
    remove: str = ""
    """The name of a node to remove, because its pod is gone but it is still a member; empty if there is
    none."""


def next_step(seen: Seen, wanted: int) -> Step:
    """Returns the next scaling step. It adds or removes one pod at a time, and only while the cluster is
    healthy without that pod. A pod that has not finished leaving is brought back at once on a scale-up, since
    the cluster may need it to recover."""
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
    """Returns the name of a member whose pod was scaled away before it could leave the cluster, or an empty
    string."""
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
    """Returns why the cluster should not be scaled now, or an empty string if it may be. The pod named
    ``leaving`` may be down."""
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
