"""Tracks whether this node knows the cluster's current users and tokens. *News* is a confirmation by the
leader of group 0 that the node is up to date.

Only the leader of group 0 knows for certain. A node that was down, or is cut off, may have missed a new token
or a revocation. So in a cluster with users, a node that has just started serves no client until it gets news.
It also asks for news before it refuses an unknown token.

A node that knows no users may have missed the creation of the first users. But a cluster that really has no
users must keep working while group 0 has no leader. So such a node serves clients before its first news on
one condition: every peer that has connected so far has said in its handshake that access control is off. A
client can then access no more than it could at a partitioned node.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import trio

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, SlotId
from quorate.primitives.wire.records import Query, Read, Type, encode_query
from quorate.shards.replica.system.timing import Timing

CATCH_UP_TIMEOUT_S: Final = 1.0
"""The seconds that a client waits for this node to catch up with group 0, with the default timing. After
that, the client tries another node."""
_PAUSE_S: Final = 0.02
CATCH_UP_QUERY: Final = encode_query(
    Query(
        slot=SlotId(GROUP_SLOT),
        epoch=0,
        primitive=CATALOG_ID,
        partition=0,
        type=Type.CATALOG,
        op=CatalogOp.LIST,
        read=Read.STALE,
        bound=0,
        args=["", "", "", 1, 0],
        body=b"",
    )
)
"""A query to this node's replica of group 0 that tolerates no staleness. The replica answers once
the leader has reported its commit index, and the replica has applied the log up to it."""


class ClusterNews:
    """Checks with the leader of group 0 that this node's users and tokens are up to date. Concurrent callers
    share a query, so even a flood of unknown tokens causes only one query at a time."""

    def __init__(
        self,
        ask: Callable[[bytes, Callable[[int, bytes], object]], object],
        wake: Callable[[], None],
        timing: Callable[[], Timing | None],
    ) -> None:
        """``ask`` sends a request from this node itself to group 0, and ``wake`` wakes the engine to process
        it.  ``timing`` returns the cluster's timing settings, or None before the cluster has formed."""
        self._ask: Final = ask
        self._wake: Final = wake
        self._timing: Final = timing
        self._last_query = self._last_confirmed = 0
        """The serial numbers of the last query that was sent, and of the last query that succeeded."""
        self._is_asking = False
        self._waiting: Final = trio.lowlevel.ParkingLot()
        self.has_caught_up = False
        """Whether the node has caught up with the leader of group 0 at least once since it started."""
        self.is_starting = True
        """Whether the node has only just started, so that running peers may not have connected yet."""
        self.is_catch_up_required = False
        """Whether access control may be on, according to some peer. It is set when a peer connects and does
        not say that access control is off."""

    @property
    def must_catch_up(self) -> bool:
        """Whether the node must catch up with group 0 before it serves clients, because access control may be
        on without its knowledge."""
        return not self.has_caught_up and (
            self.is_starting or self.is_catch_up_required or self._timing() is None
        )

    async def catch_up(self) -> bool:
        """Waits until this node has applied everything that group 0 committed before this call. Returns False
        if that cannot be confirmed in time."""
        timing, wanted = self._timing(), self._last_query + 1
        if timing is None:
            return True
        try:
            with trio.move_on_after(CATCH_UP_TIMEOUT_S * timing.timeout_scale):
                while self._last_confirmed < wanted:
                    await (self._waiting.park() if self._is_asking else self._ask_once())
        finally:
            if not self._is_asking:
                self._waiting.unpark()  # Wake the next waiting caller, so that it sends the next query.
        return self._last_confirmed >= wanted

    def send_query(self, done: Callable[[], object] = lambda: None) -> None:
        """Sends the catch-up query to group 0 without waiting. ``done`` is called when the answer arrives,
        whether or not the query succeeded."""
        number = self._last_query = self._last_query + 1

        def on_answer(code: int, result: bytes) -> None:
            if code == Code.OK:  # Record success even if the caller has stopped waiting.
                self.has_caught_up, self._last_confirmed = True, max(self._last_confirmed, number)
                self._waiting.unpark_all()
            done()

        self._ask(CATCH_UP_QUERY, on_answer)
        self._wake()

    async def _ask_once(self) -> None:
        answered, confirmed_before = trio.Event(), self._last_confirmed
        self._is_asking = True
        try:
            self.send_query(answered.set)
            await answered.wait()
            if self._last_confirmed == confirmed_before:
                await trio.sleep(_PAUSE_S)
        finally:
            self._is_asking = False
