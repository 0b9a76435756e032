"""The changes of a key space, for all watches of etcd's clients at this node.

One watch of the cluster serves them all. It hands each revision on as a whole, since transactions must not be
seen in parts. A watch that begins at an earlier revision, or whose client was too slow, first gets what it
lacks: from the last revisions, which stay in memory, or from the history. """

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from quorate.primitives.errors import QuorateError
from quorate.primitives.etcd_reading import removed_range
from quorate.primitives.etcd_steps import END, HEAD, PUT_PART, REMOVED_PART, EtcdEntry, Refusal
from quorate.primitives.kv_versions import RANGE_REMOVED
from quorate.primitives.watch import PROGRESS, EventKind, StreamEvent
from quorate.shards.etcd.calls import Failure
from quorate.shards.etcd.changes import Change, Revision
from quorate.shards.etcd.space import KeySpace

RECENT_CHANGES_MAX: Final = 20_000
RECENT_BYTES_MAX: Final = 8 << 20
"""What stays in memory: when a node has restarted, many watches come back at once."""
RETRY_S: Final = 0.2
IDLE_S: Final = 60.0
"""When nobody has used the feed for so long, it stops. Events cost time at all nodes that get them."""


# --- From events to revisions -------------------------------------------------------------------------------


class _Collector:
    """Puts the events of a watch together to whole revisions."""

    def __init__(self, space: KeySpace) -> None:
        self._space: Final = space
        self._changes: list[Change] = []

    async def add(self, event: StreamEvent) -> Revision | None:
        """Takes the next event. Returns a revision once it is complete."""
        if event.kind == PROGRESS:
            return None
        if event.kind == END:
            changes, self._changes = self._changes, []
            return Revision(HEAD.unpack_from(event.value)[0], tuple(changes))
        if event.kind == RANGE_REMOVED:
            self._changes += await self._removed(event)
            return None
        change = _change(event)
        if event.kind in (PUT_PART, REMOVED_PART):
            self._changes.append(change)
            return None
        return Revision(change.entry.mod_revision, (change,))

    async def _removed(self, event: StreamEvent) -> list[Change]:
        """The entries of a range that was removed at once."""
        number = HEAD.unpack_from(event.value)[0]
        found = await self._space.range(removed_range(event.value), is_kept=True)
        return [
            Change(EtcdEntry(entry.key, b"", number, 0, 0, 0), True, entry) for entry in found.page.entries
        ]


def _change(event: StreamEvent) -> Change:
    entry = _entry(event.key, event.value)
    previous = _entry(event.key, event.previous) if event.previous else None
    return Change(entry, event.kind not in (EventKind.PUT, PUT_PART), previous)


def _entry(key: bytes, row: bytes) -> EtcdEntry:
    mod, created, version, lease = HEAD.unpack_from(row)
    return EtcdEntry(key, row[HEAD.size :], mod, created, version, lease)


# --- Who follows --------------------------------------------------------------------------------------------


class Follower:
    """Whoever wants the changes, one revision after the other."""

    def __init__(self, following: int) -> None:
        self.following = following
        """The next revision that it lacks."""

    def take(self, revision: Revision) -> bool:
        """Takes a revision, and then lacks the next one. Returns False if it wants nothing more, or not now:
        then it asks for the rest by :meth:`Feed.follow`."""
        raise NotImplementedError

    def interrupted(self) -> None:
        """Revisions were left out. Whoever still wants them asks by :meth:`Feed.follow`."""
        raise NotImplementedError


class Awaited(Follower):
    """A change that somebody waits for."""

    def __init__(self, start: bytes, end: bytes, after: int, *, removal: bool = False) -> None:
        """The first change after the revision ``after`` of a key from ``start`` to before ``end``; empty: of
        ``start`` alone. ``removal``: the first removal."""
        super().__init__(after + 1)
        self._start: Final = start
        self._end: Final = end or start + b"\x00"
        self._removal: Final = removal
        self.has_come: Final = trio.Event()
        self.revision = 0
        """The revision of the change; 0 while that is not known."""

    def take(self, revision: Revision) -> bool:
        self.following = revision.number + 1
        for entry, is_removed, _ in revision.changes:
            if self._start <= entry.key < self._end and (is_removed or not self._removal):
                self.revision = revision.number
                self.has_come.set()
                return False
        return True

    def interrupted(self) -> None:
        self.has_come.set()


class Feed:
    """The changes of one key space."""

    def __init__(self, space: KeySpace) -> None:
        self.space = space
        self._followers: Final[dict[Follower, None]] = {}
        """Those that have everything up to :attr:`revision`."""
        self.revision = 0
        """The last revision that was handed on; 0 before the first."""
        self._recent: Final[deque[Revision]] = deque()
        self._recent_changes = self._recent_bytes = 0
        self._has_begun = trio.Event()
        self._users = 0
        self._used_s = -IDLE_S
        self._is_wanted = trio.Event()

    @asynccontextmanager
    async def used(self) -> AsyncIterator[None]:
        """Keeps the feed going for a block, which begins as soon as it goes."""
        self._users += 1
        self._is_wanted.set()
        try:
            await self._begun()
            yield
        finally:
            self._users -= 1
            self._used_s = trio.current_time()

    async def _begun(self) -> None:
        while not self._has_begun.is_set():
            await self._has_begun.wait()

    async def run(self) -> None:
        """Follows the key space until cancelled, as long as somebody uses the feed."""
        while True:
            await self._is_wanted.wait()
            try:
                await self._run_once()
            except QuorateError:
                pass  # This node was too slow, or somebody has deleted the key space.
            except Failure as failure:
                if failure.text in (Refusal.COMPACTED, Refusal.FUTURE):
                    self._begin_anew()
            await trio.sleep(RETRY_S)

    async def _run_once(self) -> None:
        begin = self.revision or (await self.space.state()).revision
        async with await self.space.watch(begin) as events:
            self.revision = begin
            self._has_begun.set()
            collector = _Collector(self.space)
            while self._users or trio.current_time() < self._used_s + IDLE_S:
                revision = await collector.add(await events.next())
                if revision is not None and revision.number > self.revision:
                    self._hand_on(revision)
            self._is_wanted = trio.Event()
            self._begin_anew()

    def _begin_anew(self) -> None:
        """Goes on with the present revision, since the next one is no longer in the history, or nobody wants
        it."""
        self.revision = self._recent_changes = self._recent_bytes = 0
        self._recent.clear()
        if self._has_begun.is_set():
            self._has_begun = trio.Event()
        followers = tuple(self._followers)
        self._followers.clear()
        for follower in followers:
            follower.interrupted()

    def _hand_on(self, revision: Revision) -> None:
        self.revision = revision.number
        self._recent.append(revision)
        self._recent_changes += len(revision.changes)
        self._recent_bytes += _size(revision)
        while self._recent_changes > RECENT_CHANGES_MAX or self._recent_bytes > RECENT_BYTES_MAX:
            oldest = self._recent.popleft()
            self._recent_changes -= len(oldest.changes)
            self._recent_bytes -= _size(oldest)
        for follower in tuple(self._followers):
            if revision.number >= follower.following and not follower.take(revision):
                self._followers.pop(follower, None)
        revision.forget_events()

    def leave(self, follower: Follower) -> None:
        """Hands it nothing more."""
        self._followers.pop(follower, None)

    async def follow(self, follower: Follower) -> bool:
        """Hands on what the follower lacks, and from then on each new revision. Returns False as soon as it
        takes no more. Raises Failure if the history no longer has what it lacks."""
        while True:
            await self._begun()  # It may have begun anew while the follower caught up.
            if follower.following > self.revision:
                break
            recent = self._recent
            if not recent or recent[0].number > follower.following:
                if not await self._catch_up(follower):
                    return False
                continue
            for at in range(bisect_left(recent, follower.following, key=_number), len(recent)):
                if not follower.take(recent[at]):
                    return False
        self._followers[follower] = None
        return True

    async def _catch_up(self, follower: Follower) -> bool:
        """Hands on what the history has, until the rest is in memory."""
        async with await self.space.watch(follower.following - 1) as events:
            collector = _Collector(self.space)
            while follower.following <= self.revision and not (
                self._recent and self._recent[0].number <= follower.following
            ):
                revision = await collector.add(await events.next())
                if revision is None or revision.number < follower.following:
                    continue
                if not follower.take(revision):
                    return False
        return True

    async def wait_for(self, change: Awaited) -> None:
        """Waits for a change. Also returns if it may have come: the caller looks again."""
        try:
            async with self.used():
                if await self.follow(change):
                    await change.has_come.wait()
        except Failure as failure:
            if failure.text != Refusal.COMPACTED:
                raise
        finally:
            self.leave(change)


def _number(revision: Revision) -> int:
    return revision.number


def _size(revision: Revision) -> int:
    return sum([len(change.entry.key) + len(change.entry.value) + 200 for change in revision.changes])
