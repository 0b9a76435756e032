"""Holds reads back while their answers could not leave the node.

A small read can have an answer of a megabyte, so a node can produce answers much faster than a connection
takes them. A connection that overflows is closed, and one to a peer carries consensus and all other clients'
answers too. So a read waits here, unanswered and small, until its way out is free. It then starts again like
a new request, because its group may have another leader by then.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.replica.interfaces.requests import Origin

CONGESTED_BYTES: Final = 4 << 20
"""A connection is congested when more answers than this wait for it."""
RESUMED_A_ROUND: Final = 32
PEER: Final = -1
"""In place of a client's connection: the connection to another node, which all its clients share."""

WayOut = tuple[int, int]
"""This node and a client's connection, or another node and ``PEER``."""
DeferredRead = tuple[Origin, GroupId, bytes]


class Congestion:
    """The congested connections of a node, and the reads that wait for them."""

    __slots__ = ("_deferred", "_node", "congested")

    def __init__(self, node: NodeId) -> None:
        self._node: Final = node
        self.congested: Final[set[WayOut]] = set()
        self._deferred: Final[dict[WayOut, dict[int, deque[DeferredRead]]]] = {}
        """For each way out, by the client's connection. Clients take turns, so that one cannot starve others.
        """

    def _way_of(self, origin: Origin) -> WayOut:
        return origin.node, origin.connection if origin.node == self._node else PEER

    def blocks(self, origin: Origin) -> bool:
        """Whether a read from there has to wait."""
        return self._way_of(origin) in self.congested

    def defer(self, origin: Origin, group: GroupId, record: bytes) -> None:
        """Keeps a read until :meth:`resumed` returns it."""
        clients = self._deferred.setdefault(self._way_of(origin), {})
        clients.setdefault(origin.connection, deque()).append((origin, group, record))

    def change(self, node: NodeId, connection: int, is_congested: bool) -> None:
        """A connection has become congested, or free again."""
        if is_congested:
            self.congested.add((node, connection))
        else:
            self.congested.discard((node, connection))

    def closed(self, node: NodeId, connection: int) -> None:
        """A connection is gone. Its clients send their reads again."""
        self.congested.discard((node, connection))
        self._deferred.pop((node, connection), None)

    @property
    def may_resume(self) -> bool:
        """Whether :meth:`resumed` has reads."""
        return bool(self._deferred) and not self.congested.issuperset(self._deferred)

    def resumed(self) -> list[DeferredRead]:
        """Returns and forgets some reads of each connection that is free."""
        found: list[DeferredRead] = []
        for way in [one for one in self._deferred if one not in self.congested]:
            clients = self._deferred[way]
            for _ in range(RESUMED_A_ROUND):
                connection = next(iter(clients))
                reads = clients.pop(connection)
                found.append(reads.popleft())
                if reads:
                    clients[connection] = reads
                elif not clients:
                    del self._deferred[way]
                    break
        return found
