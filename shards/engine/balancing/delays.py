"""Measures how long this node waits for its disk and for a CPU, and reports that to the leader of group 0.

Neither measurement may grow merely because the node is busy: moving a busy node's leaderships would only make
the next node look slow. So the time that the process spends on its own work is subtracted from both.

The wait for a CPU is measured in two ways, and the larger result is used. The kernel counts the wait, but
only on Linux, and not while the process or its virtual machine is stopped. The lateness of the engine's ticks
also shows the wait, even in those cases.

A report is ``sync_ms u32 | waiting u16 | running u16`` for each recent period. It carries the whole history,
so that a new leader of group 0 can identify slow nodes at once. That matters because a slow node itself
causes leader changes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.primitives.errors import ProtocolError
from quorate.shards.replica.interfaces.surroundings import Process

PERIOD_MS: Final = 5000
PERIODS: Final = 6
"""The number of recent periods that a report contains."""
_PERIOD: Final = struct.Struct(">IHH")
_LONG_STALL_MS: Final = 50
"""A stall of at least this length is counted twice. A stall is only measured from the time at which a tick
was due, and on average half of it has passed by then."""
_LATENESS_FACTOR: Final = 4
"""The average lateness of a tick is multiplied by this factor, and then subtracted from the measured sync
time. The factor is 4 because a tick is late by half an engine round on average, while the engine notices the
end of a sync up to two rounds late."""


class Period(NamedTuple):
    """A node's disk latency, waiting time for a CPU, and CPU use, measured over ``PERIOD_MS``."""

    sync_ms: int
    """The median time of a sync."""
    waiting: int
    """The time in which the node waited for a CPU, in thousandths of the period."""
    running: int
    """The node's CPU time, in thousandths of the period."""


class DelayMeter:
    """Measures this node's CPU and disk latency. It samples each tick, and at most one sync between two
    ticks."""

    def __init__(self, now_ms: int, process: Process, report: Callable[[int, bytes], None]) -> None:
        """``report`` is called every ``PERIOD_MS`` with the current time and the encoded recent measurements
        of disk and CPU latency."""
        self._process: Final = process
        self._report: Final = report
        self._history = b""
        self._began_ms = self._ticked_ms = now_ms
        self._cpu_ms = process.cpu_ms()
        self._queued_ms = process.queued_ms()
        self._ticks = self._late_ms = self._stalled_ms = self._ran_ms = 0
        """The totals for the current period: ticks, their lateness, stalls and CPU time. A stall is the part
        of a tick's lateness that the process did not spend running."""
        self._syncs_ms: list[int] = []
        self._wants_sync = True
        self._timed_round = -1
        """The number of the round whose sync is being timed, or -1 if no sync is being timed."""
        self._requested_ms = 0

    def on_sync_requested(self, now_ms: int, round_number: int) -> None:
        """Starts timing the disk sync of ``round_number``, if a new sample of the disk's latency is due."""
        if self._wants_sync:
            self._wants_sync, self._timed_round, self._requested_ms = False, round_number, now_ms

    def on_synced(self, now_ms: int, round_number: int) -> None:
        """Notes that all writes up to ``round_number`` are durable. If that completes the sync whose latency
        is being measured, the latency is recorded."""
        if 0 <= self._timed_round <= round_number:
            self._syncs_ms.append(now_ms - self._requested_ms)
            self._timed_round = -1

    def tick(self, now_ms: int, due_ms: int) -> None:
        """Measures how late the node woke up for the tick that was due at ``due_ms``, and how much CPU time
        it has used. Reports the measurements every ``PERIOD_MS``."""
        cpu_ms = self._process.cpu_ms()
        late_ms, ran_ms = max(0, now_ms - due_ms), cpu_ms - self._cpu_ms
        self._cpu_ms = cpu_ms
        self._ticks += 1
        self._late_ms += late_ms
        self._ran_ms += ran_ms
        stalled_ms = max(0, late_ms - ran_ms)
        if stalled_ms >= _LONG_STALL_MS:
            stalled_ms = min(2 * stalled_ms, now_ms - self._ticked_ms - ran_ms)
        self._stalled_ms += stalled_ms
        self._ticked_ms = now_ms
        self._wants_sync = self._timed_round < 0
        if now_ms - self._began_ms >= PERIOD_MS:
            self._end_period(now_ms)

    def _end_period(self, now_ms: int) -> None:
        elapsed_ms, queued_ms = now_ms - self._began_ms, self._process.queued_ms()
        median_ms = sorted(self._syncs_ms)[len(self._syncs_ms) // 2] if self._syncs_ms else 0
        sync_ms = max(0, median_ms - _LATENESS_FACTOR * self._late_ms // self._ticks)
        waited_ms = max(self._stalled_ms, queued_ms - self._queued_ms)
        period = _PERIOD.pack(
            min(sync_ms, 0xFFFF_FFFF),
            min(1000, 1000 * waited_ms // elapsed_ms),
            min(1000, 1000 * self._ran_ms // elapsed_ms),
        )
        self._history = (self._history + period)[-PERIODS * _PERIOD.size :]
        self._began_ms, self._queued_ms, self._syncs_ms = now_ms, queued_ms, []
        self._ticks = self._late_ms = self._stalled_ms = self._ran_ms = 0
        self._report(now_ms, self._history)


def decode_delays(payload: bytes) -> list[Period]:
    """Decodes a node's disk and CPU latency report into its measurement periods, the oldest first. Raises
    ProtocolError."""
    if not payload or len(payload) % _PERIOD.size:
        raise ProtocolError("a malformed DELAYS section")
    return [Period(*values) for values in _PERIOD.iter_unpack(payload)]
