"""Postpones a read while the connection for its answer is congested.

A small read can have an answer of a megabyte, so a node can produce answers much faster than a connection
takes them. A connection that overflows is closed, and a connection to a peer carries consensus and all other
clients' answers too. So a read waits here, unanswered and small, until the connection for its answer is no
longer congested. The read is then submitted again like a new request, because its group may have another
leader by then.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.shards.replica.interfaces.requests import Origin

CONGESTED_BYTES: Final = 4 << 20
"""A connection is congested when more than this many bytes of answers wait to be sent on it."""
RESUMED_PER_ROUND: Final = 32
PEER: Final = -1
"""The connection number in a :data:`AnswerRoute` that stands for the link to another node. All clients of
that node share the link."""

AnswerRoute = tuple[int, int]
"""The connection on which an answer leaves: (this node, a client's connection) or (another node,
``PEER``)."""
DeferredRead = tuple[Origin, GroupId, bytes]


class Congestion:
    """Tracks the connections that have too many unsent answers, and postpones the reads whose answers would
    go to these connections."""

    __slots__ = ("_deferred", "_node", "congested")

    def __init__(self, node: NodeId) -> None:
        self._node: Final = node
        self.congested: Final[set[AnswerRoute]] = set()
        self._deferred: Final[dict[AnswerRoute, dict[int, deque[DeferredRead]]]] = {}
        """The deferred reads, by outgoing connection and then by the client's connection. Clients take turns,
        so that no client can starve the others."""

    def _route_of(self, origin: Origin) -> AnswerRoute:
        return origin.node, origin.connection if origin.node == self._node else PEER

    def blocks(self, origin: Origin) -> bool:
        """Whether a read from ``origin`` must wait, because the connection for its answer is congested."""
        return self._route_of(origin) in self.congested

    def defer(self, origin: Origin, group: GroupId, record: bytes) -> None:
        """Postpones a read because the connection for its answer is congested. :meth:`pop_resumable` returns
        the read once the connection is free again."""
        clients = self._deferred.setdefault(self._route_of(origin), {})
        clients.setdefault(origin.connection, deque()).append((origin, group, record))

    def set_congested(self, node: NodeId, connection: int, is_congested: bool) -> None:
        """Records whether a connection is congested, which means that too many answers wait to be sent on it.
        For the link to another node, ``node`` is that node and ``connection`` is ``PEER``."""
        if is_congested:
            self.congested.add((node, connection))
        else:
            self.congested.discard((node, connection))

    def on_closed(self, node: NodeId, connection: int) -> None:
        """Drops the reads that were postponed because a connection was congested, now that it has closed. The
        clients will send them again."""
        self.congested.discard((node, connection))
        self._deferred.pop((node, connection), None)

    @property
    def may_resume(self) -> bool:
        """Whether reads are deferred for a connection that is no longer congested."""
        return bool(self._deferred) and not self.congested.issuperset(self._deferred)

    def pop_resumable(self) -> list[DeferredRead]:
        """Removes and returns the postponed reads whose connections are no longer congested. Each read is
        given as (origin, group, encoded query), and the caller submits it again. Returns at most
        ``RESUMED_PER_ROUND`` reads for each connection."""
        resumed: list[DeferredRead] = []
        for route in [
            deferred_route for deferred_route in self._deferred if deferred_route not in self.congested
        ]:
            clients = self._deferred[route]
            for _ in range(RESUMED_PER_ROUND):
                connection = next(iter(clients))
                reads = clients.pop(connection)
                resumed.append(reads.popleft())
                if reads:
                    clients[connection] = reads
                elif not clients:
                    del self._deferred[route]
                    break
        return resumed
