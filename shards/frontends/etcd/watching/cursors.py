"""Delivers each revision of a key space to the subscribers whose keys it changes."""

from __future__ import annotations

from heapq import merge
from typing import Final

from quorate.primitives.types.etcd.handle_removals import EarlierSteps
from quorate.primitives.types.etcd.wire import EtcdEntry, EtcdFlag, EtcdRange, Refusal
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.etcd.watching.changes import PIECE_BYTES, Batch, Change, Load, Revision, size_of
from quorate.shards.frontends.etcd.watching.slices import STEP_BYTES, Slices
from quorate.shards.frontends.etcd.watching.spans import BEHIND_ALL, Span, Spans, end_of
from quorate.shards.frontends.grpc.calls import Failure


class Follower:
    """Receives the changes to the keys from ``start`` up to but not including ``end``, revision by
    revision."""

    __slots__ = ("cursor", "end", "following", "start", "wants_previous")

    def __init__(self, start: bytes, end: bytes, following: int, *, wants_previous: bool = False) -> None:
        self.start: Final = start
        self.end: Final = end
        self.following = following
        """The earliest revision that the subscriber still needs. Its cursor may be further ahead if its keys
        have not changed since."""
        self.wants_previous: Final = wants_previous
        self.cursor: Cursor | None = None

    def take(self, batch: Batch) -> bool:
        """Receives the changes of one revision. Returns False if the subscriber cannot accept them; it then
        gets nothing until it subscribes to the feed again."""
        raise NotImplementedError

    def lost(self, oldest: int) -> None:
        """Called when the subscriber's next changes are no longer in the history, which now begins at
        ``oldest``. The subscriber gets no further changes."""
        raise NotImplementedError


class Cursor:
    """A position in the history, and the subscribers that advance from there together."""

    def __init__(self, slices: Slices) -> None:
        self._slices: Final = slices
        self._spans: Final = Spans()
        self.followers: Final[dict[Follower, Span]] = {}
        self.done = 0
        """The last revision that was delivered to all subscribers."""
        self.begun = 0
        """The last revision whose delivery has begun. Only a subscriber that needs a later revision can be
        added."""

    def add(self, follower: Follower) -> None:
        """Adds a subscriber to this cursor."""
        self.followers[follower] = self._spans.add(follower.start, follower.end, follower)
        follower.cursor = self

    def remove(self, follower: Follower) -> None:
        """Removes a subscriber, and records in it the revision from which it must resume."""
        self._spans.remove(self.followers.pop(follower), follower)
        follower.cursor = None
        follower.following = max(follower.following, self.done + 1)

    async def hand_on(self, revision: Revision, space: KeySpace) -> None:
        """Delivers the next revision to the subscribers, letting other tasks run in between. Raises Failure,
        after which the call can be retried."""
        number, spend = revision.number, self._slices.spend
        self.begun = max(self.begun, number)
        batches: dict[Span, Batch] = {}
        load, earlier = Load(), EarlierSteps()
        for part in revision.parts:
            if isinstance(part, Change):
                earlier.change(part.entry.key, None if part.is_removed else part.entry)
                await self._sort(part, batches, load)
            else:
                await self._sort_removed(revision, part, earlier, space, batches=batches, load=load)
        for span, batch in batches.items():
            steps = 1 + min(batch.size, PIECE_BYTES) // STEP_BYTES
            for follower in list(span.followers):
                await spend(steps)
                if follower.cursor is not self or follower.following > number:
                    continue
                if follower.take(batch):
                    follower.following = number + 1
                else:
                    self.remove(follower)
        self.done = number

    async def _sort(self, change: Change, batches: dict[Span, Batch], load: Load) -> None:
        """Adds a change to the batch of each watched key range (span) that contains its key."""
        await self._slices.spend()
        spans = self._spans.containing(change.entry.key)
        if not spans:
            return
        size = size_of(change)
        load.size += size
        for span in spans:
            await self._slices.spend()
            batch = batches.get(span)
            if batch is None:
                batch = batches[span] = Batch(change.entry.mod_revision, load)
            batch.changes.append(change)
            batch.size += size

    async def _sort_removed(
        self,
        revision: Revision,
        removed: EtcdRange,
        earlier: EarlierSteps,
        space: KeySpace,
        batches: dict[Span, Batch],
        load: Load,
    ) -> None:
        """Adds a deletion to ``batches`` for each entry of the range ``removed``. Reads only the part of the
        range, and the values, that the subscribers need."""
        number, put = removed.revision + 1, earlier.remove(removed)
        concerned = await self._concerned(removed, number)
        if not concerned:
            return
        end = min(end_of(removed.key, removed.range_end), max(follower.end for follower in concerned))
        flags = 0 if any(follower.wants_previous for follower in concerned) else EtcdFlag.KEYS_ONLY
        asked = removed._replace(
            key=max(removed.key, min(follower.start for follower in concerned)[: len(BEHIND_ALL)]),
            range_end=end[: len(BEHIND_ALL)],
            flags=EtcdFlag.UNCOUNTED | flags,
        )
        try:
            found = await space.range(asked, is_kept=True)
        except Failure as failure:
            if failure.text != Refusal.COMPACTED:
                raise
            await self._lose(concerned, max((await space.state()).oldest, number + 1))
            return
        for entry in merge(found.page.entries, put):
            if entry.mod_revision != number and not earlier.has_left(entry.key):
                await self._slices.spend()
                continue
            gone = EtcdEntry(entry.key, b"", number, create_revision=0, version=0, lease=0)
            await self._sort(Change(gone, True, revision.before(entry)), batches, load)

    async def _concerned(self, removed: EtcdRange, number: int) -> list[Follower]:
        """Returns the subscribers that still need the revision ``number``, and whose keys overlap the range
        that it removed."""
        start, end = removed.key, end_of(removed.key, removed.range_end)
        found: list[Follower] = []
        for span in self._spans.all():
            await self._slices.spend()
            if span.start < end and start < span.end:
                found += [follower for follower in span.followers if follower.following <= number]
        return found

    async def skip(self, oldest: int) -> None:
        """Advances the cursor to the revision ``oldest``. Subscribers that need an earlier revision are
        removed, and told that it was compacted."""
        self.begun = max(self.begun, oldest - 1)
        await self._lose([follower for follower in self.followers if follower.following < oldest], oldest)
        self.done = self.begun = oldest - 1

    async def _lose(self, followers: list[Follower], oldest: int) -> None:
        for follower in followers:
            await self._slices.spend()
            if follower.cursor is self:
                self.remove(follower)
                follower.lost(oldest)
