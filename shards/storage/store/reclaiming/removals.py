"""Counts where a column family has removed rows, and decides which keys are worth a compaction.

A removal only writes a tombstone. The row keeps its space, and scans step over both, until a compaction drops
them. RocksDB compacts when much was written, never because much was removed.

The first keys of the tables divide all keys into *cells*, and each cell counts its removed rows. A compaction
covers the cell with the most removed rows, and its neighbours. The bytes that the compaction rewrites must
fit into a budget. Otherwise a few removals would make the store rewrite its tables all day. The budget grows
with the removed rows, with the time that scans lose on them, and with the time since the last compaction.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.shards.storage.store.layout import KEYS_END

TABLE_BYTES: Final = 16 << 20
"""The size of the tables that a compaction writes."""
ROWS_MIN: Final = 500
"""A key range with fewer removed rows than this is compacted only on a full disk. A scan skips this many
removed rows in about 0.1 ms."""
RANGE_ROWS: Final = 128
"""A range deletion is counted as this many removed rows. It also adds ``_CELL_ROWS`` for each cell (a table's
key range) that it covers entirely."""
_UPPER_LEVELS: Final = (0, 1)
"""The levels of RocksDB whose tables overlap, so that any compaction may rewrite them all."""
_NEIGHBOURS: Final = 8
"""A compaction covers the cell (a table's key range) with the most removed rows, and up to this many cells on
each side. So it lasts only seconds."""

# The three parts of a compaction's budget, in bytes that it may rewrite. The budget grows with each removed
# row, with each second since the last compaction, and with each second that scans have lost on removed rows.
_BYTES_PER_ROW: Final = 1 << 10
_BYTES_PER_SECOND: Final = 128 << 10
_BYTES_PER_LOST_SECOND: Final = 256 << 20
_CELL_ROWS: Final = 2 * TABLE_BYTES // _BYTES_PER_ROW
"""The number of removed rows to assume for a cell (a table's key range) that was deleted entirely. This
number gives the compaction enough budget to rewrite two tables."""


class TableFile(NamedTuple):
    """Describes one of RocksDB's table (SST) files: its level, key range, size and number of tombstones."""

    name: str
    level: int
    first: bytes
    last: bytes
    size: int
    tombstones: int


class Span(NamedTuple):
    """A key range, ``begin <= key < end``, and an estimate of how many rows were deleted in it."""

    begin: bytes
    end: bytes
    rows: float


class Removals:
    """Counts the deleted rows of one column family that still take up space. It keeps a count for each key
    range, and chooses the range to compact next."""

    __slots__ = ("_bounds", "_rows", "_tables")

    def __init__(self, tables: Sequence[TableFile]) -> None:
        """Initializes the counts of deleted rows from the deletion markers (tombstones) that RocksDB's
        existing table files contain."""
        self._tables: Sequence[TableFile] = ()
        self._bounds: list[bytes] = [b"", KEYS_END]
        self._rows: dict[int, float] = {}
        """The estimated number of removed rows in each cell. Cell ``n`` has the keys with
        ``_bounds[n - 1] <= key < _bounds[n]``."""
        self.update_cell_bounds(tables)
        for table in tables:
            if table.tombstones:
                self.add(Span(table.first, table.last + b"\0", float(table.tombstones)))

    def update_cell_bounds(self, tables: Sequence[TableFile]) -> None:
        """Deleted rows are counted by key range. This method realigns those ranges, so that they begin at the
        first keys of the current table files. The existing counts are spread over the new ranges."""
        if tables is self._tables:
            return
        old_bounds, old_counts = self._bounds, self._rows
        self._tables = tables
        self._bounds = sorted({b"", KEYS_END, *[table.first for table in tables if table.level]})
        self._rows = {}
        for cell, rows in old_counts.items():
            self.add(Span(old_bounds[cell - 1], old_bounds[cell], rows))

    def add_keys(self, keys: list[bytes]) -> None:
        """Adds each deleted key to the count of deleted rows in its key range. Sorts ``keys`` in place."""
        keys.sort()
        start = 0
        while start < len(keys):
            cell = bisect_right(self._bounds, keys[start])
            end = bisect_left(keys, self._bounds[cell], start)
            self._add_to_cell(cell, float(end - start))
            start = end

    def add_range(self, begin: bytes, end: bytes) -> None:
        """Adds an estimate to the counts of deleted rows, for a deletion of all keys from ``begin`` to before
        ``end``."""
        inner_cells = max(0, len(self._cells_in_range(begin, end)) - 2)
        self.add(Span(begin, end, float(RANGE_ROWS + inner_cells * _CELL_ROWS)))

    def add(self, span: Span) -> None:
        """Adds ``span.rows`` to the counts of deleted rows, spread evenly over the table files' key ranges
        that ``span`` overlaps."""
        cells = self._cells_in_range(span.begin, span.end)
        for cell in cells:
            self._add_to_cell(cell, span.rows / len(cells))

    def take_if_worthwhile(self, waited_s: float, lost_s: float, spare: int = 0) -> Span | None:
        """Chooses the key range with the most deleted rows. If compacting that range is worth the cost,
        resets its counts and returns it. Otherwise returns None.

        The bytes to rewrite must fit into a budget. The budget grows with the number of deleted rows, with
        ``waited_s`` and with ``lost_s``. ``waited_s`` is the time since the last compaction. ``lost_s`` is
        the time that scans have since spent on skipping deleted rows. The budget is at least ``spare``. That
        value is positive only while a copy waits for disk space, and is the number of bytes that a compaction
        can use without filling the disk.
        """
        span = self._find_densest_span()
        if span is None or (span.rows < ROWS_MIN and spare <= 0):
            return None
        budget_bytes = (
            span.rows * _BYTES_PER_ROW + waited_s * _BYTES_PER_SECOND + lost_s * _BYTES_PER_LOST_SECOND
        )
        budget_bytes = max(budget_bytes if span.rows >= ROWS_MIN else 0.0, float(spare))
        lower_bytes = sum(
            [table.size for table in tables_in(span, self._tables) if table.level not in _UPPER_LEVELS]
        )
        return self._clear_counts(span) if budget_bytes >= self._upper_bytes() + lower_bytes else None

    def take_urgent(self, free_bytes: int) -> Span | None:
        """Chooses what to compact when the disk is nearly full. Returns the key range with the most deleted
        rows, and resets that range's count. One deleted row is enough, since the row may be large. Returns
        None if no rows were deleted. Also returns None if only a few rows were deleted and the compaction may
        need more than ``free_bytes``."""
        span = self._find_densest_span()
        if span is None or (span.rows < RANGE_ROWS and self._upper_bytes() > free_bytes):
            return None
        return self._clear_counts(span)

    def _upper_bytes(self) -> int:
        return sum([table.size for table in self._tables if table.level in _UPPER_LEVELS])

    def _find_densest_span(self) -> Span | None:
        row_counts = self._rows
        if not row_counts:
            return None
        densest_cell = max([(rows, cell) for cell, rows in row_counts.items()])[1]
        nearby_cells = [
            cell
            for cell in range(densest_cell - _NEIGHBOURS, densest_cell + _NEIGHBOURS + 1)
            if cell in row_counts
        ]
        return Span(
            self._bounds[nearby_cells[0] - 1],
            self._bounds[nearby_cells[-1]],
            sum([row_counts[cell] for cell in nearby_cells]),
        )

    def _clear_counts(self, span: Span) -> Span:
        for cell in self._cells_in_range(span.begin, span.end):
            self._rows.pop(cell, None)
        return span

    def _cells_in_range(self, begin: bytes, end: bytes) -> list[int]:
        bounds = self._bounds
        return list(range(bisect_right(bounds, begin), bisect_left(bounds, min(end, KEYS_END)) + 1))

    def _add_to_cell(self, cell: int, rows: float) -> None:
        self._rows[cell] = self._rows.get(cell, 0.0) + rows


def tables_in(span: Span, tables: Sequence[TableFile]) -> list[TableFile]:
    """The table files that overlap the key range ``span``."""
    return [table for table in tables if table.first < span.end and table.last >= span.begin]
