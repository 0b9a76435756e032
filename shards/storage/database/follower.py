"""Builds a local cache by replaying the journal, and keeps the cache up to date."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.succession import is_successor
from quorate.shards.replica.interfaces.store import StoreFull
from quorate.shards.storage.database import steps
from quorate.shards.storage.database.growth import Growth
from quorate.shards.storage.database.journal import (
    DIVERGED,
    UNFINISHED,
    Incompatible,
    Journal,
    JournalError,
    Record,
)
from quorate.shards.storage.database.shipping import Cache
from quorate.shards.storage.database.steps import LAST_PART, RECORD_OVERHEAD_BYTES, Step, decode_message
from quorate.shards.storage.store.batch import RocksBatch
from quorate.shards.storage.store.rocks import RocksStore

BEHIND_BYTES: Final = 256 << 10
"""If one read from the journal returns at least this many bytes, the journal probably has more records."""
WRITE_RETRY_MS: Final = 5
_DAMAGED_ADVICE: Final = (
    "the database is damaged; if a process is still active, keep it running, run `quorate snapshot save`, "
    "and restore that backup into another schema; if none is, restore an earlier dump or backup"
)


class CacheProvider(Protocol):
    """Provides the local store into which the journal is replayed."""

    def new_store(self) -> RocksStore:
        """Discards the previous store, and opens an empty one. Raises :class:`StoreFailed`."""

    async def sleep(self, duration_ms: int) -> None:
        """Waits for ``duration_ms`` milliseconds."""


class Follower:
    """Replays the journal into the local cache. It also remembers the newest record that its process has ever
    seen, in order to notice when the database has lost records."""

    def __init__(
        self,
        journal: Journal,
        cache_provider: CacheProvider,
        seen: Record | None = None,
        growth: Growth | None = None,
    ) -> None:
        self._journal: Final = journal
        self._cache_provider: Final = cache_provider
        self._growth: Final = growth or Growth()
        self.seen = seen
        """The newest record that this process has seen, possibly before it was restarted."""
        self.last: Record | None = None
        """The last record that was replayed; None if the replay must begin again."""
        self.cache: Cache | None = None
        self.is_whole = False
        """Whether the cache holds the complete state up to the record ``last``. It is False while the initial
        copy of the store is still being replayed."""
        self.is_behind = True
        """Whether the journal probably has more records."""
        self.has_resigned = False
        """Whether the process that wrote the record ``last`` has logged that it stopped."""
        self.start_seq = 0
        """The sequence number of the record with which the replay began."""
        self._partial_message: list[bytes] = []
        """The bodies that have been read so far of an unfinished message. A large message spans several
        records."""

    def reset(self) -> None:
        """Discards the replay's progress, so that it starts over with an empty cache."""
        self.last = self.cache = None
        self.is_whole = self.has_resigned = False
        self.is_behind = True
        self._partial_message = []

    def check_cluster(self, head: Record) -> None:
        """Compares the cluster id in ``head``, the journal's newest record, with the cluster id that this
        process has seen before. Restarts the replay if the journal's cluster was recovered or restored from
        the earlier cluster. Raises :class:`Incompatible` if the clusters are unrelated."""
        seen = self.seen
        if head.timeline == UNFINISHED or (seen is not None and seen.cluster == head.cluster):
            return
        if seen is None or is_successor(head.cluster, seen.cluster):
            self.seen = head
            self.reset()
        elif not is_successor(seen.cluster, head.cluster):
            raise Incompatible(
                f"the schema belongs to cluster {head.cluster.hex()}, but this process's cache to cluster "
                f"{seen.cluster.hex()}: check --database and --database-schema, or start with an empty --data"
            )

    async def replay_next(self, head: Record) -> bool:
        """Replays the next records of the journal, and returns whether there were any. ``head`` is the
        journal's newest record as of a recent poll.

        Raises :class:`JournalError`, :class:`Incompatible` and :class:`StoreFailed`.
        """
        last = self.last
        records = await (
            self._read_first_records(head) if last is None else self._journal.read_since(last.seq)
        )
        if last is not None and records:
            first, *records = records
            self._update_seen(first)
            if (first.seq, first.writer) != (last.seq, last.writer):
                self.reset()  # The last replayed record was deleted, or replaced by a different record.
                return True
        size = 0
        for record in records:
            if not self._can_replay(record):
                await self._check_gap(record)
                self.reset()
                return True
            await self._apply_record(record)
            size += len(record.body) + RECORD_OVERHEAD_BYTES
        self._growth.entered_bytes += size
        self.is_behind = size >= BEHIND_BYTES
        return size > 0

    def _can_replay(self, record: Record) -> bool:
        """Whether ``record`` directly continues the replay. The result is False after a gap in the sequence
        numbers. It is also False for the last record of a recovery, because the recovery's copy of the store
        replaces all earlier records."""
        last = self.last
        if last is None:
            return True
        return record.seq == last.seq + 1 and (
            record.cluster == last.cluster or record.base == self.start_seq
        )

    async def _check_gap(self, record: Record) -> None:
        """Raises :class:`JournalError` if the gap before ``record`` means that the journal is damaged.
        Restarting the replay would not help then. A gap before the last copy of the store is normal, because
        appends delete those records."""
        missing_seq = record.seq - 1
        is_gap = self.last is not None and self.last.seq < missing_seq
        if is_gap and (await self._journal.look()).head.base <= missing_seq:
            raise JournalError(f"the journal lacks record {missing_seq}: {_DAMAGED_ADVICE}")

    async def _read_first_records(self, head: Record) -> Sequence[Record]:
        """Returns the first records to replay: the start of the journal's last complete copy of the store."""
        if not head.base:
            return ()
        if self.seen is not None and self.seen.seq < head.base:
            for record in (await self._journal.read_since(self.seen.seq))[:1]:
                self._update_seen(record, only_compare=True)
        records = [
            record for record in await self._journal.read_since(head.base - 1) if record.seq >= head.base
        ]
        if not records or records[0].seq != head.base:
            raise JournalError(
                f"the journal lacks record {head.base}, with which its last copy begins; if it comes from a "
                f"dump, wait until that is restored whole; otherwise {_DAMAGED_ADVICE}"
            )
        self.start_seq = head.base
        return records

    def _update_seen(self, record: Record, *, only_compare: bool = False) -> None:
        seen = self.seen
        if seen is None or (record.cluster == seen.cluster and record.seq > seen.seq):
            if not only_compare:
                self.seen = record._replace(body=b"")
        elif (record.cluster, record.seq) == (seen.cluster, seen.seq) and record.writer != seen.writer:
            self.seen = seen._replace(seq=DIVERGED)

    async def _apply_record(self, record: Record) -> None:
        self._update_seen(record)
        if self.last is not None and record.writer != self.last.writer:
            self._partial_message, self.has_resigned = (
                [],
                False,
            )  # The previous writer may have died within a message.
        if self.cache is not None:
            self.cache.written_bytes += len(record.body) + RECORD_OVERHEAD_BYTES
        if record.body:
            self._partial_message.append(record.body)
            if record.body.startswith(LAST_PART):
                bodies, self._partial_message = self._partial_message, []
                for step in decode_message(bodies, record.seq):
                    await self._apply_step(step)
        self.last = record._replace(body=b"")

    async def _apply_step(self, step: Step) -> None:
        cache = self.cache
        if isinstance(step, steps.Identity):
            if step.level > LEVEL:
                raise Incompatible(
                    f"the cluster has level {step.level}, but this release knows levels up to {LEVEL}: use "
                    "the release of Quorate that wrote it, or a later one"
                )
            self.cache = cache or Cache(self._cache_provider.new_store(), step)
            self.cache.identity = step
        elif cache is None:
            raise Incompatible("the journal's last copy does not begin with an identity: restore a backup")
        elif isinstance(step, steps.Batch):
            await self._write(cache.store, step)
        elif isinstance(step, steps.Note):
            cache.notes.write(step.at, step.data)
        elif isinstance(step, steps.Copy):
            if not self.is_whole:
                await self._write(cache.store, step)
        elif isinstance(step, steps.Copied):
            self.is_whole, cache.copy_bytes, cache.written_bytes = True, step.size, 0
        else:
            self.has_resigned = True

    async def _write(self, store: RocksStore, step: steps.Batch | steps.Copy) -> None:
        batch = RocksBatch(store.last_round + 1)
        batch.rows.extend(step.rows)
        if isinstance(step, steps.Batch):
            batch.ranges = step.ranges
        while not batch.is_empty and not store.write(batch):
            if store.space.free < store.space.reserve:
                raise StoreFull("the disk of the cache is full: free some space, or choose another --data")
            await self._cache_provider.sleep(WRITE_RETRY_MS)
