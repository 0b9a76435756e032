"""Whether this node knows the cluster's present users and tokens.

Only a leader of group 0 can tell. A node that was away, or is cut off, may have missed a new token, or that
an old one was revoked. So in a cluster with users it serves nobody before the first news since its start, and
refuses no token that it does not know before it has asked.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import trio

from quorate.primitives.errors import Code
from quorate.primitives.host.catalog import CatalogOp
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, SlotId
from quorate.primitives.wire.records import Query, Read, Type, encode_query
from quorate.shards.system.timing import Timing

PATIENCE_S: Final = 1.0
"""With the usual timing, a client waits so long for the answer. Then it looks for another node."""
_PAUSE_S: Final = 0.02
QUESTION: Final = encode_query(Query(
    SlotId(GROUP_SLOT), 0, CATALOG_ID, 0, Type.CATALOG, CatalogOp.LIST, Read.STALE, 0, ["", "", "", 1, 0], b""
))
"""A read from this node's replica of group 0 that may be no older than the question. The replica answers once
the leader has told up to where the log is committed, and all of that is applied here."""


class ClusterNews:
    """Asks for news of group 0."""

    def __init__(
        self, ask: Callable[[bytes, Callable[[int, bytes], object]], object], wake: Callable[[], None]
    ) -> None:
        """``ask`` sends a request of this node itself to group 0, ``wake`` tells the engine of it."""
        self._ask: Final = ask
        self._wake: Final = wake
        self.have_come = False
        """Whether there were news since this node's start."""

    async def catch_up(self, timing: Timing) -> bool:
        """Waits until this node knows all that was logged before this call. False if it cannot know."""
        with trio.move_on_after(PATIENCE_S * timing.patience):
            while True:
                if await self._answer() == Code.OK:
                    return True
                await trio.sleep(_PAUSE_S)
        return False

    async def _answer(self) -> int:
        answered, codes = trio.Event(), list[int]()

        def take(code: int, result: bytes) -> None:
            self.have_come = self.have_come or code == Code.OK  # Also if the caller has given up.
            codes.append(code)
            answered.set()

        self._ask(QUESTION, take)
        self._wake()
        await answered.wait()
        return codes[0]
