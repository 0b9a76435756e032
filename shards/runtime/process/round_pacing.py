"""Batches the calls of many clients, by pausing between the engine's rounds while CPUs are scarce.

A round has a fixed cost that equals the work of about three writes. The thread wakes with cold caches, and
sends a packet to each peer, which must wake up too. One client fills a round by itself, since its calls share
packets. Hundreds of clients send one call each, and a node that reacts at once spends most of its time on
rounds of two or three calls.

A pause after each round makes rounds fewer and larger. But a write passes through four rounds, so pauses only
add latency on a host with an idle CPU. They pay off when CPUs are scarce. Calls then wait for a CPU anyway,
and the CPU time that the node saves shortens that wait.

Only the ``GuestLoop`` of ``shards/node/loops.py`` pauses.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

UPDATE_INTERVAL_S: Final = 0.05
"""How often the interval between rounds is recomputed."""
SENDERS_MIN: Final = 32
"""The node pauses between rounds only if at least this many sockets had input since the interval was last
computed. Fewer clients cannot fill larger rounds."""
INTERVAL_PER_SENDER_S: Final = 0.000_03
"""The interval between rounds grows by this much for each active client. Each client waits for its answer
before it calls again, so a long interval would throttle a small number of clients."""
INTERVAL_MAX_S: Final = 0.004
QUEUED_SHARE_MIN: Final = 0.1
"""CPUs count as scarce if the thread spends at least this share of the time waiting for a CPU."""
SCARCITY_HOLD_S: Final = 0.5
"""CPUs still count as scarce for this long after a shortage was last measured. Pausing often hides the
shortage, although the load that caused it remains."""


def read_cpu_wait_s() -> float:
    """Returns the total time that this thread has waited for a CPU. Only Linux reports it; elsewhere the
    result is 0."""
    try:
        with open("/proc/thread-self/schedstat", "rb", buffering=0) as file:
            return int(file.read().split()[1]) / 1e9
    except OSError:
        return 0.0


class RoundPacer:
    """Chooses the interval between a node's rounds."""

    __slots__ = (
        "_count_senders",
        "_interval_s",
        "_last_cpu_wait_s",
        "_read_at",
        "_read_cpu_wait_s",
        "_scarce_until",
        "_updated_at",
    )

    def __init__(
        self, now: float, count_senders: Callable[[], int], queued: Callable[[], float] = read_cpu_wait_s
    ) -> None:
        """``count_senders`` returns how many sockets have had input since it was last called."""
        self._count_senders: Final = count_senders
        self._read_cpu_wait_s: Final = queued
        self._interval_s = 0.0
        self._updated_at = self._read_at = self._scarce_until = now
        self._last_cpu_wait_s = queued()

    def interval_s(self, now: float) -> float:
        """Returns the minimum time from the start of one round to the start of the next. It is usually 0."""
        if now - self._updated_at >= UPDATE_INTERVAL_S:
            self._updated_at, senders = now, self._count_senders()
            should_pause = senders >= SENDERS_MIN and self._are_cpus_scarce(now)
            self._interval_s = min(senders * INTERVAL_PER_SENDER_S, INTERVAL_MAX_S) if should_pause else 0.0
        return self._interval_s

    def _are_cpus_scarce(self, now: float) -> bool:
        cpu_wait_s = self._read_cpu_wait_s()
        if cpu_wait_s - self._last_cpu_wait_s >= (now - self._read_at) * QUEUED_SHARE_MIN:
            self._scarce_until = now + SCARCITY_HOLD_S
        self._last_cpu_wait_s, self._read_at = cpu_wait_s, now
        return now < self._scarce_until
