"""Distributes the changes of a key space to all watches of etcd clients at this node.

One watch of the cluster serves all subscribers that are up to date: the *live* cursor. A subscriber that
begins at an earlier revision, or whose client was too slow, first joins a *replay*. That is a cursor which
reads the last revisions from memory, and earlier ones from the history. Only a few replays run at a time. The
subscribers that arrive meanwhile share the next replay. No cursor ever waits for a client.

Without a leader, a node with a replica still accepts new watches, at its own revision. Their past events wait
for a leader, unless they are in memory.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, TypeVar

import trio

from quorate.primitives.backoff import RetryDelays
from quorate.primitives.errors import Compacted, Deleted, QuorateError
from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.etcd.client_limits import ClientUsage
from quorate.shards.frontends.etcd.space import FIRST_REVISION, REQUEST_TIMEOUT_S, KeySpace, State
from quorate.shards.frontends.etcd.watching.changes import Revision
from quorate.shards.frontends.etcd.watching.cursors import Cursor, Subscriber
from quorate.shards.frontends.etcd.watching.slices import WorkBudget
from quorate.shards.frontends.etcd.watching.source import EventSource
from quorate.shards.frontends.etcd.wire.refusals import refusal
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.runtime.process.faults import faults

RECENT_BYTES_MAX: Final = 8 << 20
"""The maximum size of the recent changes that stay in memory. After another node has restarted, many watches
reconnect here at once, and are served from these changes."""
REPLAYS_MAX: Final = 3
"""The maximum number of concurrent replays (catch-up readers) that read from memory. The same limit applies
separately to replays that read from the stored history."""
RETRY_S: Final = 0.2
LEADER_TIMEOUT_S: Final = 1.0
"""If the leader has not answered for this many seconds, the feed checks whether there still is a leader."""
IDLE_S: Final = 60.0
"""The feed stops after it has been unused for this many seconds, because events cost CPU time at every node
that receives them."""

Result = TypeVar("Result")


async def retry_read(read: Callable[[], Awaitable[Result]]) -> Result:
    """Retries a read until it succeeds. Raises Failure only if the caller may not read."""
    while True:
        try:
            return await read()
        except Failure as failure:
            if failure.code in (Status.PERMISSION_DENIED, Status.UNAUTHENTICATED):
                raise
            await _log_and_pause(failure)


async def _log_and_pause(error: Exception) -> None:
    faults.log(f"watches and locks of etcd's clients wait for the cluster: {error}", is_misuse=True)
    await trio.sleep(RETRY_S)


class _Replays:
    """A pool of replays. A replay is a cursor that delivers past revisions to subscribers that are behind.
    The feed has one pool that reads from memory, and another that reads from the stored history."""

    def __init__(self, slices: WorkBudget) -> None:
        self._slices: Final = slices
        self._next_cursor = Cursor(slices)
        self._running: Final[dict[int, Cursor]] = {}
        """The cursor that each worker is replaying, by worker number. It is kept here so that it survives a
        failure of the feed's task."""
        self._idle: Final = trio.lowlevel.ParkingLot()

    def add(self, subscriber: Subscriber) -> None:
        """Adds a subscriber to the replay that starts next."""
        cursor = self._next_cursor
        if not cursor.subscribers or subscriber.following <= cursor.delivered_revision:
            cursor.delivered_revision = subscriber.following - 1
        cursor.add(subscriber)
        self._idle.unpark()

    async def run_worker(self, worker: int, replay: Callable[[Cursor], Awaitable[None]]) -> None:
        """Runs one replay after the other."""
        while True:
            if worker not in self._running:
                while not self._next_cursor.subscribers:
                    await self._idle.park()
                self._running[worker], self._next_cursor = self._next_cursor, Cursor(self._slices)
            await replay(self._running[worker])
            del self._running[worker]


class Feed:
    """Reads the changes of one key space, and distributes them to this node's subscribers."""

    def __init__(
        self, space: KeySpace, source: EventSource, usage: ClientUsage, has_leader: Callable[[], bool]
    ) -> None:
        """``space`` accesses the key space with the node's own rights. The feed runs while ``usage`` counts
        at least one watch or waiting call."""
        self.space = space
        self.source: Final = source
        self.usage: Final = usage
        self.slices: Final = WorkBudget()
        self.internal_watches = 0
        """The number of watches that the feed itself has open at the cluster."""
        self._has_leader: Final = has_leader
        self._live: Final = Cursor(self.slices)
        self._memory_replays: Final = _Replays(self.slices)
        self._history_replays: Final = _Replays(self.slices)
        self._recent: Final[OrderedDict[int, Revision]] = OrderedDict()
        self._recent_bytes = 0
        self._is_running = False
        self._last_used_s = 0.0
        self._joining = 0
        """The number of replays that are currently moving their subscribers to the live cursor. The live
        cursor pauses until this count is 0."""
        self._live_wakeup: Final = trio.lowlevel.ParkingLot()
        """The live cursor parks here while the feed is stopped, or while replays are joining it."""
        self._awaited: Final[dict[trio.Event, int]] = {}
        """The revision that each caller of :meth:`wait_for_revision` waits for."""

    # --- For followers --------------------------------------------------------------------------------

    async def state(self, space: KeySpace) -> State:
        """Returns the key space's current state. If there is no leader, returns this node's local state
        instead. Retries until one of these reads succeeds. Raises Failure if the caller may not read
        ``space``."""
        timeouts = RetryDelays(LEADER_TIMEOUT_S, REQUEST_TIMEOUT_S)
        while True:
            with trio.move_on_after(timeouts.next_s()):
                return await retry_read(
                    space.state if self._has_leader() else partial(self.space.state, is_local=True)
                )

    def begin(self, current_revision: int) -> None:
        """Starts the feed just after the revision ``current_revision``, unless it is already running."""
        self._last_used_s = trio.current_time()
        if not self._is_running:
            self._is_running = True
            self._live.delivered_revision = self._live.started_revision = current_revision
            self._live_wakeup.unpark()

    @property
    def revision(self) -> int:
        """The last revision that was delivered to all up-to-date subscribers."""
        return self._live.delivered_revision

    @property
    def latest(self) -> int:
        """The last revision whose delivery to the up-to-date subscribers has begun."""
        return self._live.started_revision

    def subscribe(self, subscriber: Subscriber) -> None:
        """Delivers to the subscriber the past revisions that it lacks, and then each new revision. Call
        :meth:`begin` first."""
        if subscriber.following > self._live.started_revision:
            self._live.add(subscriber)
        else:
            (self._memory_replays if subscriber.following in self._recent else self._history_replays).add(
                subscriber
            )

    def unsubscribe(self, subscriber: Subscriber) -> None:
        """Stops delivering changes to the subscriber."""
        if subscriber.cursor is not None:
            subscriber.cursor.remove(subscriber)

    def is_current(self, subscriber: Subscriber) -> bool:
        """Whether the subscriber is exactly up to date: it has received everything up to :attr:`revision`,
        and does not start at a future revision."""
        return subscriber.cursor is self._live and subscriber.following <= self._live.delivered_revision + 1

    async def wait_for_revision(self, revision: int) -> None:
        """Waits until ``revision`` has been delivered to all up-to-date subscribers."""
        if self._live.delivered_revision >= revision:
            return
        event = trio.Event()
        self._awaited[event] = revision
        try:
            await event.wait()
        finally:
            del self._awaited[event]

    # --- The cursors ----------------------------------------------------------------------------------

    async def run(self) -> None:
        """Delivers changes to the subscribers until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.source.run)
            for replays in (self._memory_replays, self._history_replays):
                for worker in range(REPLAYS_MAX):
                    nursery.start_soon(replays.run_worker, worker, self._replay)
            while True:
                while not self._is_running:
                    await self._live_wakeup.park()
                while not self._is_idle():
                    await self._try_advance(
                        self._live, partial(self._deliver_from_history, self._live, self._is_idle)
                    )
                self._is_running = False
                self._forget_recent(0)

    def _is_idle(self) -> bool:
        if self.usage.watches or self.usage.waiting:
            self._last_used_s = trio.current_time()
        return trio.current_time() >= self._last_used_s + IDLE_S

    async def _replay(self, cursor: Cursor) -> None:
        """Delivers past revisions to the subscribers of ``cursor`` until they can join the live cursor."""

        def needs_no_history() -> bool:
            return (
                not cursor.subscribers
                or cursor.delivered_revision >= self._live.started_revision
                or cursor.delivered_revision + 1 in self._recent
            )

        while cursor.subscribers:
            revision = self._recent.get(cursor.delivered_revision + 1)
            if cursor.delivered_revision >= self._live.started_revision:
                await self._join_live(cursor)
            elif revision is not None:
                await self._try_advance(cursor, partial(cursor.deliver, revision, self.space))
            else:
                await self._try_advance(cursor, partial(self._deliver_from_history, cursor, needs_no_history))

    async def _join_live(self, cursor: Cursor) -> None:
        self._joining += 1
        try:
            for subscriber in list(cursor.subscribers):
                await self.slices.spend()
                if subscriber.cursor is cursor:
                    cursor.remove(subscriber)
                    self.subscribe(subscriber)
        finally:
            self._joining -= 1
            self._live_wakeup.unpark()

    async def _try_advance(self, cursor: Cursor, advance: Callable[[], Awaitable[None]]) -> None:
        """Calls ``advance`` and handles its errors, so that the cursor can continue. After a transient error
        the cursor keeps its position. After a gap in the history it skips to the oldest available
        revision."""
        try:
            await advance()
        except (Failure, QuorateError) as error:
            is_gap = isinstance(error, (Compacted, Deleted))
            if not is_gap and str(error) not in (Refusal.COMPACTED, Refusal.FUTURE):
                await _log_and_pause(error)
                return
            state = await retry_read(self.space.state)
            await cursor.skip_to(max(state.oldest, cursor.delivered_revision + 2))
            if (
                cursor is self._live and state.revision < cursor.delivered_revision
            ):  # The key space was deleted.
                cursor.delivered_revision = cursor.started_revision = state.revision
                self._forget_recent(0)

    async def _deliver_from_history(self, cursor: Cursor, is_over: Callable[[], bool]) -> None:
        """Opens a watch at the cursor's position, and delivers its revisions until ``is_over`` returns True.
        Raises Failure and QuorateError."""
        async with self.source.events(cursor.delivered_revision) as events:
            self.internal_watches += 1
            try:
                while not is_over():
                    revision = Revision()
                    while not revision.add(await events.next()):
                        pass
                    # Skipping one revision is normal, since a key space's first revision has no events. A
                    # larger gap means that the key space was deleted.
                    if (
                        cursor.delivered_revision > FIRST_REVISION
                        and revision.number > cursor.delivered_revision + 2
                    ):
                        raise refusal(Refusal.COMPACTED)
                    if revision.number <= cursor.delivered_revision:
                        continue
                    if cursor is self._live:
                        await self._deliver_live(revision)
                    else:
                        await cursor.deliver(revision, self.space)
            finally:
                self.internal_watches -= 1

    async def _deliver_live(self, revision: Revision) -> None:
        """Delivers a new revision to the up-to-date subscribers, and keeps it in memory for replays."""
        while self._joining:
            await self._live_wakeup.park()
        if revision.number not in self._recent:
            self._recent[revision.number] = revision
            self._recent_bytes += revision.size
            self._forget_recent(RECENT_BYTES_MAX)
        await self._live.deliver(revision, self.space)
        for event, awaited in self._awaited.items():
            if awaited <= revision.number:
                event.set()

    def _forget_recent(self, bytes_max: int) -> None:
        while self._recent_bytes > bytes_max:
            self._recent_bytes -= self._recent.popitem(last=False)[1].size
