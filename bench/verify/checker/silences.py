"""Finds a watch that falls silent while its group has a majority.

A history does not show the network. But a group that acknowledges one write after another has a majority. So
a watch is too late if it delivers a change only after the change's partition has taken writes for a long
time. The check is by partition, because one silent partition hides behind the events of the others.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.events import Change, Event

SILENCE_MS: Final = 10_000
"""The longest silence that Quorate's own tests allow."""
OUTAGE_US: Final = 3_000_000
"""If a partition acknowledges no write for this long, it may have lacked a majority."""


class Silences:
    """The times at which the partitions of one object acknowledged writes."""

    def __init__(
        self,
        changes: Mapping[str, Sequence[Change]],
        placed: Mapping[tuple[int, str], Change],
        partitions: Mapping[str, int],
    ) -> None:
        """``changes`` and ``partitions`` are by key. ``placed`` has the changes whose revision is known."""
        self._placed: Final = placed
        self._writers: Final[dict[tuple[str, str], list[Change]]] = {}
        self._acknowledged_us: Final[dict[int, list[int]]] = {}
        for key, partition in partitions.items():
            for change in changes.get(key, ()):
                self._writers.setdefault((key, change.value), []).append(change)
                if change.call.end_us is not None:
                    self._acknowledged_us.setdefault(partition, []).append(change.call.end_us)
        for times in self._acknowledged_us.values():
            times.sort()

    def find(self, event: Event, opened: Call, limit_us: int) -> tuple[Call, int] | None:
        """If ``event`` came too late, returns the write that caused it, and the microseconds for which the
        partition worked meanwhile. ``opened`` is the call that began the watch."""
        cause = self._placed.get(event.place)
        if cause is None and len(writers := self._writers.get((event.key, event.value), [])) == 1:
            cause = writers[0]
        if cause is None or cause.call.end_us is None or event.call.end_us is None:
            return None
        times = self._acknowledged_us[event.partition]
        first = bisect_left(times, max(cause.call.end_us, opened.end_us or 0))
        since_us = last_us = -OUTAGE_US - 1
        worked_us = 0
        for time_us in times[first : bisect_left(times, event.call.end_us)]:
            if time_us - last_us > OUTAGE_US:
                since_us = time_us
            last_us, worked_us = time_us, max(worked_us, time_us - since_us)
        return (cause.call, worked_us) if worked_us >= limit_us else None
