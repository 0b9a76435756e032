"""Limits the rate of snapshots, backups and state hashing, so that clients are still served while they
run."""

from __future__ import annotations

from typing import Final

ROW_COST_BYTES: Final = 768
"""The rate limit charges this many extra bytes for each row, since small rows take more CPU time than their
size suggests."""
_CATCH_UP_US: Final = 2000
"""If work starts late, it may exceed the rate limit to make up for at most this much lost time. This is
needed because a node never wakes exactly on time."""


class Pace:
    """A limit in bytes per second for work that is done in parts: transferring a snapshot or a backup, or
    hashing a replica's state."""

    __slots__ = ("_due_us", "_rate")

    def __init__(self, bytes_per_second: int) -> None:
        self._rate: Final = bytes_per_second
        self._due_us = 0

    def wait_ms(self, now_ms: int) -> int:
        """Returns the milliseconds until the rate limit allows more data to be processed; 0 if it does
        now."""
        return max(0, (self._due_us + 999) // 1000 - now_ms)

    def charge(self, now_ms: int, size: int, rows: int = 0) -> None:
        """Counts ``size`` processed bytes toward the rate limit. Each of the ``rows`` in that data counts as
        ``ROW_COST_BYTES`` extra, which limits the CPU time for many small rows."""
        cost = size + rows * ROW_COST_BYTES
        self._due_us = max(self._due_us, now_ms * 1000 - _CATCH_UP_US) + cost * 1_000_000 // self._rate
