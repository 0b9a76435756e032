"""The limits of a work queue and of its lanes, as users give and read them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from quorate.primitives.handles.handle import check_int64
from quorate.primitives.public import publish
from quorate.primitives.types.log.handle import KEEP
from quorate.primitives.types.work_queue.machine_pace import LIMITS, RATE_MAX
from quorate.primitives.wire.durations import Duration, to_ttl_ms
from quorate.primitives.wire.records import Answer

_BURST_MS: Final = 50
"""The default burst of a rate limit is the number of tasks allowed in this many milliseconds. Timers are
imprecise, so without a burst the queue could not reach a high rate."""


@dataclass(frozen=True, slots=True)
class WorkLimits:
    """The limits of a work queue or of a lane; see :meth:`WorkQueue.set_limits`."""

    rate: int | None = None
    """The most tasks that start in ``per`` seconds, or None for no limit."""
    per: float = 1.0
    burst: int | None = None
    """The most tasks that may start together after a pause."""
    running: int | None = None
    """The most tasks that all workers together may have at once, or None for no limit."""


def _check_limit(number: int, name: str, minimum: int) -> int:
    if not minimum <= check_int64(number, name) <= RATE_MAX:
        raise ValueError(f"{name} is {minimum} to {RATE_MAX} tasks, or None for no limit, not {number}")
    return number


def encode_changes(rate: Any, per: Duration, burst: int | None, running: Any) -> list[Any]:
    """Returns the arguments of CHANGE_LIMITS. ``rate`` and ``running`` are a number, None or ``KEEP``."""
    per_ms = to_ttl_ms(per, "per") if per is not None else 0
    if not per_ms:
        raise TypeError("per is a number of seconds, not None")
    count = 0 if rate is None or rate is KEEP else _check_limit(rate, "rate", 1)
    if not count and (burst is not None or per_ms != 1000):
        raise ValueError("per and burst belong to a rate: give rate, too")
    if rate is KEEP and running is KEEP:
        raise ValueError("the call names no limit; to remove both, pass rate=None, running=None")
    burst_size = min(1 + count * _BURST_MS // per_ms, RATE_MAX) if burst is None else burst
    most = None if running is KEEP else -1 if running is None else _check_limit(running, "running", 0)
    return [None if rate is KEEP else count, per_ms, _check_limit(burst_size, "burst", 1), most]


def apply_changes(changes: list[Any], old: Answer | None) -> list[Any]:
    """Returns the arguments of SET_LIMITS that have the effect of ``changes``, given the answer to LIMITS."""
    *rate, running = (0, 0, 0, -1) if old is None else LIMITS.unpack(old.result)
    if changes[0] is not None or not rate[0]:
        rate = [changes[0] or 0, *changes[1:3]]
    if changes[3] is not None:
        running = changes[3]
    return [*rate, None if running < 0 else running]


def decode_limits(answer: Answer | None) -> WorkLimits:
    """Decodes the answer to LIMITS or LANE_LIMITS."""
    if answer is None:
        return WorkLimits()
    rate, per_ms, burst, running = LIMITS.unpack(answer.result)
    most = None if running < 0 else running
    return WorkLimits(rate, per_ms / 1000, burst, most) if rate else WorkLimits(running=most)


publish(WorkLimits)
