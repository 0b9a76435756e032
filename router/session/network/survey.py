"""Keeps a new client from choosing at random between two clusters that answer at its addresses.

The first shard map normally lists all addresses that the user gave, and the client starts at once. If the map
leaves some unexplained, the client first dials those, and so compares their cluster ids. It waits only
briefly, since such an address more often belongs to a standby or to a removed node.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import ClusterMismatch
from quorate.router.session.network.connections import Connections
from quorate.router.session.network.routes import NodeLink
from quorate.router.shardmap import ShardMap

SURVEY_MS: Final = 500
"""How long a new client waits for the nodes at unexplained addresses."""


class Survey:
    """The check of a new client's addresses. It runs once, before the client uses any connection."""

    __slots__ = ("_awaited", "_connections", "_deadline_ms", "_held", "is_due")

    def __init__(self, connections: Connections) -> None:
        self._connections: Final = connections
        self.is_due = True
        self._deadline_ms = 0
        self._awaited: list[NodeLink] = []
        """The connections to the unexplained addresses. The list is empty unless the check is running."""
        self._held: list[NodeLink] = []
        """The connections that have sent a map, and wait for the end of the check."""

    def begin(self, now_ms: int, link: NodeLink, shard_map: ShardMap) -> None:
        """Dials the user's addresses that the first map, from ``link``, does not explain."""
        self.is_due = False
        seeds = self._connections.routes.seeds
        listed = {node.client_address for node in shard_map.nodes.values()}
        # If the user names the nodes differently than they name themselves, only their number is telling.
        if listed.isdisjoint(seeds) and len(seeds) <= len(listed):
            return
        self._deadline_ms = now_ms + SURVEY_MS
        self._awaited = [
            self._connections.dial_seed(now_ms, address)
            for address in seeds
            if address not in listed and address != link.address
        ]

    def holds(self, now_ms: int, link: NodeLink) -> bool:
        """Returns whether ``link``, which has sent a map, must stay unused for now."""
        if self._awaited:
            self._held.append(link)
            self._connections.wake_by(now_ms, now_ms)
        return bool(self._awaited)

    def on_other_cluster(self, link: NodeLink) -> None:
        """Makes the client fail for good if the check is running, because ``link`` has reached a second
        cluster."""
        if self._awaited:
            self._connections.routes.conflict = ClusterMismatch(
                f"{self._held[0].address} and {link.address} belong to different clusters: stop the node "
                "that should not run, or remove its address from the URL; then open a new client"
            )

    def tick(self, now_ms: int) -> None:
        """Ends the check once each awaited node has answered or failed, or at the deadline."""
        if not self._awaited:
            return
        connections = self._connections
        links = connections.routes.links
        if now_ms < self._deadline_ms and any(
            link.node_id is None and link.connection in links for link in self._awaited
        ):
            connections.wake_by(now_ms, self._deadline_ms)
            return
        for link in self._held:
            if link.connection in links:
                connections.probe(now_ms, link, is_new=True)  # The answer brings the connection into use.
        self._awaited, self._held = [], []
