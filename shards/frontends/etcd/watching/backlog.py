"""Sends the answers of one stream of watches in order, as fast as its client reads them.

What the client cannot take yet waits in the stream's backlog, where a compaction does not reach it. A full
backlog takes no more events: their watches go on from the history later.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from quorate.shards.frontends.etcd.watching.changes import PIECE_BYTES, Batch, Load, encode_events
from quorate.shards.frontends.etcd.watching.feed import Feed
from quorate.shards.frontends.etcd.watching.slices import STEP_BYTES
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.frontends.grpc.methods import UNREAD_BYTES_MAX, Exchange

BACKLOG_BYTES_MAX: Final = 32 << 20
"""A backlog with so much, besides the revision that is being sent, takes no further revision."""
ALL_BYTES_MAX: Final = 256 << 20
BACKLOG_BYTES_MIN: Final = 1 << 20
"""While all backlogs together have ``ALL_BYTES_MAX``, each has this limit instead."""
NOTICES_MAX: Final = 1000
"""While so many answers without events wait, the client's requests wait, too."""
FRAGMENT_BYTES: Final = 1_500_000
"""Longer answers are divided for watches that allow it."""
_ENTRY_BYTES: Final = 256


class Backlog:
    """The answers that wait for one client."""

    def __init__(self, exchange: Exchange, feed: Feed, nursery: trio.Nursery) -> None:
        self._exchange: Final = exchange
        self._header: Final = feed.space.header
        self._slices: Final = feed.slices
        self._usage: Final = feed.usage
        self._nursery: Final = nursery
        self._steps: Final[deque[Callable[[], Awaitable[None]]]] = deque()
        """The first one is running."""
        self._loads: Final[OrderedDict[Load, int]] = OrderedDict()
        """How many steps need each. The first one is being sent."""
        self._bytes = 0
        self._notices = 0
        self._asking: Final = trio.lowlevel.ParkingLot()

    @property
    def is_clear(self) -> bool:
        """Whether an answer would be sent at once."""
        return not self._steps and self._exchange.unsent_bytes <= UNREAD_BYTES_MAX

    def then(self, step: Callable[[], Awaitable[None]]) -> None:
        """Runs a step behind those that wait."""
        self._steps.append(step)
        if len(self._steps) == 1:
            self._nursery.start_soon(self._run)

    async def _run(self) -> None:
        while self._steps:
            await self._steps[0]()
            self._steps.popleft()

    async def _writable(self, size: int) -> None:
        """Waits until an answer of this size may be sent."""
        await self._slices.spend(1 + size // STEP_BYTES)
        if self._exchange.unsent_bytes > UNREAD_BYTES_MAX:  # Last, since other streams may take the room.
            await self._exchange.drained()

    def close(self) -> None:
        """Drops everything. The nursery must have ended."""
        for load in list(self._loads):
            self._release(load)
        self._steps.clear()

    # --- Answers without events -----------------------------------------------------------------------

    def tell(self, revision: int, **fields: object) -> None:
        """Sends an answer without events."""
        message = encode("WatchResponse", {"header": self._header(revision), **fields})
        if self.is_clear:
            self._exchange.send(message)
        else:
            self._notices += 1
            self.then(partial(self._send_notice, message))

    async def room(self) -> None:
        """Waits while too many answers without events wait."""
        while self._notices >= NOTICES_MAX:
            await self._asking.park()

    async def _send_notice(self, message: bytes) -> None:
        await self._writable(0)
        self._exchange.send(message)
        self._notices -= 1
        self._asking.unpark_all()

    # --- Events ---------------------------------------------------------------------------------------

    def offer(self, batch: Batch, watch: int, wanted: int, *, is_divided: bool) -> bool:
        """Sends the ``wanted`` events of a batch to a watch. Returns False if there is no room for them."""
        if batch.size <= PIECE_BYTES and self.is_clear:
            piece, _ = batch.piece(0, wanted)
            if piece:
                self._exchange.send(encode_events(self._header(batch.revision), watch, (piece,)))
            return True
        load = batch.load
        if load not in self._loads:
            if self._is_full():
                return False
            self._hold(load)
        self._loads[load] += 1
        self._bytes += _ENTRY_BYTES
        self.then(partial(self._send_events, batch, watch, wanted, is_divided))
        return True

    def _is_full(self) -> bool:
        waiting = self._bytes - (next(iter(self._loads)).size if self._loads else 0)
        is_scarce = self._usage.backlog_bytes >= ALL_BYTES_MAX
        return waiting >= (BACKLOG_BYTES_MIN if is_scarce else BACKLOG_BYTES_MAX)

    def _hold(self, load: Load) -> None:
        self._loads[load] = 0
        self._bytes += load.size
        if not load.holders:
            self._usage.backlog_bytes += load.size
        load.holders += 1

    def _release(self, load: Load) -> None:
        del self._loads[load]
        self._bytes -= load.size
        load.holders -= 1
        if not load.holders:
            self._usage.backlog_bytes -= load.size

    async def _send_events(self, batch: Batch, watch: int, wanted: int, is_divided: bool) -> None:
        load, header = batch.load, self._header(batch.revision)
        pieces: list[bytes] = []
        at = size = 0
        while at < len(batch.changes):
            await self._writable(min(batch.size, PIECE_BYTES))
            piece, at = batch.piece(at, wanted)
            if not piece:
                continue
            if is_divided and pieces and size + len(piece) > FRAGMENT_BYTES:
                await self._writable(size)
                self._exchange.send(encode_events(header, watch, pieces, is_fragment=True))
                pieces, size = [], 0
            pieces.append(piece)
            size += len(piece)
        if pieces:
            await self._writable(size)
            self._exchange.send(encode_events(header, watch, pieces))
        self._bytes -= _ENTRY_BYTES
        self._loads[load] -= 1
        if not self._loads[load]:
            self._release(load)
