"""A model of ``schema.sql`` on a primary with one replica. Each statement takes effect at one instant."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, islice
from typing import Final, NamedTuple

from quorate.bench.world.clock import Heap
from quorate.shards.database.journal import JournalError, Look, NoJournal, Record, Report
from quorate.shards.database.steps import RECORD_BYTES

SINCE_RECORDS: Final = 4000


class Row(NamedTuple):
    """A record, and the journal's parts after its commit. A failover thus takes truncations back, too."""

    record: Record
    written_ms: int
    closed: tuple[range, ...]
    """The records in former parts that are not freed."""
    first: int
    """The first record of the present part."""
    total: int
    """The bytes of all records so far."""


class _Stored(NamedTuple):
    report: Report
    written_ms: int
    behind: int
    """The newest record at that time."""


class Server:
    """The journal and the reports of one schema."""

    def __init__(self, heap: Heap) -> None:
        self._heap: Final = heap
        self.rows: list[Row] = []
        """Record ``n`` is at ``n - 1``, even if its part is freed."""
        self.timeline = 1
        self.replicated = 0
        """The newest record that a synchronous replica has."""
        self.former: Final[list[list[Row]]] = []
        """The rows of former primaries that had more than their successors."""
        self.dumps: Final[list[set[int]]] = []
        """For each running dump, the first records of the parts that it has locked."""
        self._reports: dict[bytes, _Stored] = {}

    @property
    def head(self) -> Record:
        """The newest record."""
        return self._newest().record

    def _newest(self) -> Row:
        if not self.rows:
            raise NoJournal("the schema has no journal")
        return self.rows[-1]

    def parts(self) -> list[range]:
        """The records of each part that has any."""
        newest = self._newest()
        return [*newest.closed, range(newest.first, len(self.rows) + 1)]

    # --- Statements ---------------------------------------------------------------------------------

    def create(self, first: Record) -> None:
        """If another process was quicker, its journal stays."""
        if not self.rows:
            record = first._replace(timeline=self.timeline)
            self.rows.append(Row(record, self._heap.now_ms, (), 1, len(first.body) + RECORD_BYTES))
            self.replicated = 1

    def append(self, record: Record, former: bytes, timeline: int) -> None:
        """``journal_append``, up to the wait for the replica."""
        newest = self._newest()
        if timeline != self.timeline:
            raise JournalError("the database has failed over")
        head = newest.record
        if head.seq != record.seq - 1 or head.writer != former:
            raise JournalError("the journal does not end with the record that this process expects")
        closed, first = newest.closed, newest.first
        if record.turns:
            closed, first = (*self._kept(closed, record.base), range(first, record.seq)), record.seq
        elif newest.written_ms // 1000 != self._heap.now_ms // 1000:
            closed = self._kept(closed, self.rows[first - 1].record.base)
        total = newest.total + len(record.body) + RECORD_BYTES
        self.rows.append(Row(record, self._heap.now_ms, closed, first, total))

    def _kept(self, parts: tuple[range, ...], needed: int) -> tuple[range, ...]:
        """The parts that ``journal_free`` leaves."""
        locked = {first for dump in self.dumps for first in dump}
        return tuple(part for part in parts if part[-1] >= needed or part.start in locked)

    def since(self, seq: int, count: int = SINCE_RECORDS) -> list[Record]:
        """``journal_since``, with at most ``count`` records."""
        numbers = chain.from_iterable(range(max(seq, part.start), part.stop) for part in self.parts())
        records = (self.rows[number - 1].record for number in islice(numbers, count))
        return [one._replace(body=one.body if one.seq > seq else b"", turns=False) for one in records]

    def look(self, report: Report | None = None, forget: Sequence[bytes] = ()) -> Look:
        """``journal_look``."""
        newest, now_ms, rows = self._newest(), self._heap.now_ms, self.rows
        if report is not None:
            lag_ms = now_ms - rows[report.applied].written_ms if report.applied < len(rows) else 0
            self._reports[report.id] = _Stored(report._replace(lag_ms=lag_ms), now_ms, len(rows))
        for gone in forget:
            self._reports.pop(gone, None)
        size = sum(rows[part[-1] - 1].total - (rows[part[0] - 2].total if part[0] > 1 else 0)
                   for part in self.parts())
        return Look(
            newest.record._replace(body=b"", turns=False), now_ms - newest.written_ms, self.timeline, False,
            size, [one.report._replace(silent_ms=now_ms - one.written_ms) for one in self._reports.values()],
        )

    # --- Failovers ----------------------------------------------------------------------------------

    @property
    def last_takeover(self) -> int:
        """The first record of the last writer."""
        writer = self.head.writer
        return next(row.record.seq for row in self.rows if row.record.writer == writer)

    def fail_over(self, last: int) -> None:
        """Promotes a replica that has everything up to record ``last``."""
        self.timeline += 1
        self.replicated = last
        if last < len(self.rows):
            self.former.append(self.rows)
            self.rows = self.rows[:last]
            self._reports = {key: one for key, one in self._reports.items() if one.behind < last}

    def bring_back(self, rows: list[Row]) -> None:
        """Makes the server primary again on which the last of these rows was written."""
        self.rows, self.replicated, self.timeline = list(rows), len(rows), rows[-1].record.timeline
        self._reports.clear()


def contains(rows: Sequence[Row], record: Record) -> bool:
    """Whether the rows have that record. Then they also have all that came before it."""
    return record.seq <= len(rows) and rows[record.seq - 1].record.writer == record.writer
