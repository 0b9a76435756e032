"""Checks the guarantee of ``remaining()``. That method promises the holder of a grant a period of time. No
other client may get a conflicting grant during that period, unless the holder releases its grant.

This applies to locks, elections, semaphores, read-write locks and members of groups. An ``expire`` call may
have a field ``until_us``, which is the latest time that the grant's ``remaining()`` promised. No conflicting
grant may return before that time, unless the holder has begun to release. The promise holds even if the
holder finds out earlier that it has lost the grant. The simulator and the runs with real processes record
``until_us`` for every lost grant, through ``Recorder.follow``.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.moves import freeze, require_int
from quorate.bench.verify.checker.objects import Finding

_GRANTING: Final = {
    "lock": ("acquire", "try_acquire"),
    "election": ("campaign",),
    "group": ("join", "try_join"),
    "semaphore": ("acquire", "try_acquire"),
    "read_write_lock": ("read", "try_read", "write", "try_write"),
}


class _Grant:
    """A grant, and the calls that may end it."""

    def __init__(self, call: Call) -> None:
        result = call.result
        token = result.get("token", result.get("term")) if isinstance(result, dict) else result
        self.call: Final = call
        self.token: Final = require_int(call, token, "the token")
        self.expiry: Call | None = None
        self.release_line = math.inf
        """The line of the history at which the holder began to release the grant."""
        self.downgrade_line = math.inf

    @property
    def until_us(self) -> float:
        """The time until which the grant is promised. Without an ``expire``, it is infinite: the grant lasts
        until its release."""
        if self.expiry is None:
            return math.inf
        until: int = self.expiry.extra.get("until_us", 0)
        return until

    def is_held(self, line: int, time_us: int) -> bool:
        """Returns whether the grant is certainly still held at this line of the history and this time."""
        return line < self.release_line and time_us < self.until_us


def check_promises(calls: Sequence[Call]) -> Iterator[Finding]:
    """Checks each object whose history has an ``expire`` call with ``until_us``, and yields the findings.
    Raises BadResult."""
    objects: dict[tuple[str, str], list[Call]] = {}
    for call in calls:
        if call.kind in _GRANTING and call.outcome != "fail":
            objects.setdefault((call.kind, call.name), []).append(call)
    for (kind, name), object_calls in objects.items():
        promise_count = sum(call.op == "expire" and "until_us" in call.extra for call in object_calls)
        if promise_count:
            yield _judge(Finding(f"{kind} {name}", promise_count), object_calls)


def _judge(finding: Finding, calls: list[Call]) -> Finding:
    resizes = [call for call in calls if call.op == "resize"]
    initial_permits = next((call.extra["permits"] for call in calls if "permits" in call.extra), 1)
    earlier: list[_Grant] = []
    for grant in _grants(calls):
        call = grant.call
        line, time_us = call.end_line or 0, call.end_us or 0
        earlier = [one for one in earlier if one.is_held(call.line, call.start_us)]
        held = [one for one in earlier if one.is_held(line, time_us)]
        for other in _conflicting_grants(grant, held, _max_permits(call, initial_permits, resizes)):
            # Without an expiry, the history has no valid order at all, and the search reports that.
            if other.expiry is not None:
                reason = (
                    f"{call!r} returned {(other.until_us - time_us) / 1000:.0f} ms before the time that"
                    f" remaining() had promised for token {other.token}, whose holder had not let go"
                )
                return finding._replace(reason=reason, call=call, related=(other.call, other.expiry, call))
        earlier.append(grant)
    return finding


def _grants(calls: list[Call]) -> list[_Grant]:
    """The known grants of an object, in the order of their tokens."""
    granted = (call for call in calls if call.op in _GRANTING[call.kind] and call.outcome == "ok")
    grants = {grant.token: grant for grant in (_Grant(call) for call in granted if call.result is not None)}
    for call in calls:
        if call.op in ("release", "resign", "downgrade", "expire"):
            grant = grants.get(require_int(call, call.args[0], "the token"))
            if grant is None:
                continue
            if call.op == "downgrade":
                grant.downgrade_line = min(grant.downgrade_line, call.line)
            elif call.op != "expire":
                grant.release_line = min(grant.release_line, call.line)
            elif grant.expiry is None or call.extra.get("until_us", 0) > grant.until_us:
                grant.expiry = call
    return [grants[token] for token in sorted(grants)]


def _conflicting_grants(grant: _Grant, held: list[_Grant], limit: int) -> list[_Grant]:
    """Returns the grants in ``held`` that conflict with ``grant``. For a semaphore, ``limit`` is its number
    of permits."""
    call = grant.call
    match call.kind:
        case "group":
            return [one for one in held if freeze(one.call.args[0]) == freeze(call.args[0])]
        case "semaphore":
            return held if sum(_permits(one.call) for one in (grant, *held)) > limit else []
        case "read_write_lock" if call.op.endswith("read"):
            writers = [one for one in held if one.call.op.endswith("write")]
            return [one for one in writers if one.downgrade_line > (call.end_line or 0)]
        case _:
            return held


def _permits(call: Call) -> int:
    return require_int(call, call.args[0], "permits") if call.args else 1


def _max_permits(call: Call, initial_permits: int, resizes: list[Call]) -> int:
    """Returns the highest number of permits that a semaphore may have had during a call."""
    done = [one.line for one in resizes if one.outcome == "ok" and (one.end_line or 0) < call.line]
    last = max(done, default=0)
    possible = [
        _permits(resize)
        for resize in resizes
        if resize.line < (call.end_line or 0) and (resize.is_unknown or (resize.end_line or 0) > last)
    ]
    return max(possible if done else [initial_permits, *possible])
