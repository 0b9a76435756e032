"""Writes the engine's batches to the store, one per round and in order. Also tracks the work that waits for
each disk sync.

If the store temporarily refuses a batch, that batch is retried before any later batch. Meanwhile the engine
applies nothing and answers no reads, since both would miss the batch's rows.
"""

from __future__ import annotations

from collections import deque

from quorate.primitives.errors import InvariantViolation
from quorate.shards.replica.group.group_driver import SyncWait
from quorate.shards.replica.interfaces.store import Batch, LogTimes, Store


class StoreWriter:
    """Numbers batches, writes them in order, and remembers which groups wait for their sync."""

    __slots__ = (
        "_next_round",
        "_refused_batches",
        "_requested",
        "_store",
        "_synced",
        "_waits",
        "_written",
        "syncs",
    )

    def __init__(self, store: Store) -> None:
        self._store = store
        self._next_round = store.last_round + 1
        self._written = store.last_round
        """The last batch that the store has accepted. Invariants: ``_synced <= _written < _next_round`` and
        ``_requested <= _written``."""
        # Start at -1, because batches that an earlier process wrote may not be durable yet.
        self._requested = -1
        self._synced = -1
        self._refused_batches: deque[tuple[int, Batch]] = deque()
        """The batches that wait to be written, in order. They are exactly the batches with ``_written <
        number < _next_round``."""
        self._waits: deque[tuple[int, list[SyncWait]]] = deque()
        self.syncs = 0
        """How many syncs of the store have finished since this writer was created."""

    @property
    def next_round(self) -> int:
        """The number of the next batch."""
        return self._next_round

    @property
    def written(self) -> int:
        """The number of the last batch that the store has accepted, synced or not."""
        return self._written

    @property
    def synced_round(self) -> int:
        """The last batch known to be durable; below 0 before the first sync."""
        return self._synced

    @property
    def awaited_round(self) -> int:
        """The number of the last batch that waits for a sync. If no batch waits, it is the number of the last
        synced batch."""
        return self._waits[-1][0] if self._waits else self._synced

    @property
    def is_stalled(self) -> bool:
        """Whether a write batch waits for a retry, because the store is throttling writes or the disk is
        full."""
        return bool(self._refused_batches)

    @property
    def log_times(self) -> LogTimes:
        """The groups' log times, as the store saves them across restarts."""
        return self._store.log_times

    def batch(self) -> Batch:
        """Returns an empty write batch with the next round number."""
        return self._store.batch(self._next_round)

    def write(self, batch: Batch, waits: list[SyncWait]) -> bool:
        """Writes the batch, or queues it after batches that the store has refused. ``waits`` is the work that
        groups must postpone until the batch is durable. :meth:`pop_ready_work` returns that work once the
        batch is synced.

        Returns whether the batch is in the store. Raises ``StoreFailed``.
        """
        is_skipped = batch.is_empty and not _have_reads(waits)
        if waits:
            # If this round writes nothing, its replies still depend on earlier batches, and wait for their
            # sync.
            self._waits.append((self._next_round - 1 if is_skipped else self._next_round, waits))
        if is_skipped:
            return not self._refused_batches
        return self._write(batch)

    def probe(self) -> None:
        """Writes an empty batch and requests its sync, which shows whether the disk works."""
        self._write(self.batch())
        self.request_sync()

    def _write(self, batch: Batch) -> bool:
        number = self._next_round
        self._next_round += 1
        if self._refused_batches or not self._store.write(batch):
            self._refused_batches.append((number, batch))
            return False
        self._written = number
        return True

    def request_sync(self) -> None:
        """Requests a sync of the last batch, although no group waits for it."""
        self._waits.append((self._next_round - 1, []))

    def retry(self) -> bool:
        """Retries, in order, the write batches that the store could not accept earlier. Returns whether all
        are written now."""
        while self._refused_batches:
            number, batch = self._refused_batches[0]
            if not self._store.write(batch):
                return False
            self._written = number
            self._refused_batches.popleft()
        return True

    def take_sync_request(self) -> int | None:
        """Returns the newest written round that needs a sync, and records the sync as requested. None if all
        needed syncs were requested already."""
        if not self._waits or self._waits[-1][0] <= self._requested:
            return None  # Nothing is new, as in most rounds.
        for number, _ in reversed(self._waits):
            if number <= self._written:  # A sync cannot cover a batch that the store has refused.
                if number <= self._requested:
                    return None
                self._requested = number
                return number
        return None

    def on_synced(self, number: int) -> None:
        """Records that all batches up to ``number`` are durable."""
        if number > self._written:
            raise InvariantViolation(f"round {number} is synced, but {self._written} is the last written")
        self.syncs += 1
        if number > self._synced:
            self._synced = number
            self._store.on_synced(number)

    def release_reads(self, number: int) -> None:
        """Releases linearizable reads early, without waiting for their sync to finish. It affects the reads
        that wait for the batches up to ``number``. :meth:`pop_ready_work` returns them next.

        On PostgreSQL, a read waits for a sync only as proof that no other process has taken over the
        database. Call this once the store has confirmed that in another way.
        """
        reads = [
            wait.take_reads()
            for round_number, waits in self._waits
            if round_number <= number
            for wait in waits
            if wait.reads is not None
        ]
        if reads:
            self._waits.appendleft((self._synced, reads))

    def pop_ready_work(self) -> list[SyncWait]:
        """Removes and returns the groups' work that waited for rounds which are now synced."""
        ready: list[SyncWait] = []
        while self._waits and self._waits[0][0] <= self._synced:
            ready.extend(self._waits.popleft()[1])
        return ready


def _have_reads(waits: list[SyncWait]) -> bool:
    """Whether ``waits`` include any linearizable reads. On PostgreSQL, such a read waits for a sync as proof
    that no other process has taken over. The reads need a write batch of their own, even an empty one,
    because the sync of an earlier batch may have begun before they arrived."""
    return any(wait.reads is not None for wait in waits)
