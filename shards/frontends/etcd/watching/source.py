"""Gets the events of a key space for the feed: from this node's replica, or from another node.

A node forwards calls, but no watches. So a node without a replica of the key space's group connects as a
client to a node that has a replica. On that connection, it can prove that it is a node only with a TLS
certificate.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Final

import trio

from quorate.primitives.handles.watch import WatchPort
from quorate.primitives.wire.ids import PrimitiveId
from quorate.router.client.client import Client, attach
from quorate.router.client.driver import Soon
from quorate.router.client.trio_driver import dial_without_refresh
from quorate.router.links.link import ByteLink
from quorate.shards.frontends.etcd.local_view import LocalView
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.status import Status

CHECK_S: Final = 1.0
"""How often the node checks that it can still get events."""
LEADERLESS_S: Final = 4.0
"""A node that knows no leader for this long counts as cut off. Streams that require a leader end sooner."""
CUT_OFF: Final = "etcdserver: this node is cut off from the key space; resume at another endpoint"
"""Not etcd's "no leader", because etcd's clients give up a watch after that error. They resume after this."""
NO_EVENTS: Final = (
    "etcdserver: this node has no working replica of the key space, and with access control it needs TLS to"
    " get events from other nodes; use another endpoint, or give the nodes certificates"
)


class EventSource:
    """Opens watches on the key space of one namespace, at this node or at another node."""

    def __init__(
        self,
        view: LocalView,
        address: str,
        namespace: str,
        connect: Callable[[], ByteLink],
        gate: Gate,
        soon: Soon,
    ) -> None:
        """``connect`` opens an in-process connection to this node, with the node's own rights. ``address`` is
        this node's address for native clients."""
        self._view: Final = view
        self._address: Final = address
        self._namespace: Final = namespace
        self._connect: Final = connect
        self._gate: Final = gate
        self._soon: Final = soon
        self.primitive: PrimitiveId | None = None
        """The id of the key space that was watched most recently; None before the first watch."""
        self._waiting_scopes: Final[set[trio.CancelScope]] = set()
        self._stream_scopes: Final[set[trio.CancelScope]] = set()
        self._clients: Final[set[Client]] = set()

    @asynccontextmanager
    async def events(self, after: int) -> AsyncIterator[WatchPort]:
        """Opens a watch for the events after the revision ``after``. That revision may be compacted, as long
        as it is still stored. Raises Failure and QuorateError. Each watch has its own client, since a lagging
        watch would delay all other calls on a shared client.
        """
        async with attach([self._address], self._dial, name="etcd watches") as client:
            client.driver.soon = self._soon
            space = KeySpace(client, self._namespace)
            self._clients.add(client)
            try:
                async with await space.watch(after, is_kept=True) as events:
                    self.primitive = space.ref.primitive
                    yield events
            finally:
                self._clients.remove(client)

    async def _dial(self, address: str) -> ByteLink:
        await trio.lowlevel.checkpoint()
        if address == self._address:
            return self._connect()
        if self._view.driver is not None or not self._is_admitted():
            raise ConnectionRefusedError("other nodes are reached through this one")
        return await dial_without_refresh(address, self._gate.credentials)

    def _is_admitted(self) -> bool:
        """Whether other nodes would accept this node as a client: it has a certificate, or access control is
        off."""
        return self._gate.credentials is not None or not self._gate.access().is_on

    def _can_get_events(self) -> bool:
        return self._is_admitted() or self._view.driver is not None

    @contextmanager
    def require_events(self) -> Iterator[None]:
        """A context manager for code that waits for events. It raises Failure, cancelling the block, as soon
        as this node cannot get events."""
        if self._can_get_events():
            with trio.CancelScope() as scope:
                self._waiting_scopes.add(scope)
                try:
                    yield
                finally:
                    self._waiting_scopes.remove(scope)
            if not scope.cancelled_caught:
                return
        raise Failure(Status.UNAVAILABLE, NO_EVENTS)

    @contextmanager
    def require_contact(self) -> Iterator[None]:
        """Like :meth:`require_events`, but also raises Failure if this node is cut off from the key space's
        group. It is for streams, which lose nothing by moving to another node. A new stream lasts until the
        next check, so that clients do not retry in a busy loop while no node can serve them."""
        with self.require_events(), trio.CancelScope() as scope:
            self._stream_scopes.add(scope)
            try:
                yield
            finally:
                self._stream_scopes.remove(scope)
        if scope.cancelled_caught:
            raise Failure(Status.UNAVAILABLE, CUT_OFF)

    def _is_stranded(self) -> bool:
        return any(one.driver.core.watches.is_stranded(one.driver.clock()) for one in self._clients)

    async def run(self) -> None:
        """Periodically checks that this node can still get events. If it cannot, cancels all
        :meth:`require_events` or :meth:`require_contact` blocks. Runs until cancelled."""
        leaderless_s = 0.0
        while True:
            await trio.sleep(CHECK_S)
            leaderless_s = 0.0 if self._view.leader() else leaderless_s + CHECK_S
            if self._waiting_scopes and not self._can_get_events():
                for scope in self._waiting_scopes:
                    scope.cancel()
            elif leaderless_s >= LEADERLESS_S * self._view.patience() or (
                not leaderless_s and self._is_stranded()
            ):
                for scope in self._stream_scopes:
                    scope.cancel()
