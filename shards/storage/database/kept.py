"""The latest records of the journal, which a process keeps for a database that loses them in a failover.

A standby process keeps the records that it reads, too. It may take over while PostgreSQL's replica lags, as
in a rolling restart. If that replica is then promoted, it lacks records of the previous writer.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from quorate.shards.storage.database.follower import Caches, Follower
from quorate.shards.storage.database.growth import Growth
from quorate.shards.storage.database.journal import Journal, Record
from quorate.shards.storage.database.steps import RECORD_BYTES

KEPT_BYTES: Final = 64 << 20


class KeptRecords:
    """Consecutive records of any writer. The oldest is never sent again: it marks where the others begin."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes: Final = limit_bytes
        self._records: Final[deque[Record]] = deque()
        self._bytes = 0
        """The size of all but the oldest."""

    def __iter__(self) -> Iterator[Record]:
        return iter(self._records)

    def add(self, record: Record) -> None:
        """Keeps the next record, and drops old ones beyond the limit."""
        records = self._records
        if records:
            self._bytes += len(record.body) + RECORD_BYTES
        records.append(record)
        while self._bytes > self._limit_bytes:
            records.popleft()
            self._bytes -= len(records[0].body) + RECORD_BYTES

    def clear(self) -> None:
        """Drops all records."""
        self._records.clear()
        self._bytes = 0

    def writer_of(self, seq: int) -> bytes | None:
        """The writer of record ``seq``, or the last writer for a later one. None if it is not kept."""
        records = self._records
        at = seq - records[0].seq
        return None if at < 0 else records[min(at, len(records) - 1)].writer


class KeepingFollower(Follower):
    """The follower of a process that may take over."""

    def __init__(
        self, journal: Journal, caches: Caches, seen: Record | None, growth: Growth, kept_bytes: int
    ) -> None:
        super().__init__(journal, caches, seen, growth)
        self.kept: Final = KeptRecords(kept_bytes)
        """The records up to ``last``. After a takeover, the writer adds its own."""

    def reset(self) -> None:
        super().reset()
        self.kept.clear()

    async def _take(self, record: Record) -> None:
        await super()._take(record)
        self.kept.add(record)
