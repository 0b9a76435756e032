"""Throughput and latency of the whole cluster, second by second, from the journals of its nodes."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

from quorate.shards.replica.telemetry.counts import BOUNDS_US

SECONDS_KEPT: Final = 300
LATE_S: Final = 3
"""A second is shown when it is over for so long. By then the journals of all nodes have it."""
_BUCKETS: Final = len(BOUNDS_US) + 1


class _Second:
    __slots__ = ("calls", "refused")

    def __init__(self) -> None:
        self.calls: Final = [0.0] * _BUCKETS
        self.refused = 0.0


class Load:
    """Adds up what the nodes tell."""

    def __init__(self) -> None:
        self._seconds: Final[dict[int, _Second]] = {}

    def add(self, now_s: float, seconds: Sequence[Sequence[Any]]) -> None:
        """Adds the newest entries of a node's journal, in order. The last one ended at about ``now_s``."""
        end = now_s
        for _, span_ms, calls, refused in reversed(seconds):
            begin = end - span_ms / 1000
            if begin < now_s - SECONDS_KEPT - LATE_S:
                break
            self._spread(begin, end, calls, refused)
            end = begin
        for second in [second for second in self._seconds if second < now_s - SECONDS_KEPT - LATE_S]:
            del self._seconds[second]

    def _spread(self, begin: float, end: float, calls: Sequence[int], refused: int) -> None:
        """Divides an entry among the seconds that it covers. It begins at another time on each node."""
        for second in range(math.floor(begin), math.ceil(end)):
            share = (min(end, second + 1) - max(begin, second)) / (end - begin)
            one = self._seconds.setdefault(second, _Second())
            for at, count in enumerate(calls):
                if count:
                    one.calls[at] += count * share
            one.refused += refused * share

    def shown(self, now_s: float) -> dict[int, list[float | None]]:
        """By second: calls, their median and 99th percentile in milliseconds, and refusals."""
        return {
            second: [
                round(sum(one.calls), 1),
                quantile(one.calls, 0.5),
                quantile(one.calls, 0.99),
                round(one.refused, 1),
            ]
            for second, one in sorted(self._seconds.items())
            if second <= now_s - LATE_S
        }


def quantile(buckets: Sequence[float], share: float) -> float | None:
    """The duration in milliseconds that this share of the calls does not exceed, by interpolation within a
    bucket; None without calls."""
    total = sum(buckets)
    if total < 0.5:
        return None
    left = total * share
    for at, count in enumerate(buckets):
        if count and left <= count:
            low = BOUNDS_US[at - 1] if at else 0
            high = BOUNDS_US[at] if at < len(BOUNDS_US) else low * 2
            return round((low + (high - low) * left / count) / 1000, 2)
        left -= count
    return round(BOUNDS_US[-1] / 500, 2)
