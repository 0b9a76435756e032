"""Which versions of users' state machines the members have."""

from __future__ import annotations

from quorate.shards.replica.system.node_labels import (
    JOINING_LABEL,
    common_machine_versions,
    parse_machine_versions,
)
from quorate.shards.replica.system.state import ClusterState, Member, NodeState


def members_lacking_version(state: ClusterState, name: str, version: int) -> list[Member]:
    """Returns the members, other than lost ones, that lack ``version`` of the state machine ``name``.
    Leaders refuse calls to that version as long as there are such members. Version 0 stands for the lowest
    version in any member's labels."""
    versions_by_node = {
        node: parse_machine_versions(node_member.labels).get(name, frozenset())
        for node, node_member in state.members.items()
    }
    version = version or min((one for versions in versions_by_node.values() for one in versions), default=0)
    return [
        member
        for node, member in state.members.items()
        if version not in versions_by_node[node] and member.state != NodeState.LOST
    ]


def find_missing_version_error(state: ClusterState, machines: dict[str, frozenset[int]]) -> str:
    """Returns an error message if a joining node lacks a deployed state machine version; otherwise an empty
    string. ``machines`` has the node's versions. If the node were admitted, leaders would refuse all calls to
    the missing version."""
    members = [member for member in state.members.values() if JOINING_LABEL not in dict(member.labels)]
    for name, versions in common_machine_versions(members).items():
        for version in sorted(versions - machines.get(name, frozenset())):
            return (
                f"version {version} of {name} is deployed, but this node lacks it: start it with "
                "--machine and the module that the other nodes have"
            )
    return ""
