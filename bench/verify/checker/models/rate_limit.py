"""The model of a rate limit. It judges by the times of the calls, so their order does not matter.

Operations: ``acquire(key, cost)``; ``try_acquire(key, cost)`` → an object with ``allowed``; ``reset(key)``;
``size()``. The cost is optional. The first two need a field ``rate``, and may have ``per`` in seconds and
``burst``. The history must have every call on the object.

A call uses up ``cost / rate`` of its ``per``. The calls that began and passed within some time together use
up at most that time and one burst, and one more burst for each reset. A call may be refused only if the calls
before it could have used up its burst. No time is promised for that, since log time stops in a failover.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    BadResult,
    Effect,
    Model,
    State,
    freeze,
    query_effect,
    require_int,
)

DRIFT: Final = 1.02
"""How much faster than the history's clock a node's clock may run."""
ROUNDING_S: Final = 0.002
"""The cluster and the simulator count time in whole milliseconds."""


class _Use(NamedTuple):
    """A call that may have used up some of a key's time."""

    call: Call
    share_s: float
    burst_s: float
    """The time in which the call's limit regains its burst."""
    has_passed: bool | None
    """None if the history does not say."""


def _read_use(call: Call) -> _Use:
    rate, per_s = require_int(call, call.extra.get("rate"), "its field rate"), call.extra.get("per", 1)
    burst = require_int(call, call.extra.get("burst", rate), "its field burst")
    cost = require_int(call, call.args[1], "the cost") if call.args[1:] else 1
    if not isinstance(per_s, int | float) or min(rate, per_s, burst, cost) <= 0:
        raise BadResult(call, "its rate, per, burst and cost must be numbers above 0")
    has_passed = True if call.outcome == "ok" else None  # A withdrawn call may have passed just before.
    if has_passed and call.op == "try_acquire":
        has_passed = call.result.get("allowed") if isinstance(call.result, dict) else None
        if not isinstance(has_passed, bool):
            raise BadResult(call, "its result must have allowed, which is true or false")
    return _Use(call, cost * per_s / rate, burst * per_s / rate, has_passed)


def _find_excesses(uses: list[_Use], resets: list[Call]) -> Iterator[tuple[Call, str]]:
    """Yields each call whose end closes a time in which too much has passed, with the reason."""
    passed = [(use, use.call.end_us or 0) for use in reversed(uses) if use.has_passed]
    for last, end_us in passed:
        count, used_s, burst_s = 0, 0.0, 0.0
        reset_ends = [one.end_us for one in resets if one.start_us <= end_us]
        for use, use_end_us in passed:
            if use_end_us > end_us:
                continue
            count, used_s, burst_s = count + 1, used_s + use.share_s, max(burst_s, use.burst_s)
            elapsed_s = (end_us - use.call.start_us) / 1e6
            excess_s = used_s - burst_s - DRIFT * elapsed_s - ROUNDING_S
            if excess_s > 0 and excess_s > (burst_s + ROUNDING_S) * sum(
                reset_us is None or reset_us >= use.call.start_us for reset_us in reset_ends
            ):
                reason = f"exceeded: {count} calls that use up {used_s:.3f} s passed within {elapsed_s:.3f} s"
                yield last.call, f"{reason}, with a burst of {burst_s:.3f} s"
                break


def _find_wrong_refusals(uses: list[_Use]) -> Iterator[tuple[Call, str]]:
    """Yields each call that was refused although the key cannot have been at its limit, with the reason."""
    for refused in (use for use in uses if use.has_passed is False):
        end_line = refused.call.end_line or 0
        earlier = [use for use in uses if use.has_passed is not False and use.call.line < end_line]
        used_s = refused.share_s + sum(use.share_s for use in earlier)
        if used_s + ROUNDING_S < min(use.burst_s for use in (refused, *earlier)) or not earlier:
            yield refused.call, f"not reached: only {len(earlier)} calls can have used the key"


class RateLimitModel(Model):
    """Finds the wrong calls beforehand, and lets none of them take effect. It has no state."""

    initial: State = None

    def __init__(self, calls: list[Call]) -> None:
        calls_by_key: dict[str, list[Call]] = {}
        for call in sorted(calls, key=lambda call: call.start_us):
            if call.op != "size":
                calls_by_key.setdefault(freeze(call.args[0]), []).append(call)
        self._first_lines: Final = [min(call.line for call in of_key) for of_key in calls_by_key.values()]
        wrong: list[tuple[Call, str]] = []
        for of_key in calls_by_key.values():
            uses = [_read_use(call) for call in of_key if call.op != "reset"]
            resets = [call for call in of_key if call.op == "reset" and call.outcome != "fail"]
            wrong += [*_find_excesses(uses, resets), *_find_wrong_refusals(uses)]
        wrong.sort(key=lambda found: found[0].end_line or 0)
        self._wrong_lines: Final = {call.line for call, _ in wrong}
        self._first_reason: Final = wrong[0][1] if wrong else "within its limit"

    def effect(self, call: Call) -> Effect:
        if call.op == "size":
            keys = sum(line < (call.end_line or 0) for line in self._first_lines)
            is_right = 0 <= require_int(call, call.result) <= keys
        else:
            is_right = call.is_unknown or call.line not in self._wrong_lines
        return query_effect(lambda state: is_right)

    def show(self, state: State) -> str:
        return self._first_reason


KIND: Final = Kind(
    name="rate_limit",
    operations={
        "acquire": Shape(1, 2),
        "try_acquire": Shape(1, 2),
        "reset": Shape(1, 1),
        "size": Shape(0, 0, True),
    },
    model=RateLimitModel,
)
