"""Decides when to try a write while RocksDB limits the write rate.

RocksDB limits writes to some number of bytes a second when compactions are behind. It refuses a write that
comes too early, and each refusal discards the credit that has built up. A large batch that is tried again
every few milliseconds would never succeed. So this module mirrors RocksDB's credit calculation, and a write
is tried only when it will be accepted.

RocksDB charges each write the size of the previous write, even if the previous write was refused.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

REFILL_S: Final = 0.001
"""RocksDB adds credit at most this often."""


class WritePacer:
    """Tracks how many bytes RocksDB's write throttle would accept now. The estimate is never higher than
    RocksDB's own value."""

    __slots__ = ("_charge", "_clock", "_credit", "_is_throttled", "_rate", "_refill_at")

    def __init__(self, clock: Callable[[], float], rate: Callable[[], int | None]) -> None:
        """``clock`` is monotonic, in seconds. ``rate`` returns the current limit in bytes a second: 0 while
        RocksDB accepts no writes, None if there is no limit."""
        self._clock: Final = clock
        self._rate: Final = rate
        self._is_throttled = False
        """Whether RocksDB has refused a write since it began to limit the write rate."""
        self._charge = 0
        """The credit that the next write needs. RocksDB charges each write the size of the previous write."""
        self._credit = 0.0
        """The bytes of write credit that are left from the last refill."""
        self._refill_at = 0.0

    def can_write(self) -> bool:
        """Whether RocksDB's write throttle is expected to accept the next write now. Always True until
        RocksDB has refused a write."""
        if self._is_throttled:
            rate = self._rate()
            if rate is not None:
                return rate > 0 and self._credit + self._accrued_credit(rate) >= self._charge
            self._is_throttled = False
        return True

    def on_write_accepted(self, size: int) -> None:
        """Updates the estimate of RocksDB's write throttle, after RocksDB has accepted a write of ``size``
        bytes."""
        if self._is_throttled:
            if self._credit < self._charge:
                self._credit += self._accrued_credit(self._rate())
                self._refill_at = self._clock() + REFILL_S
            self._credit = max(0.0, self._credit - self._charge)
        self._charge = size

    def on_write_refused(self, size: int) -> None:
        """Records that RocksDB's write throttle has refused a write of ``size`` bytes, and estimates when to
        retry."""
        rate = self._rate()
        refill_start = self._clock() + REFILL_S
        if self._is_throttled:
            refill_start = max(refill_start, self._refill_at)
        self._refill_at = refill_start + (self._charge / rate if rate else 0.0)
        self._credit = 0.0
        self._charge = size
        self._is_throttled = True

    def _accrued_credit(self, rate: int | None) -> float:
        return max(0.0, self._clock() - self._refill_at) * (rate or 0)
