"""A model of ``schema.sql`` on a primary with one replica. Each statement takes effect at one instant."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.bench.verify.world.clock import Heap
from quorate.shards.storage.database.journal import JournalError, JournalState, NoJournal, Record, Report
from quorate.shards.storage.database.steps import RECORD_OVERHEAD_BYTES

SINCE_RECORDS: Final = 4000


class Row(NamedTuple):
    """A record, together with the journal's state just after the record was committed. Because each row
    carries this state, a failover that drops rows also undoes the deletions that those rows caused."""

    record: Record
    written_ms: int
    first: int
    """The sequence number of the oldest record that is not deleted."""
    began: int
    """The sequence number of the record at which the latest copy of the store began. That copy may be
    incomplete."""
    total: int
    """The bytes of all records so far."""


class _StoredReport(NamedTuple):
    report: Report
    written_ms: int
    behind: int
    """The sequence number of the newest record when the report was written."""


class Server:
    """A model of one database schema. It holds the journal and the status reports of the processes."""

    def __init__(self, heap: Heap) -> None:
        self._heap: Final = heap
        self.rows: list[Row] = []
        """All rows, including deleted ones. Record ``n`` is at index ``n - 1``."""
        self.timeline = 1
        self.replicated = 0
        """The sequence number of the newest record that the synchronous replica has."""
        self.old_histories: Final[list[list[Row]]] = []
        """The rows of each previous primary that had more records than its successor."""
        self._reports: dict[bytes, _StoredReport] = {}

    @property
    def head(self) -> Record:
        """The newest record."""
        return self._newest().record

    def _newest(self) -> Row:
        if not self.rows:
            raise NoJournal("the schema has no journal")
        return self.rows[-1]

    # --- Statements ---------------------------------------------------------------------------------

    def create(self, first: Record) -> None:
        """Creates the journal with its first record. Does nothing if another process has already created
        it."""
        if not self.rows:
            record = first._replace(timeline=self.timeline)
            self.rows.append(Row(record, self._heap.now_ms, 1, 1, len(first.body) + RECORD_OVERHEAD_BYTES))
            self.replicated = 1

    def append(self, record: Record, previous_writer: bytes, timeline: int) -> None:
        """Models the SQL function ``journal_append``, except for its wait for the replica."""
        newest = self._newest()
        if timeline != self.timeline:
            raise JournalError("the database has failed over")
        head = newest.record
        if head.seq != record.seq - 1 or head.writer != previous_writer:
            raise JournalError("the journal does not end with the record that this process expects")
        first = max(newest.first, self._oldest_needed_seq(record))
        total = newest.total + len(record.body) + RECORD_OVERHEAD_BYTES
        began = record.seq if record.turns else newest.began
        self.rows.append(Row(record, self._heap.now_ms, first, began, total))

    def _oldest_needed_seq(self, record: Record) -> int:
        """Returns the sequence number at which the second-newest complete copy of the store begins. Earlier
        records can be deleted. The real database spreads that deletion over several appends."""
        return self.rows[record.base - 2].record.base if record.base > 1 else 0

    def since(self, seq: int, count: int = SINCE_RECORDS) -> list[Record]:
        """Models the SQL function ``journal_since``. Returns at most ``count`` records."""
        start = max(seq, self._newest().first) - 1
        records = (row.record for row in self.rows[start : start + count])
        return [one._replace(body=one.body if one.seq > seq else b"", turns=False) for one in records]

    def look(self, report: Report | None = None, forget: Sequence[bytes] = ()) -> JournalState:
        """Models the SQL function ``journal_look``: stores ``report``, deletes the reports in ``forget``, and
        returns the journal's state."""
        newest, now_ms, rows = self._newest(), self._heap.now_ms, self.rows
        if report is not None:
            lag_ms = now_ms - rows[report.applied].written_ms if report.applied < len(rows) else 0
            self._reports[report.id] = _StoredReport(report._replace(lag_ms=lag_ms), now_ms, len(rows))
        for report_id in forget:
            self._reports.pop(report_id, None)
        size = newest.total - (rows[newest.first - 2].total if newest.first > 1 else 0)
        return JournalState(
            newest.record._replace(body=b"", turns=False),
            now_ms - newest.written_ms,
            self.timeline,
            is_copy=False,
            size=size,
            reports=[
                stored.report._replace(silent_ms=now_ms - stored.written_ms)
                for stored in self._reports.values()
            ],
        )

    # --- Failovers ----------------------------------------------------------------------------------

    @property
    def last_takeover(self) -> int:
        """The sequence number of the current writer's first record."""
        writer = self.head.writer
        return next(row.record.seq for row in self.rows if row.record.writer == writer)

    def fail_over(self, last: int) -> None:
        """Promotes a replica that has everything up to record ``last``."""
        self.timeline += 1
        self.replicated = last
        if last < len(self.rows):
            self.old_histories.append(self.rows)
            self.rows = self.rows[:last]
            self._reports = {key: one for key, one in self._reports.items() if one.behind < last}

    def restore_primary(self, rows: list[Row]) -> None:
        """Makes the server that wrote the last of these rows the primary again, with exactly these rows."""
        self.rows, self.replicated, self.timeline = list(rows), len(rows), rows[-1].record.timeline
        self._reports.clear()


def contains(rows: Sequence[Row], record: Record) -> bool:
    """Whether ``rows`` contains ``record``. If so, ``rows`` also contains all the records before it."""
    return record.seq <= len(rows) and rows[record.seq - 1].record.writer == record.writer
