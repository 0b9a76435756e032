"""Estimates the time that scans lose on skipping removed rows. An estimate is needed because rocksdict does
not report how many rows an iterator skips."""

from __future__ import annotations

from time import perf_counter, thread_time
from typing import Final

from quorate.shards.storage.store.cursors import DatabaseIterator

SCANS_PER_SAMPLE: Final = 13
"""One in this many scans is timed. The number is prime, so that scans which alternate in a fixed pattern are
all sampled."""
_SLOW_S: Final = 0.0002
"""An iterator step that takes longer than this counts as time lost on removed rows. A step to an adjacent row
takes about a microsecond."""


class ScanTiming:
    """Times a sample of a store's scans, to estimate how much time scans lose on skipping deleted rows."""

    __slots__ = ("_scans", "lost_s")

    def __init__(self) -> None:
        self._scans = 0
        self.lost_s = 0.0
        """The estimated seconds that all scans have spent on skipping removed rows. The reclaimer resets it
        after a compaction."""

    def wrap_if_sampled(self, iterator: DatabaseIterator) -> DatabaseIterator:
        """The iterator for a new scan: ``iterator`` itself, or a wrapper that times it."""
        self._scans += 1
        return iterator if self._scans % SCANS_PER_SAMPLE else _TimedIterator(iterator, self)


class _TimedIterator:
    __slots__ = ("_cpu_s", "_iterator", "_timing")

    def __init__(self, iterator: DatabaseIterator, timing: ScanTiming) -> None:
        self._iterator: Final = iterator
        self._timing: Final = timing
        self._cpu_s = thread_time()

    def valid(self) -> bool:
        return self._iterator.valid()

    def status(self) -> None:
        self._iterator.status()

    def key(self) -> bytes | None:
        return self._iterator.key()

    def value(self) -> bytes:
        return self._iterator.value()

    def seek(self, key: bytes) -> None:
        began_s = perf_counter()
        self._iterator.seek(key)
        self._record_step(began_s)

    def seek_for_prev(self, key: bytes) -> None:
        began_s = perf_counter()
        self._iterator.seek_for_prev(key)
        self._record_step(began_s)

    def next(self) -> None:
        began_s = perf_counter()
        self._iterator.next()
        self._record_step(began_s)

    def prev(self) -> None:
        began_s = perf_counter()
        self._iterator.prev()
        self._record_step(began_s)

    def _record_step(self, began_s: float) -> None:
        elapsed_s = perf_counter() - began_s
        if elapsed_s > _SLOW_S:
            # Count only CPU time, not waits for the disk or a CPU. The CPU clock is too slow to read at each
            # step, so it is read only after slow steps.
            before_s, self._cpu_s = self._cpu_s, thread_time()
            self._timing.lost_s += SCANS_PER_SAMPLE * max(0.0, min(elapsed_s, self._cpu_s - before_s))
