"""Reads ahead for a query that gets a table's stored rows in order, as a kernel does for a file.

A listing gets each value from the row of the event that wrote it. Once a primitive outgrows the cache, each
value would cost a lookup in the store, which takes ten times as long as a step of a scan. Values that were
written in the order of the listing are adjacent, so one scan finds many of them. Values that were written
in another order still need a lookup each.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from quorate.primitives.host.rows.layout import prefix_end

RUN_MIN: Final = 8
"""How many lookups in one direction start a scan. Keys in random order almost never have such a run."""
WINDOW_ROWS_MIN: Final = 16
WINDOW_ROWS_MAX: Final = 512
WINDOW_BYTES_MAX: Final = 256 << 10

Scan = Callable[[bytes, bytes | None, bool], Iterator[tuple[bytes, bytes]]]
"""Iterates over the stored rows from a key to before another, in reverse if the flag is set."""


class ReadAhead:
    """The rows that one query has read ahead in the table with the key prefix ``prefix``. The store must
    not change while this object is in use."""

    __slots__ = ("_hits", "_is_reverse", "_last", "_prefix", "_run", "_run_min", "_scan", "_window")

    def __init__(self, prefix: bytes, scan: Scan) -> None:
        self._prefix: Final = prefix
        self._scan: Final = scan
        self._window: dict[bytes, bytes] = {}
        self._hits = 0
        """How many rows the query has taken from the window."""
        self._last = b""
        """The last key that was not in the window."""
        self._is_reverse = False
        self._run = 0
        self._run_min = RUN_MIN

    def get(self, key: bytes) -> bytes | None:
        """Returns the row with this full key, or None if the caller must look it up."""
        row = self._window.get(key)
        if row is not None:
            self._hits += 1
            return row
        is_reverse = key < self._last
        self._run = self._run + 1 if is_reverse == self._is_reverse else 1
        self._last, self._is_reverse = key, is_reverse
        if self._run < self._run_min:
            return None
        self._fill_window(key)
        return self._window.get(key)

    def _fill_window(self, key: bytes) -> None:
        # Keys may be in order and yet far apart. So the window grows only with the use of the previous one,
        # and each useless window doubles the wait for the next.
        rows_max = min(WINDOW_ROWS_MIN + 2 * self._hits, WINDOW_ROWS_MAX)
        self._run_min = 2 * self._run_min if self._window and not self._hits else RUN_MIN
        self._window = {}
        self._run = self._hits = size = 0
        if self._is_reverse:
            rows = self._scan(self._prefix, key + b"\x00", True)
        else:
            rows = self._scan(key, prefix_end(self._prefix), False)
        for stored_key, row in rows:
            self._window[stored_key] = row
            size += len(row)
            if len(self._window) == rows_max or size >= WINDOW_BYTES_MAX:
                break
