"""Hands the revisions of a key space on to the followers whose keys they change."""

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
    """Wants the changes of the keys from ``start`` to before ``end``, one revision after the other."""

    __slots__ = ("cursor", "end", "following", "start", "wants_previous")

    def __init__(self, start: bytes, end: bytes, following: int, *, wants_previous: bool = False) -> None:
        self.start: Final = start
        self.end: Final = end
        self.following = following
        """It needs no earlier revision. Its cursor may be further, if its keys have not changed."""
        self.wants_previous: Final = wants_previous
        self.cursor: Cursor | None = None

    def take(self, batch: Batch) -> bool:
        """Takes the changes of a revision. If it returns False, it has not taken them, and gets nothing until
        it follows the feed again."""
        raise NotImplementedError

    def lost(self, oldest: int) -> None:
        """The history no longer has its next changes: it begins at ``oldest``. The follower gets no more."""
        raise NotImplementedError


class Cursor:
    """A place in the history, and the followers that go on from there together."""

    def __init__(self, slices: Slices) -> None:
        self._slices: Final = slices
        self._spans: Final = Spans()
        self.followers: Final[dict[Follower, Span]] = {}
        self.done = 0
        """All followers have this revision."""
        self.begun = 0
        """Some followers may have this revision. Only those that need a later one can be added."""

    def add(self, follower: Follower) -> None:
        """Adds a follower."""
        self.followers[follower] = self._spans.add(follower.start, follower.end, follower)
        follower.cursor = self

    def remove(self, follower: Follower) -> None:
        """Removes a follower, which then knows where to go on."""
        self._spans.remove(self.followers.pop(follower), follower)
        follower.cursor = None
        follower.following = max(follower.following, self.done + 1)

    async def hand_on(self, revision: Revision, space: KeySpace) -> None:
        """Hands on the next revision, in slices. Raises Failure; then it can be repeated."""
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
        """Adds a change to the batch of each span that contains its key."""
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
        """The same for the entries of a removed range. It reads only what the followers need of them."""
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
        """The followers that lack the revision ``number``, and follow keys of a range that it removed."""
        start, end = removed.key, end_of(removed.key, removed.range_end)
        found: list[Follower] = []
        for span in self._spans.all():
            await self._slices.spend()
            if span.start < end and start < span.end:
                found += [follower for follower in span.followers if follower.following <= number]
        return found

    async def skip(self, oldest: int) -> None:
        """Goes on at ``oldest``, without the followers that need an earlier revision."""
        self.begun = max(self.begun, oldest - 1)
        await self._lose([follower for follower in self.followers if follower.following < oldest], oldest)
        self.done = self.begun = oldest - 1

    async def _lose(self, followers: list[Follower], oldest: int) -> None:
        for follower in followers:
            await self._slices.spend()
            if follower.cursor is self:
                self.remove(follower)
                follower.lost(oldest)
