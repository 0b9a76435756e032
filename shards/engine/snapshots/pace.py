"""Limits how fast snapshots, backups and hashes of states go, so that clients are served meanwhile."""

from __future__ import annotations

from typing import Final

ROW_COST_BYTES: Final = 768
"""The cost of a row besides its size. Small rows take more time than their bytes do."""
_ARREARS_US: Final = 2000
"""So much of a delay is made up for, since a node does not wake up at the very microsecond."""


class Pace:
    """Decides when the next part is due."""

    __slots__ = ("_due_us", "_rate")

    def __init__(self, bytes_a_second: int) -> None:
        self._rate: Final = bytes_a_second
        self._due_us = 0

    def wait_ms(self, now_ms: int) -> int:
        """How long the next part has to wait; 0 if it is due."""
        return max(0, (self._due_us + 999) // 1000 - now_ms)

    def took(self, now_ms: int, size: int, rows: int = 0) -> None:
        """Counts a part with so many bytes. With its ``rows``, the pace also limits CPU time."""
        cost = size + rows * ROW_COST_BYTES
        self._due_us = max(self._due_us, now_ms * 1000 - _ARREARS_US) + cost * 1_000_000 // self._rate
