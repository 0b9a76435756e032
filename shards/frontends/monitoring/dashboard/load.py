"""Computes the throughput and latency of the whole cluster, second by second, from the statistics that its
nodes record."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

from quorate.shards.replica.telemetry.counts import BOUNDS_US

SECONDS_KEPT: Final = 300
DISPLAY_DELAY_S: Final = 3
"""The statistics for a second are shown with a delay of this many seconds, so that all nodes have time to
report them."""
_BUCKETS: Final = len(BOUNDS_US) + 1


class _Second:
    __slots__ = ("calls", "refused")

    def __init__(self) -> None:
        self.calls: Final = [0.0] * _BUCKETS
        self.refused = 0.0


class ClusterLoad:
    """Sums the per-second call statistics that the nodes report."""

    def __init__(self) -> None:
        self._seconds: Final[dict[int, _Second]] = {}

    def add(self, now_s: float, seconds: Sequence[Sequence[Any]]) -> None:
        """Adds a node's newest per-second statistics, given oldest first. The last entry ended at about
        ``now_s``."""
        end = now_s
        for _, span_ms, calls, refused in reversed(seconds):
            begin = end - span_ms / 1000
            if begin < now_s - SECONDS_KEPT - DISPLAY_DELAY_S:
                break
            self._spread(begin, end, calls, refused)
            end = begin
        for second in [second for second in self._seconds if second < now_s - SECONDS_KEPT - DISPLAY_DELAY_S]:
            del self._seconds[second]

    def _spread(self, begin: float, end: float, calls: Sequence[int], refused: int) -> None:
        """Divides one reported interval among the clock seconds that it overlaps, since each node's intervals
        start at a different time."""
        for second in range(math.floor(begin), math.ceil(end)):
            share = (min(end, second + 1) - max(begin, second)) / (end - begin)
            totals = self._seconds.setdefault(second, _Second())
            for bucket, count in enumerate(calls):
                if count:
                    totals.calls[bucket] += count * share
            totals.refused += refused * share

    def rows(self, now_s: float) -> dict[int, list[float | None]]:
        """Returns a row for each complete second: the number of calls, their median and 99th percentile
        latency in milliseconds, and the number of refusals."""
        return {
            second: [
                round(sum(totals.calls), 1),
                quantile(totals.calls, 0.5),
                quantile(totals.calls, 0.99),
                round(totals.refused, 1),
            ]
            for second, totals in sorted(self._seconds.items())
            if second <= now_s - DISPLAY_DELAY_S
        }


def quantile(buckets: Sequence[float], share: float) -> float | None:
    """Returns the latency quantile ``share`` in milliseconds, for example the median for 0.5. It interpolates
    within the histogram's ``buckets``. Returns None if there are no calls."""
    total = sum(buckets)
    if total < 0.5:
        return None
    left = total * share
    for bucket, count in enumerate(buckets):
        if count and left <= count:
            low = BOUNDS_US[bucket - 1] if bucket else 0
            high = BOUNDS_US[bucket] if bucket < len(BOUNDS_US) else low * 2
            return round((low + (high - low) * left / count) / 1000, 2)
        left -= count
    return round(BOUNDS_US[-1] / 500, 2)
