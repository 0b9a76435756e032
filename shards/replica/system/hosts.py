"""Determines which nodes share a host. ``serve --processes`` names a host's nodes ``n1``, ``n1+2``, ``n1+3``
and so on.

The node names that users choose cannot contain ``+``. So the part of a node's name before the ``+`` always
identifies the node's host.
"""

from __future__ import annotations

from typing import Final

from quorate.shards.replica.system.state import ClusterState, Member

NAME_TAKEN: Final = "was lost, and a new node has taken its name"
"""The last part of the message with which the cluster refuses a node that has been replaced. Never change
this text: data directories store the message, and all releases send it."""
ZONE: Final = "zone"
"""The node label that names a node's zone. The replicas of a group are spread over different zones."""
KUBERNETES_HOST: Final = "kubernetes-host"
"""The label that names the host of a node's pod. Pods move between hosts, so this label does not affect where
replicas are placed."""


def host_of_node(name: str) -> str:
    """Returns the name that identifies the host of the node ``name``. A host's nodes are called ``n1``,
    ``n1+2``, ``n1+3`` and so on, and the result is ``n1`` for all of them."""
    return name.partition("+")[0]


def process_name(host: str, number: int) -> str:
    """The name of node ``number`` on a host, counted from 1: ``n1``, ``n1+2``, ``n1+3`` and so on."""
    return host if number == 1 else f"{host}+{number}"


def suffix_of(name: str) -> str:
    """Returns the suffix that distinguishes a node from the other nodes on its host. It is ``+2`` for
    ``n1+2``, and an empty string for the host's first node, ``n1``. The suffix also names the node's
    directory."""
    return name.removeprefix(host_of_node(name))


def members_by_host(state: ClusterState) -> dict[str, list[Member]]:
    """Groups all members of the cluster by the name of their host."""
    by_host: dict[str, list[Member]] = {}
    for node, member in state.members.items():
        by_host.setdefault(host_of_node(state.shard_map.nodes[node].name), []).append(member)
    return by_host


def member_and_siblings(state: ClusterState, member: Member) -> list[Member]:
    """Returns a list that begins with ``member``. If ``member`` is the first of several nodes on one host,
    such as ``n1``, the host's other nodes follow: ``n1+2``, ``n1+3`` and so on."""
    name = state.shard_map.nodes[member.node].name
    others = members_by_host(state).get(name, [])
    return [member, *[other for other in others if other.node != member.node]]
