"""Decides the next step in scaling a cluster, one pod at a time, to the size that its resource specifies."""

from __future__ import annotations

from typing import NamedTuple

from quorate.router.wire.answers import Cluster
from quorate.shards.replica.system.hosts import host_of_node


class ObservedState(NamedTuple):
    """The observed state of a cluster, from Kubernetes and from the cluster's own nodes."""

    name: str
    replicas: int
    """The number of pods that the stateful set should have."""
    pods: int
    """The number of pods that the stateful set has, including those that are terminating."""
    ready: int
    cluster: Cluster | None
    """The cluster's description of itself; None if no node answers."""
    pods_with_data: int = 0
    """The number of pods that the cluster has had, according to its volume claims. It is needed only if no
    node answers."""

    def is_up(self, pod: str) -> bool:
        """Whether the pod has at least one of the cluster's nodes, and all of its nodes are connected."""
        nodes = [] if self.cluster is None else self.cluster["nodes"]
        return {node["connected"] for node in nodes if host_of_node(node["name"]) == pod} == {True}


class Step(NamedTuple):
    """The next scaling step: the number of replicas to set, and what to wait for or remove."""

    replicas: int
    waits_for: str = ""
    """The reason why scaling must wait. It is empty if the cluster has the desired size, or if this step
    changes the size."""
    remove: str = ""
    """The name of a node to remove, because its pod is gone but it is still a member; empty if there is
    none."""


def next_step(observed: ObservedState, desired_replicas: int) -> Step:
    """Returns the next scaling step. A step adds or removes one pod, and only while the rest of the cluster
    is healthy. There is one exception: on a scale-up, pods that may still be members are brought back at
    once. The cluster may need them for a quorum."""
    if (returning := min(desired_replicas, _count_possible_members(observed))) > observed.replicas:
        return Step(returning)
    if observed.pods > observed.replicas:
        return Step(
            observed.replicas,
            f"{observed.name}-{observed.replicas} hands its data to other nodes; see its log",
        )
    if leftover_node := _find_leftover_node(observed):
        return Step(observed.replicas, f"{leftover_node} is still leaving the cluster", leftover_node)
    if observed.replicas == desired_replicas:
        return Step(desired_replicas)
    is_growing = desired_replicas > observed.replicas
    problem = _find_blocker(observed, None if is_growing else f"{observed.name}-{observed.replicas - 1}")
    if problem:
        return Step(observed.replicas, problem)
    return Step(observed.replicas + (1 if is_growing else -1))


def _count_possible_members(observed: ObservedState) -> int:
    """Returns how many pods the stateful set needs so that every node that may be a member has one."""
    if observed.cluster is not None:
        ordinals = (_ordinal_of(observed, node["name"]) for node in observed.cluster["nodes"])
        return max(observed.pods, max(ordinals, default=-1) + 1)
    # If all pods are ready, the cluster has a quorum, and only the controller cannot reach it.
    return max(observed.pods, observed.pods_with_data if observed.ready < observed.replicas else 0)


def _ordinal_of(observed: ObservedState, node: str) -> int:
    """Returns the ordinal of a node's pod, or -1 if the node does not belong to the stateful set."""
    set_name, _, ordinal = host_of_node(node).rpartition("-")
    return int(ordinal) if set_name == observed.name and ordinal.isdecimal() else -1


def _find_leftover_node(observed: ObservedState) -> str:
    """Returns the name of a member whose pod was scaled away before it could leave the cluster, or an empty
    string."""
    if observed.cluster is None:
        return ""
    for node in observed.cluster["nodes"]:
        if _ordinal_of(observed, node["name"]) >= observed.replicas and not node["connected"]:
            return host_of_node(node["name"])
    return ""


def _find_blocker(observed: ObservedState, leaving: str | None) -> str:
    """Returns why the cluster should not be scaled now, or an empty string if it may be. The pod named
    ``leaving`` may be down."""
    if observed.cluster is None:
        return "no node answers"
    for ordinal in range(observed.replicas):
        name = f"{observed.name}-{ordinal}"
        if name != leaving and not observed.is_up(name):
            return f"{name} is not up"
    if leaving is None and observed.ready < observed.replicas:
        return f"{observed.ready} of {observed.replicas} pods are ready"
    if observed.cluster["paused"]:
        return "the balancer is paused: run `quorate resume`"
    if observed.cluster["changing_groups"] or observed.cluster["balancing"]:
        return "replicas are on their way between nodes"
    return ""
