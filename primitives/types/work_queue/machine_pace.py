"""The limits of a work queue on how fast its tasks start, and on how many run at once.

The rate follows the generic cell rate algorithm: the queue keeps a timestamp, ``paid_until``, and each task
that starts advances it by one interval. A task may start while that timestamp is less than ``burst``
intervals ahead of the current time.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from quorate.primitives.wire.limits import INT_MAX

RATE_MAX: Final = 1_000_000_000
"""The highest value that may be set for ``rate``, ``burst`` or ``running``."""
NO_TIMER: Final = bytes(16)
LIMITS: Final = struct.Struct(">QQQq")
"""The layout of the answer to the LIMITS query: the first four fields of :class:`Pace`."""
_PACE: Final = struct.Struct(">QQQqQQ16s")
_NS_PER_MS: Final = 1_000_000
"""Nanoseconds per millisecond. Intervals are computed in nanoseconds, so that rounding them up does not
noticeably lower a rate."""


class Pace(NamedTuple):
    """A work queue's limits, together with the state of its rate limiter."""

    rate: int = 0
    """The most tasks that start in ``per_ms``, or 0 for no limit."""
    per_ms: int = 0
    burst: int = 0
    """The most tasks that may start together after a pause."""
    running: int = -1
    """The most tasks that may be assigned at once, or a negative number for no limit."""
    paid_until_ms: int = 0
    paid_rest_ns: int = 0
    """The log time until which earlier task starts have used up the rate. It is split into milliseconds and
    remaining nanoseconds, because the total in nanoseconds would not fit into 64 bits."""
    timer: bytes = NO_TIMER
    """The handle of the timer that serves waiting workers when the rate permits the next task."""


def decode_pace(data: bytes) -> Pace:
    """Decodes what :func:`encode_pace` returned."""
    return tuple.__new__(Pace, _PACE.unpack(data)) if data else Pace()


def encode_pace(pace: Pace) -> bytes:
    """Encodes ``pace``. Returns empty bytes if the queue has no limits."""
    return _PACE.pack(*pace) if pace.rate or pace.running >= 0 else b""


def _interval_ns(pace: Pace) -> int:
    return -(-pace.per_ms * _NS_PER_MS // pace.rate)


def _ahead_ns(pace: Pace, now_ms: int) -> int:
    return max(0, (pace.paid_until_ms - now_ms) * _NS_PER_MS + pace.paid_rest_ns)


def count_allowed_by_rate(pace: Pace, now_ms: int) -> int:
    """Returns how many tasks the rate limit allows to start now."""
    if not pace.rate:
        return INT_MAX
    return max(0, pace.burst + -_ahead_ns(pace, now_ms) // _interval_ns(pace))


def count_allowed_starts(pace: Pace, now_ms: int, assigned: int) -> int:
    """Returns how many tasks may start now under both limits, given that ``assigned`` tasks are running."""
    count = count_allowed_by_rate(pace, now_ms)
    return count if pace.running < 0 else max(0, min(count, pace.running - assigned))


def record_starts(pace: Pace, now_ms: int, count: int) -> Pace:
    """Returns a copy of ``pace`` in which the start of ``count`` tasks is counted against the rate limit."""
    if not pace.rate:
        return pace
    ahead_ms, rest_ns = divmod(_ahead_ns(pace, now_ms) + count * _interval_ns(pace), _NS_PER_MS)
    return pace._replace(paid_until_ms=min(now_ms + ahead_ms, INT_MAX), paid_rest_ns=rest_ns)


def next_start_ms(pace: Pace) -> int:
    """Returns the earliest log time at which the rate limit allows the next task to start."""
    return pace.paid_until_ms - ((pace.burst - 1) * _interval_ns(pace) - pace.paid_rest_ns) // _NS_PER_MS
