"""Checks that all members can enforce access control, before the leader of group 0 turns it on."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.shards.engine.admin.outcome import Refusal
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.interfaces.surroundings import Process
from quorate.shards.replica.system.state import ClusterState, NodeState


def check_members_enforce_access(context: NodeContext, process: Process, cluster: ClusterState) -> None:
    """Raises :class:`Refusal` if access control could be bypassed at some member.

    A node whose log has a user serves no client after a restart until it has caught up. So every member must
    have logged the current users. Nodes that are lost for good are left out.
    """
    plaintext = process.plaintext_nodes()
    if plaintext:
        raise Refusal(
            f"the peer port of {', '.join(plaintext)} accepts plain text, so any host could join as a node "
            "with all rights: enable TLS, and restart the nodes without allow-plaintext; see "
            "docs/run/security.md#enable-tls-in-a-running-cluster"
        )
    names = {
        node: info.name
        for node, info in cluster.shard_map.nodes.items()
        if node != context.node and cluster.members[node].state != NodeState.LOST
    }
    absent = sorted(name for node, name in names.items() if node not in context.connected_peers)
    if absent:
        raise Refusal(
            f"not connected: {', '.join(absent)}; such a node could serve every client after a restart, so "
            "start it, or run `quorate member replace` if it is lost for good"
        )
    status = context.groups.all[SYSTEM_GROUP].replica.status()
    lagging = sorted(
        names[placed.node]
        for placed in cluster.placements[SYSTEM_GROUP]
        if placed.node in names and status.match.get(placed.replica, 0) < status.applied
    )
    if lagging:  # The command retries after this code, since a healthy node soon catches up.
        raise Refusal(f"the current users are not stored on {', '.join(lagging)} yet", Code.UNAVAILABLE)
