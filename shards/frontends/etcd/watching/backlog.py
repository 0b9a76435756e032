"""Sends the answers of one stream of watches in order, as fast as its client reads them.

Responses that the client cannot receive yet wait in the stream's backlog, where a compaction does not affect
them. A full backlog accepts no more events; the affected watches catch up from the history later.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from quorate.shards.frontends.etcd.watching.changes import PIECE_BYTES, Batch, SharedMemory, encode_events
from quorate.shards.frontends.etcd.watching.feed import Feed
from quorate.shards.frontends.etcd.watching.slices import STEP_BYTES
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.frontends.grpc.methods import UNREAD_BYTES_MAX, Exchange

BACKLOG_BYTES_MAX: Final = 32 << 20
"""The size limit of a backlog. A backlog that has reached it accepts no further revision. The revision that
is currently being sent does not count toward the limit."""
ALL_BYTES_MAX: Final = 256 << 20
BACKLOG_BYTES_MIN: Final = 1 << 20
"""A lower size limit for each backlog. It applies while all backlogs together hold ``ALL_BYTES_MAX`` or
more."""
NOTICES_MAX: Final = 1000
"""While this many responses without events are queued, the stream stops reading its client's requests."""
FRAGMENT_BYTES: Final = 1_500_000
"""A longer response is split into fragments, if its watch allows that."""
_ENTRY_BYTES: Final = 256


class Backlog:
    """The queue of responses that are waiting to be sent on one watch stream."""

    def __init__(self, exchange: Exchange, feed: Feed, nursery: trio.Nursery) -> None:
        self._exchange: Final = exchange
        self._header: Final = feed.space.header
        self._slices: Final = feed.slices
        self._usage: Final = feed.usage
        self._nursery: Final = nursery
        self._steps: Final[deque[Callable[[], Awaitable[None]]]] = deque()
        """The queued send operations. The first one is running."""
        self._held_revisions: Final[OrderedDict[SharedMemory, int]] = OrderedDict()
        """For each revision whose events are held in memory: the number of queued send operations that need
        these events. The first revision is currently being sent."""
        self._bytes = 0
        self._notices = 0
        self._room_waiters: Final = trio.lowlevel.ParkingLot()

    @property
    def is_clear(self) -> bool:
        """Whether a new response could be sent at once: nothing is queued, and the client is keeping up."""
        return not self._steps and self._exchange.unsent_bytes <= UNREAD_BYTES_MAX

    def enqueue(self, step: Callable[[], Awaitable[None]]) -> None:
        """Queues ``step``, to run after all steps that are already queued."""
        self._steps.append(step)
        if len(self._steps) == 1:
            self._nursery.start_soon(self._run)

    async def _run(self) -> None:
        while self._steps:
            await self._steps[0]()
            self._steps.popleft()

    async def _wait_writable(self, size: int) -> None:
        """Waits until an answer of this size may be sent."""
        await self._slices.spend(1 + size // STEP_BYTES)
        # Check the unsent bytes only after yielding, because other streams may have used up the room
        # meanwhile.
        if self._exchange.unsent_bytes > UNREAD_BYTES_MAX:
            await self._exchange.wait_drained()

    def close(self) -> None:
        """Drops all queued responses. Call it only after the nursery has exited."""
        for memory in list(self._held_revisions):
            self._release(memory)
        self._steps.clear()

    # --- Answers without events -----------------------------------------------------------------------

    def send_without_events(self, revision: int, **fields: object) -> None:
        """Sends an answer without events."""
        message = encode("WatchResponse", {"header": self._header(revision), **fields})
        if self.is_clear:
            self._exchange.send(message)
        else:
            self._notices += 1
            self.enqueue(partial(self._send_notice, message))

    async def wait_for_room(self) -> None:
        """Blocks while too many responses without events are queued."""
        while self._notices >= NOTICES_MAX:
            await self._room_waiters.park()

    async def _send_notice(self, message: bytes) -> None:
        await self._wait_writable(0)
        self._exchange.send(message)
        self._notices -= 1
        self._room_waiters.unpark_all()

    # --- Events ---------------------------------------------------------------------------------------

    def offer(self, batch: Batch, watch: int, wanted: int, *, is_divided: bool) -> bool:
        """Sends or queues a batch's events for one watch; ``wanted`` selects which events. ``is_divided``
        allows fragmented responses. Returns False if the backlog is full."""
        if batch.size <= PIECE_BYTES and self.is_clear:
            piece, _ = batch.encode_piece(0, wanted)
            if piece:
                self._exchange.send(encode_events(self._header(batch.revision), watch, (piece,)))
            return True
        memory = batch.load
        if memory not in self._held_revisions:
            if self._is_full():
                return False
            self._hold(memory)
        self._held_revisions[memory] += 1
        self._bytes += _ENTRY_BYTES
        self.enqueue(partial(self._send_events, batch, watch, wanted, is_divided))
        return True

    def _is_full(self) -> bool:
        waiting_bytes = self._bytes - (next(iter(self._held_revisions)).size if self._held_revisions else 0)
        is_scarce = self._usage.backlog_bytes >= ALL_BYTES_MAX
        return waiting_bytes >= (BACKLOG_BYTES_MIN if is_scarce else BACKLOG_BYTES_MAX)

    def _hold(self, memory: SharedMemory) -> None:
        self._held_revisions[memory] = 0
        self._bytes += memory.size
        if not memory.holders:
            self._usage.backlog_bytes += memory.size
        memory.holders += 1

    def _release(self, memory: SharedMemory) -> None:
        del self._held_revisions[memory]
        self._bytes -= memory.size
        memory.holders -= 1
        if not memory.holders:
            self._usage.backlog_bytes -= memory.size

    async def _send_events(self, batch: Batch, watch: int, wanted: int, is_divided: bool) -> None:
        memory, header = batch.load, self._header(batch.revision)
        pieces: list[bytes] = []
        index = size = 0
        while index < len(batch.changes):
            await self._wait_writable(min(batch.size, PIECE_BYTES))
            piece, index = batch.encode_piece(index, wanted)
            if not piece:
                continue
            if is_divided and pieces and size + len(piece) > FRAGMENT_BYTES:
                await self._wait_writable(size)
                self._exchange.send(encode_events(header, watch, pieces, is_fragment=True))
                pieces, size = [], 0
            pieces.append(piece)
            size += len(piece)
        if pieces:
            await self._wait_writable(size)
            self._exchange.send(encode_events(header, watch, pieces))
        self._bytes -= _ENTRY_BYTES
        self._held_revisions[memory] -= 1
        if not self._held_revisions[memory]:
            self._release(memory)
