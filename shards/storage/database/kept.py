"""Keeps the latest journal records in memory, so that a process can resend them if the database loses them in
a failover.

A standby process also keeps the records that it reads. The standby may take over while PostgreSQL's replica
lags, as in a rolling restart. If that replica is then promoted, it lacks records of the previous writer.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from quorate.shards.storage.database.follower import CacheProvider, Follower
from quorate.shards.storage.database.growth import Growth
from quorate.shards.storage.database.journal import Journal, Record
from quorate.shards.storage.database.steps import RECORD_OVERHEAD_BYTES

KEPT_BYTES: Final = 64 << 20


class KeptRecords:
    """The latest consecutive journal records, from any writer, kept in memory for resending after a failover.
    The oldest record is never resent. It only identifies the predecessor of the next record."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes: Final = limit_bytes
        self._records: Final[deque[Record]] = deque()
        self._bytes = 0
        """The total size of all records except the oldest."""

    def __iter__(self) -> Iterator[Record]:
        return iter(self._records)

    def add(self, record: Record) -> None:
        """Appends the next record, and drops the oldest records while the size limit is exceeded."""
        records = self._records
        if records:
            self._bytes += len(record.body) + RECORD_OVERHEAD_BYTES
        records.append(record)
        while self._bytes > self._limit_bytes:
            records.popleft()
            self._bytes -= len(records[0].body) + RECORD_OVERHEAD_BYTES

    def clear(self) -> None:
        """Drops all records."""
        self._records.clear()
        self._bytes = 0

    def writer_of(self, seq: int) -> bytes | None:
        """Returns the writer of record ``seq``, or of the newest kept record if ``seq`` is later than that.
        Returns None if ``seq`` is older than all kept records."""
        records = self._records
        position = seq - records[0].seq
        return None if position < 0 else records[min(position, len(records) - 1)].writer


class KeepingFollower(Follower):
    """Replays the journal, and also keeps the latest records in memory, because this process may take over
    and have to resend them."""

    def __init__(
        self, journal: Journal, caches: CacheProvider, seen: Record | None, growth: Growth, kept_bytes: int
    ) -> None:
        super().__init__(journal, caches, seen, growth)
        self.kept: Final = KeptRecords(kept_bytes)
        """The latest records, up to ``last``. After a takeover, the writer adds its own records."""

    def reset(self) -> None:
        super().reset()
        self.kept.clear()

    async def _apply_record(self, record: Record) -> None:
        await super()._apply_record(record)
        self.kept.add(record)
