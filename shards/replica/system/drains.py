"""Determines which nodes are drained. A drained node keeps its replicas and votes, but leads a group only if
no other node can.

An administrator may drain any number of hosts. The balancer may also drain a slow host, but only one at a
time. Both kinds of drain are stored by node id. So if a new node replaces a drained node under the same name,
the new node is not drained.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final, NamedTuple

from quorate.primitives.wire.ids import NodeId
from quorate.shards.replica.system.hosts import host_of_node
from quorate.shards.replica.system.state import ClusterState, NodeState, PlacedReplica, ReplicaRole, Setting

MANUAL: Final = "manual"
SLOW: Final = "slow"


class SlowMark(NamedTuple):
    """Records which host the balancer has drained for being slow. The nodes on a drained host lead a group
    only if no other node can. The record is stored in the cluster setting ``slow``."""

    node: int = 0
    """A node on the host that is drained for being slow; 0 if no host is."""
    times: int = 0
    """How often the balancer has drained a host lately."""


def read_slow_mark(state: ClusterState) -> SlowMark:
    """Reads from the cluster's settings which host the balancer has drained for being slow. A drained host
    has given up its leaderships. The result's ``node`` is a node on that host, or 0 if there is no such
    host."""
    node, times = state.settings.get(Setting.SLOW, (0, 0))
    return SlowMark(node, times)


def nodes_on_same_hosts(state: ClusterState, nodes: Iterable[int]) -> list[NodeId]:
    """Returns all nodes that run on the same host as one of ``nodes``. Entries of ``nodes`` that are lost or
    have left the cluster are ignored."""
    infos = state.shard_map.nodes
    members = [state.members[NodeId(node)] for node in nodes if node in state.members]
    hosts = {host_of_node(infos[member.node].name) for member in members if member.state != NodeState.LOST}
    return [node for node, info in infos.items() if host_of_node(info.name) in hosts] if hosts else []


def drained_nodes(state: ClusterState | None) -> dict[NodeId, str]:
    """Returns the drained nodes, which lead a group only if no other node can. Each node maps to the reason:
    ``manual`` if an administrator drained its host, or ``slow`` if the balancer did."""
    if state is None:
        return {}
    drained = dict.fromkeys(nodes_on_same_hosts(state, [read_slow_mark(state).node]), SLOW)
    drained.update(dict.fromkeys(nodes_on_same_hosts(state, state.settings.get(Setting.DRAINED, ())), MANUAL))
    return drained


def preferred_leader(replicas: tuple[PlacedReplica, ...], drained: Container[NodeId]) -> NodeId:
    """Returns the node that should lead a group with the given ``replicas``. That is the node of the first
    voter that is not in ``drained``, the nodes that should not lead. If all voters are drained, it is the
    node of the first replica."""
    for replica in replicas:
        if replica.role == ReplicaRole.VOTER and replica.node not in drained:
            return replica.node
    return replicas[0].node
