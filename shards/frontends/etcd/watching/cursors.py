"""Delivers each revision of a key space to the subscribers whose keys it changes."""

from __future__ import annotations

from heapq import merge
from typing import Final

from quorate.primitives.types.etcd.handle_removals import EarlierSteps
from quorate.primitives.types.etcd.wire import EtcdEntry, EtcdFlag, EtcdRange, Refusal
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.etcd.watching.changes import (
    PIECE_BYTES,
    Batch,
    Change,
    Revision,
    SharedMemory,
    size_of,
)
from quorate.shards.frontends.etcd.watching.slices import STEP_BYTES, WorkBudget
from quorate.shards.frontends.etcd.watching.spans import AFTER_ALL_KEYS, Span, SpanIndex, end_of
from quorate.shards.frontends.grpc.calls import Failure


class Subscriber:
    """Receives the changes to the keys from ``start`` up to but not including ``end``, revision by
    revision."""

    __slots__ = ("cursor", "end", "following", "start", "wants_previous")

    def __init__(self, start: bytes, end: bytes, next_revision: int, *, wants_previous: bool = False) -> None:
        self.start: Final = start
        self.end: Final = end
        self.following = next_revision
        """The earliest revision that the subscriber still needs. If the subscriber's keys have not changed
        for a while, its cursor may already be past this revision."""
        self.wants_previous: Final = wants_previous
        self.cursor: Cursor | None = None

    def take(self, batch: Batch) -> bool:
        """Receives the changes of one revision. Returns False if the subscriber cannot accept them; it then
        gets nothing until it subscribes to the feed again."""
        raise NotImplementedError

    def on_compacted(self, oldest: int) -> None:
        """Called when the subscriber's next changes are no longer in the history, which now begins at
        ``oldest``. The subscriber gets no further changes."""
        raise NotImplementedError


class Cursor:
    """A position in the history, and the subscribers that advance from there together."""

    def __init__(self, slices: WorkBudget) -> None:
        self._slices: Final = slices
        self._spans: Final = SpanIndex()
        self.subscribers: Final[dict[Subscriber, Span]] = {}
        self.delivered_revision = 0
        """The last revision that was delivered to all subscribers."""
        self.started_revision = 0
        """The last revision whose delivery has begun. A subscriber may join this cursor only if it needs
        nothing but later revisions."""

    def add(self, subscriber: Subscriber) -> None:
        """Adds a subscriber to this cursor."""
        self.subscribers[subscriber] = self._spans.add(subscriber.start, subscriber.end, subscriber)
        subscriber.cursor = self

    def remove(self, subscriber: Subscriber) -> None:
        """Removes a subscriber, and sets ``subscriber.following`` to the revision from which it must
        resume."""
        self._spans.remove(self.subscribers.pop(subscriber), subscriber)
        subscriber.cursor = None
        subscriber.following = max(subscriber.following, self.delivered_revision + 1)

    async def deliver(self, revision: Revision, space: KeySpace) -> None:
        """Delivers the next revision to the subscribers, letting other tasks run in between. Raises Failure,
        after which the call can be retried."""
        number, spend = revision.number, self._slices.spend
        self.started_revision = max(self.started_revision, number)
        batches: dict[Span, Batch] = {}
        memory, earlier = SharedMemory(), EarlierSteps()
        for part in revision.parts:
            if isinstance(part, Change):
                earlier.record_change(part.entry.key, None if part.is_removed else part.entry)
                await self._add_to_batches(part, batches, memory)
            else:
                await self._add_removed_range(revision, part, earlier, space, batches=batches, load=memory)
        for span, batch in batches.items():
            steps = 1 + min(batch.size, PIECE_BYTES) // STEP_BYTES
            for subscriber in list(span.subscribers):
                await spend(steps)
                if subscriber.cursor is not self or subscriber.following > number:
                    continue
                if subscriber.take(batch):
                    subscriber.following = number + 1
                else:
                    self.remove(subscriber)
        self.delivered_revision = number

    async def _add_to_batches(self, change: Change, batches: dict[Span, Batch], memory: SharedMemory) -> None:
        """Adds a change to the batch of each watched key range (span) that contains its key."""
        await self._slices.spend()
        spans = self._spans.find_containing(change.entry.key)
        if not spans:
            return
        size = size_of(change)
        memory.size += size
        for span in spans:
            await self._slices.spend()
            batch = batches.get(span)
            if batch is None:
                batch = batches[span] = Batch(change.entry.mod_revision, memory)
            batch.changes.append(change)
            batch.size += size

    async def _add_removed_range(
        self,
        revision: Revision,
        removed: EtcdRange,
        earlier: EarlierSteps,
        space: KeySpace,
        batches: dict[Span, Batch],
        load: SharedMemory,
    ) -> None:
        """Adds a deletion to ``batches`` for each entry of the range ``removed``. Reads only the keys that
        the subscribers watch, and reads values only if a subscriber needs them."""
        number, put_entries = removed.revision + 1, earlier.remove(removed)
        affected = await self._find_affected(removed, number)
        if not affected:
            return
        end = min(end_of(removed.key, removed.range_end), max(subscriber.end for subscriber in affected))
        flags = 0 if any(subscriber.wants_previous for subscriber in affected) else EtcdFlag.KEYS_ONLY
        key_range = removed._replace(
            key=max(removed.key, min(subscriber.start for subscriber in affected)[: len(AFTER_ALL_KEYS)]),
            range_end=end[: len(AFTER_ALL_KEYS)],
            flags=EtcdFlag.UNCOUNTED | flags,
        )
        try:
            result = await space.range(key_range, is_kept=True)
        except Failure as failure:
            if failure.text != Refusal.COMPACTED:
                raise
            await self._drop_compacted(affected, max((await space.state()).oldest, number + 1))
            return
        for entry in merge(result.page.entries, put_entries):
            if entry.mod_revision != number and not earlier.is_untouched(entry.key):
                await self._slices.spend()
                continue
            tombstone = EtcdEntry(entry.key, b"", number, create_revision=0, version=0, lease=0)
            await self._add_to_batches(
                Change(tombstone, True, revision.previous_version_of(entry)), batches, load
            )

    async def _find_affected(self, removed: EtcdRange, number: int) -> list[Subscriber]:
        """Returns the subscribers that a range removal affects. They watch keys in the range ``removed``, and
        still need the revision ``number`` that removed it."""
        start, end = removed.key, end_of(removed.key, removed.range_end)
        affected: list[Subscriber] = []
        for span in self._spans.all():
            await self._slices.spend()
            if span.start < end and start < span.end:
                affected += [subscriber for subscriber in span.subscribers if subscriber.following <= number]
        return affected

    async def skip_to(self, oldest: int) -> None:
        """Advances the cursor to the revision ``oldest``. Subscribers that need an earlier revision are
        removed, and told that it was compacted."""
        self.started_revision = max(self.started_revision, oldest - 1)
        await self._drop_compacted(
            [subscriber for subscriber in self.subscribers if subscriber.following < oldest], oldest
        )
        self.delivered_revision = self.started_revision = oldest - 1

    async def _drop_compacted(self, subscribers: list[Subscriber], oldest: int) -> None:
        for subscriber in subscribers:
            await self._slices.spend()
            if subscriber.cursor is self:
                self.remove(subscriber)
                subscriber.on_compacted(oldest)
