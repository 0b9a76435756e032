"""The thread that makes RocksDB compact the key ranges in which rows were deleted. ``removals.py`` chooses
the ranges.

rocksdict releases the GIL while it flushes or compacts, and the thread holds no lock meanwhile. So
the engine never waits for this thread, even if the disk's syncs hang.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from quorate.shards.storage.store.batch import LOG, STATE
from quorate.shards.storage.store.reclaiming.removals import Removals, Span, TableFile
from quorate.shards.storage.store.reclaiming.scan_timing import ScanTiming
from quorate.shards.storage.store.space import DiskSpace

CHECK_INTERVAL_S: Final = 1.0
_PAUSE_FACTOR: Final = 20
"""After a compaction, the thread pauses for this multiple of the compaction's duration."""
_PAUSE_S_MAX: Final = 60.0
_URGENT_PAUSE_DIVISOR: Final = 8
"""The pause between compactions is divided by this number when compaction is urgent. It is urgent if the disk
is low on space, or if scans have spent more than ``_URGENT_LOST_S`` on skipping deleted rows."""
_URGENT_LOST_S: Final = 0.1


class Compactor(Protocol):
    """The operations of the database that the :class:`Reclaimer` needs."""

    def tables(self, family: int) -> Sequence[TableFile]:
        """Returns the table (SST) files of a column family. It returns the same list object until the set of
        files changes."""

    def compact(self, family: int, span: Span) -> bool:
        """Compacts the key range ``span`` of a column family, which frees the space of its deleted rows.
        Blocks. Returns False if that is not possible now."""

    def cancel(self) -> None:
        """Interrupts a running :meth:`compact`, and permanently stops RocksDB's background flushes and
        compactions. Call it only when the store closes."""


class Reclaimer:
    """Compacts, on a thread of its own, the key ranges of logs and states in which many rows were deleted.
    This frees disk space and speeds up scans."""

    def __init__(
        self,
        compactor: Compactor,
        space: DiskSpace,
        scans: ScanTiming,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self._compactor: Final = compactor
        self._space: Final = space
        self._scans: Final = scans
        self._now: Final = now
        self._lock: Final = threading.Lock()
        """Guards ``_removals`` and ``_is_compacting``."""
        self._removals: Final = {family: Removals(compactor.tables(family)) for family in (LOG, STATE)}
        self._is_compacting = False
        self._last_compacted_s: Final = dict.fromkeys(self._removals, now())
        self._pause_s = 0.0
        self._closed: Final = threading.Event()
        self._thread: Final = threading.Thread(target=self._run, name="store reclaimer", daemon=True)

    def start(self) -> None:
        """Starts the thread."""
        self._thread.start()

    def count_deletions(self, keys: list[bytes], ranges: Sequence[tuple[int, bytes, bytes]]) -> None:
        """Counts the deletions of a written batch, to decide later where to compact. ``keys`` are deleted
        keys of groups' states, and ``ranges`` are deleted key ranges, as (column family, begin, end)."""
        with self._lock:
            self._removals[STATE].add_keys(keys)
            for family, begin, end in ranges:
                if family in self._removals:
                    self._removals[family].add_range(begin, end)

    def close(self) -> None:
        """Stops the thread, and cancels any running compaction."""
        with self._lock:
            self._closed.set()
            is_compacting = self._is_compacting
        if is_compacting:
            self._compactor.cancel()
        if self._thread.is_alive():
            self._thread.join()

    def step(self) -> None:
        """Compacts one key range in each column family that needs it. Does nothing during the pause that
        follows each compaction. Blocks."""
        began_s = self._now()
        tables = [table for family in self._removals for table in self._compactor.tables(family)]
        self._space.table_bytes = sum([table.size for table in tables])
        is_urgent = self._space.is_low or self._scans.lost_s > _URGENT_LOST_S
        pause_s = self._pause_s / _URGENT_PAUSE_DIVISOR if is_urgent else self._pause_s
        if began_s < max(self._last_compacted_s.values()) + pause_s:
            return
        for family, removals in self._removals.items():
            span = self._choose_span(family)
            if span is None:
                continue
            is_done = self._compactor.compact(family, span)
            with self._lock:
                self._is_compacting = False
                if not is_done:
                    removals.add(span)
            if family == STATE:
                self._scans.lost_s = 0.0
            self._last_compacted_s[family] = ended_s = self._now()
            self._pause_s = min(_PAUSE_FACTOR * (ended_s - began_s), _PAUSE_S_MAX)

    def _choose_span(self, family: int) -> Span | None:
        removals, tables = self._removals[family], self._compactor.tables(family)
        with self._lock:
            if self._closed.is_set():
                return None
            removals.update_cell_bounds(tables)
            if self._space.is_low:
                span = removals.take_urgent(self._space.free)
            else:
                lost_s = self._scans.lost_s if family == STATE else 0.0
                spare = self._space.free - self._space.reserve if self._space.is_wanted else 0
                span = removals.take_if_worthwhile(
                    self._now() - self._last_compacted_s[family], lost_s, spare
                )
            self._is_compacting = span is not None
            return span

    def _run(self) -> None:
        while not self._closed.wait(CHECK_INTERVAL_S):
            self.step()
