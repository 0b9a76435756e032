"""Invariants of the journal and of the caches that are built from it.

- When a node starts, or learns of a sync, its batches are committed. The journal that holds them also has
  every acknowledged record.
- A new record directly follows the previous record. Its ``base`` points to a complete copy of the store. The
  journal stays within its size limit.
- A cache that is newly built from the journal has the same rows, log-time notes and identity as the writer's
  store. So does the cache of each standby.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from functools import cached_property
from itertools import chain, islice
from typing import Final, NamedTuple

from quorate.bench.verify.world.database.server import Row, Server, contains
from quorate.primitives.errors import InvariantViolation
from quorate.shards.storage.database import steps
from quorate.shards.storage.database.follower import CacheProvider, Follower
from quorate.shards.storage.database.journal import JournalError, JournalState, Record, Report, run_blocking
from quorate.shards.storage.database.shipping import Cache
from quorate.shards.storage.store.batch import FAMILIES
from quorate.shards.storage.store.rocks import RocksStore

IMAGES_KEPT: Final = 16


class Image:
    """A snapshot of everything in a cache. Reading a whole cache is costly, because a store has a row for
    each slot. Most snapshots are never compared, so the constructor only opens cursors, which pin the
    contents."""

    def __init__(self, cache: Cache) -> None:
        self.store: Final = cache.store
        self._rows: Final[dict[str, Iterable[tuple[bytes, object]]]] = {
            "notes": [(b"", bytes(cache.notes.data))],
            "identity": [(b"", cache.identity)],
        }
        for family, name in enumerate(FAMILIES):
            rows = cache.store.rows(family, b"")
            self._rows[name] = chain(list(islice(rows, 1)), rows)

    @cached_property
    def tables(self) -> dict[str, dict[bytes, object]]:
        """The cache's contents by name: the rows of each column family, the log-time notes and the identity.
        The store must still be open."""
        return {name: dict(rows) for name, rows in self._rows.items()}


class Commit(NamedTuple):
    """Describes the journal at the moment when a record was appended."""

    record: Record
    batches: int
    """How many batches the record's writer has committed in complete messages, up to this record."""
    lacked: Record | None
    """An acknowledged record that was missing from the journal when ``record`` was appended, or None."""


class _Sums(NamedTuple):
    batches: int
    copied: int
    """The size in bytes of the most recently started copy of the store."""
    counted: int
    """The bytes of all records, counted as if messages were not split. Otherwise the headers of tiny records
    would inflate the total."""
    takeovers: int


class JournalChecks:
    """Checks that the journal keeps the records that nodes rely on, and stays within its size limit."""

    def __init__(self, server: Server, turn_bytes: int, events: Counter[str]) -> None:
        self._server: Final = server
        self._turn_bytes: Final = turn_bytes
        self._events: Final = events
        self.acknowledged: Record | None = None
        """The newest record that a node has treated as durable."""
        self._sums: Final[dict[tuple[int, bytes], _Sums]] = {}
        """The running totals at each record's commit, keyed by the record's (sequence number, writer)."""
        self._copy_bytes = 0
        self._step_bytes = 0
        """The size of the largest encoded step (one change of the store) so far."""

    def check_appended(self, record: Record) -> Commit:
        """Checks the journal after ``record`` was appended, and returns the state at that commit."""
        rows, acknowledged = self._server.rows, self.acknowledged
        if record.seq != len(rows):
            raise InvariantViolation(f"record {record.seq} enters behind record {len(rows) - 1}")
        if (record.seq, record.writer) not in self._sums:
            self._sums[record.seq, record.writer] = self._compute_sums(record)
        self._check_size()
        lacked = None if acknowledged is None or contains(rows, acknowledged) else acknowledged
        return Commit(record, self._sums_at(record.seq).batches, lacked)

    def check_durable(self, process_name: str, commit: Commit | None, batches: int) -> None:
        """Checks that the journal has every batch that a node treats as durable. Called when the node starts,
        or learns of a sync. ``commit`` is the last successful append of the node's process. ``batches`` is
        the number of batches that the node now treats as durable, counted from its takeover."""
        if commit is None or commit.batches < batches:
            committed = 0 if commit is None else commit.batches
            raise InvariantViolation(
                f"{process_name} takes {batches} batches for durable, but has committed {committed}"
            )
        record, acknowledged = commit.record, self.acknowledged
        if commit.lacked is not None:
            raise InvariantViolation(
                f"{process_name} serves from record {record.seq} of a journal "
                f"that lacks the acknowledged record {commit.lacked.seq}"
            )
        if acknowledged is not None and self.history_of(acknowledged, record) is None:
            raise InvariantViolation(
                f"{process_name} serves from record {record.seq}, "
                f"but record {acknowledged.seq} of another history was acknowledged"
            )
        if acknowledged is None or record.seq > acknowledged.seq:
            self.acknowledged = record

    def history_of(self, *records: Record) -> list[Row] | None:
        """Returns the rows of the most recent primary that had all of ``records``, or None if no primary had
        them all."""
        histories = (self._server.rows, *reversed(self._server.old_histories))
        return next((rows for rows in histories if all(contains(rows, one) for one in records)), None)

    def _sums_at(self, seq: int) -> _Sums:
        return self._sums[seq, self._server.rows[seq - 1].record.writer] if seq > 1 else _Sums(0, 0, 0, 0)

    def _compute_sums(self, record: Record) -> _Sums:
        batches, copied, counted, takeovers = self._sums_at(record.seq - 1)
        if record.writer != self._server.rows[-2].record.writer:
            batches, takeovers = 0, takeovers + 1
            self._events["takeovers"] += 1
            self._events["unfinished messages"] += self._server.rows[-2].record.body.startswith(
                steps.MORE_PARTS
            )
        if record.turns:
            copied = 0
        message = self._read_last_message() if record.body.startswith(steps.LAST_PART) else []
        ends_copy = any(isinstance(step, steps.Copied) for step in message)
        self._events["copies"] += ends_copy
        if record.base != self._server.rows[-2].record.base and not ends_copy:
            raise InvariantViolation(f"record {record.seq} names a copy that is not whole: {record.base}")
        if message:
            counted += steps.RECORD_OVERHEAD_BYTES
            for step in message:
                size = len(steps.encode(step))
                counted += size
                batches += isinstance(step, steps.Batch)
                copied += size if isinstance(step, steps.Copy) else 0
                self._step_bytes = max(self._step_bytes, size + steps.RECORD_OVERHEAD_BYTES)
                self._copy_bytes = max(self._copy_bytes, copied)
        return _Sums(batches, copied, counted, takeovers)

    def _read_last_message(self) -> list[steps.Step]:
        """Decodes and returns the steps of the message that ends in the journal's last record."""
        rows, last = self._server.rows, self._server.head
        bodies, index = [last.body], len(rows) - 2
        while (record := rows[index].record).writer == last.writer and not record.body.startswith(
            steps.LAST_PART
        ):
            bodies.append(record.body)
            index -= 1
        self._events["split messages"] += any(bodies[1:])
        return steps.decode_message(bodies[::-1], last.seq)

    def _check_size(self) -> None:
        """Checks the journal's size against the limit that the manual states. The limit allows for two
        complete copies of the store, the writes after each, and one copy in progress. It also allows for any
        copy that a takeover interrupted."""
        rows = self._server.rows
        old, new = self._sums_at(rows[-1].first - 1), self._sums_at(len(rows))
        cycles = 2 + new.takeovers - old.takeovers
        cycle = 3 * self._copy_bytes + 3 * self._turn_bytes // 2 + 3 * self._step_bytes
        bound = cycles * cycle + self._copy_bytes + 2 * self._step_bytes
        if new.counted - old.counted > bound:
            raise InvariantViolation(
                f"the journal has {new.counted - old.counted} bytes, more than its bound of {bound} for "
                f"copies of {self._copy_bytes}"
            )


class CacheChecks:
    """Compares each cache with a snapshot of the writer's store that was taken at the same journal record."""

    def __init__(self, server: Server, caches: CacheProvider, events: Counter[str]) -> None:
        """``caches`` provides the stores in which fresh caches are built from the journal."""
        self._server: Final = server
        self._caches: Final = caches
        self._events: Final = events
        self._images: dict[tuple[int, bytes], Image] = {}

    def save_image(self, record: Record, image: Image) -> None:
        """Remembers the contents of the writer's store as of a record."""
        self._images[record.seq, record.writer] = image
        if len(self._images) > IMAGES_KEPT:
            del self._images[next(iter(self._images))]

    def forget(self, store: RocksStore) -> None:
        """Forgets the images of a store that closes."""
        self._images = {key: image for key, image in self._images.items() if image.store is not store}

    def check_warm(self, process_name: str, follower: Follower) -> bool:
        """Compares a standby's cache with the writer's store. Returns False if that is not possible, because
        the cache is incomplete or no snapshot exists for the standby's last record."""
        last, cache = follower.last, follower.cache
        if last is None or cache is None or not follower.is_whole:
            return False
        expected = self._images.get((last.seq, last.writer))
        if expected is not None:
            _compare(f"at record {last.seq} the cache of {process_name}", cache, expected)
            self._events["warm caches compared"] += 1
        return expected is not None

    def check_cold(self, record: Record, expected: Image) -> bool:
        """Builds a fresh cache from the journal, as a new process would, and compares it with ``expected``.
        Returns False, without checking, if ``record`` is not the newest record."""
        head = self._server.head
        if (head.seq, head.writer) != (record.seq, record.writer):
            return False
        follower = Follower(_Reader(self._server), self._caches)
        try:
            while run_blocking(follower.replay_next(head)) and follower.last is not None:
                pass
        except JournalError as error:
            raise InvariantViolation(f"at record {head.seq} no new process can start: {error}") from error
        if follower.cache is None or not follower.is_whole:
            raise InvariantViolation(f"at record {head.seq} a new process finds no whole copy")
        _compare(f"at record {head.seq} a new cache", follower.cache, expected)
        self._events["cold caches compared"] += 1
        return True


class _Reader:
    """A journal that only reads, without delays."""

    def __init__(self, server: Server) -> None:
        self._server: Final = server

    async def read_since(self, seq: int) -> list[Record]:
        return self._server.since(seq)

    async def look(self, report: Report | None = None, forget: object = ()) -> JournalState:
        return self._server.look()

    async def create(self, first: Record) -> None:
        raise InvariantViolation("a follower creates a journal")

    async def append(self, record: Record, previous_writer: bytes, timeline: int) -> None:
        raise InvariantViolation("a follower appends a record")

    def seek(self, timeline: int) -> None:
        raise InvariantViolation("a follower looks for another server")


def _compare(description: str, cache: Cache, image: Image) -> None:
    for (name, actual), expected in zip(Image(cache).tables.items(), image.tables.values(), strict=True):
        if actual != expected:
            key = min(key for key in actual.keys() | expected.keys() if actual.get(key) != expected.get(key))
            raise InvariantViolation(
                f"{description} differs from the writer's store: {name} {key.hex()} "
                f"is {actual.get(key)!r:.200}, "
                f"not {expected.get(key)!r:.200}"
            )
