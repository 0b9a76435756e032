"""Keeps a new client from choosing at random between two clusters that answer at its addresses.

The first shard map normally lists all addresses that the user gave, and the client starts at once. If the map
leaves some unexplained, the client first dials those, and so compares their cluster ids. It waits only
briefly, since such an address more often belongs to a standby or to a removed node.

The map does not explain the address of an *absent* node, to which the map's sender is not connected: a
restored cluster may run there. Usually that node is merely down, so the client gives up early on a host that
does not even accept the connection.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import ClusterMismatch
from quorate.router.session.network.connections import Connections
from quorate.router.session.network.routes import NodeLink
from quorate.router.shardmap import ShardMap

SURVEY_MS: Final = 500
"""How long a new client waits for the nodes at unexplained addresses."""
OPENING_MS: Final = 150
"""How long it waits for a connection to an absent node to open. It waits longer if its first connection was
slow to open."""


class Survey:
    """The check of a new client's addresses. It runs once, before the client uses any connection."""

    __slots__ = ("_awaited", "_connections", "_deadline_ms", "_held", "is_due")

    def __init__(self, connections: Connections) -> None:
        self._connections: Final = connections
        self.is_due = True
        self._deadline_ms = 0
        self._awaited: list[tuple[NodeLink, int]] = []
        """The connections to the unexplained addresses, each with the time by which it must be open. The list
        is empty unless the check is running."""
        self._held: list[NodeLink] = []
        """The connections that have sent a map, and wait for the end of the check."""

    def begin(self, now_ms: int, link: NodeLink, shard_map: ShardMap, absent: list[Any]) -> None:
        """Dials the user's addresses that the first map, from ``link``, does not explain. ``absent`` has the
        ids of the absent nodes."""
        self.is_due = False
        seeds = self._connections.routes.seeds
        listed = {node.client_address for node in shard_map.nodes.values()}
        present = {node.client_address for node in shard_map.nodes.values() if node.id not in absent}
        # If the user names the nodes differently than they name themselves, only their number is telling.
        has_aliases = listed.isdisjoint(seeds) and len(seeds) <= len(listed)
        if has_aliases and present == listed:
            return
        self._deadline_ms = now_ms + SURVEY_MS
        early_ms = min(now_ms + max(OPENING_MS, 3 * (link.opening_ms or 0)), self._deadline_ms)
        self._awaited = [
            (
                self._connections.dial_seed(now_ms, address),
                early_ms if has_aliases or address in listed else self._deadline_ms,
            )
            for address in seeds
            if address not in present and address != link.address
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
        """Ends the check once each awaited node has answered, failed or run out of time."""
        if not self._awaited:
            return
        connections = self._connections
        links = connections.routes.links
        for link, open_by_ms in self._awaited:
            until_ms = open_by_ms if link.opening_ms is None else self._deadline_ms
            if now_ms < until_ms and link.node_id is None and link.connection in links:
                connections.wake_by(now_ms, until_ms)
                return
        for link in self._held:
            if link.connection in links:
                connections.probe(now_ms, link, is_new=True)  # The answer brings the connection into use.
        self._awaited, self._held = [], []
