"""Whether this node knows the cluster's present users and tokens.

Only a leader of group 0 can tell. A node that was away, or is cut off, may have missed a new token, or that
an old one was revoked. So in a cluster with users it serves no client before the first news since its start,
and refuses no token that it does not know before it has asked.

A node that knows no users may have missed the first ones. But if there are none, it has to work while group 0
has no leader. So before the first news it serves clients only if each peer so far has said in its handshake
that access control is off. It then reaches no more than a node that is cut off.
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

PATIENCE_S: Final = 1.0
"""With the usual timing, a client waits so long for the answer. Then it tries another node."""
_PAUSE_S: Final = 0.02
QUESTION: Final = encode_query(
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
"""A read from this node's replica of group 0 that may be no older than the question. The replica answers once
the leader has told up to where the log is committed, and all of that is applied here."""


class ClusterNews:
    """Asks for news of group 0. Callers share questions, so a flood of unknown tokens asks one at a time."""

    def __init__(
        self,
        ask: Callable[[bytes, Callable[[int, bytes], object]], object],
        wake: Callable[[], None],
        timing: Callable[[], Timing | None],
    ) -> None:
        """``ask`` sends a request of this node itself to group 0, and ``wake`` tells the engine of it.
        ``timing`` returns None before the cluster has formed."""
        self._ask: Final = ask
        self._wake: Final = wake
        self._timing: Final = timing
        self._asked = self._answered = 0
        """The numbers of the last question, and of the last one that brought news."""
        self._is_asking = False
        self._waiting: Final = trio.lowlevel.ParkingLot()
        self.have_come = False
        """Whether there were news since this node's start."""
        self.is_starting = True
        """Whether the peers that are running may still be about to connect."""
        self.are_required = False
        """Whether a peer has connected without saying that access control is off."""

    @property
    def are_needed(self) -> bool:
        """Whether access control may be on without this node's knowledge, as far as it could find out."""
        return not self.have_come and (self.is_starting or self.are_required or self._timing() is None)

    async def catch_up(self) -> bool:
        """Waits until this node knows all that was logged before this call. False if it cannot know."""
        timing, wanted = self._timing(), self._asked + 1
        if timing is None:
            return True
        try:
            with trio.move_on_after(PATIENCE_S * timing.patience):
                while self._answered < wanted:
                    await (self._waiting.park() if self._is_asking else self._ask_once())
        finally:
            if not self._is_asking:
                self._waiting.unpark()  # The next caller asks now.
        return self._answered >= wanted

    def ask_ahead(self, done: Callable[[], object] = lambda: None) -> None:
        """Asks without waiting for the answer. ``done`` is called when one has come, with or without news."""
        number = self._asked = self._asked + 1

        def take(code: int, result: bytes) -> None:
            if code == Code.OK:  # It counts even if the caller has given up.
                self.have_come, self._answered = True, max(self._answered, number)
                self._waiting.unpark_all()
            done()

        self._ask(QUESTION, take)
        self._wake()

    async def _ask_once(self) -> None:
        answered, before = trio.Event(), self._answered
        self._is_asking = True
        try:
            self.ask_ahead(answered.set)
            await answered.wait()
            if self._answered == before:
                await trio.sleep(_PAUSE_S)
        finally:
            self._is_asking = False
