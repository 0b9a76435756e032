"""Checks that each watch event of a partition can be matched to a distinct call that caused it.

Events happened in the order of their revisions. Each event happened during the call that caused it, and
before any watch delivered it. If several calls wrote the same value, any of them may have caused the event. A
conflict is reported only if no choice of calls works.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from heapq import heappop, heappush
from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.events import UNKNOWN_VALUE, Change, Event

NEVER: Final = 1 << 62
"""The end line assumed for calls of unknown outcome. It comes after every real line of the history."""


class Conflict(NamedTuple):
    """A set of events that cannot all have happened, with an explanation."""

    reason: str
    calls: list[Call]
    """The calls that demonstrate the conflict. The first is a watch call that delivered an event."""


class _Bound(NamedTuple):
    """A bound on an event's time, as a line number in the history."""

    line: int
    event: Event
    """The event from which the bound was derived."""
    call: Call | None
    """The call from which the bound was derived. None if the bound comes from several calls together, or from
    the event's delivery."""


def find_conflict(
    events: Sequence[Event],
    first_delivery: Mapping[int, int],
    placed: Mapping[tuple[int, str], Change],
    unplaced: Mapping[str, Sequence[Change]],
) -> Conflict | None:
    """Returns a conflict among the events of one partition, or None if there is none.

    ``events`` has each event once, in the order of revisions. ``first_delivery`` gives the history line at
    which each event was first delivered; its key is ``event.call.line``. ``placed`` holds the changes whose
    revision is known. ``unplaced`` holds the other changes, by key.
    """
    equal_events: dict[tuple[str, str], list[Event]] = {}
    for event in events:
        if event.place not in placed:
            equal_events.setdefault((event.key, event.value), []).append(event)
    begins: dict[int, _Bound] = {}
    ends: dict[int, _Bound] = {}
    for (key, value), same_events in equal_events.items():
        calls = [one.call for one in unplaced.get(key, ()) if one.can_write(value)]
        if len(same_events) > len(calls):
            return _too_many_conflict(same_events, calls)
        _bound_equal_events(same_events, calls, begins, ends)
    for event in events:
        change = placed.get(event.place)
        if change is not None:
            begins[event.call.line] = _Bound(change.call.line, event, change.call)
            ends[event.call.line] = _Bound(_end_line(change.call), event, change.call)
    lows, highs = _narrow_bounds(events, first_delivery, begins, ends)
    for event in events:
        low, high = lows[event.call.line], highs[event.call.line]
        if low.line >= high.line:
            return _order_conflict(low, high)
    for (key, value), same_events in equal_events.items():
        key_changes = unplaced.get(key, ())
        if not any(one.value == UNKNOWN_VALUE for one in key_changes):
            unmatched = _find_unmatched_event(
                same_events, [one.call for one in key_changes if one.can_write(value)], lows, highs
            )
            if unmatched is not None:
                return Conflict(
                    f"got {unmatched}, but all calls that can have written it caused other events",
                    [unmatched.call],
                )
    return None


def _end_line(call: Call) -> int:
    return NEVER if call.is_unknown or call.end_line is None else call.end_line


def _bound_equal_events(
    same_events: Sequence[Event], calls: Sequence[Call], begins: dict[int, _Bound], ends: dict[int, _Bound]
) -> None:
    """Computes time bounds for events that have the same key and value, and adds them to ``begins`` and
    ``ends``. ``calls`` are the calls that may have caused these events. At least n of the calls must have
    begun before the n-th event. Likewise, at least n of the calls must end after the n-th event from the
    end."""
    for event, call in zip(same_events, sorted(calls, key=lambda call: call.line), strict=False):
        begins[event.call.line] = _Bound(call.line, event, call if len(calls) == 1 else None)
    for event, call in zip(reversed(same_events), sorted(calls, key=_end_line, reverse=True), strict=False):
        ends[event.call.line] = _Bound(_end_line(call), event, call if len(calls) == 1 else None)


def _narrow_bounds(
    events: Sequence[Event],
    first_delivery: Mapping[int, int],
    begins: Mapping[int, _Bound],
    ends: Mapping[int, _Bound],
) -> tuple[dict[int, _Bound], dict[int, _Bound]]:
    """Returns the lower and upper bounds of each event's time, tightened by the order of the events and by
    their deliveries."""
    lows: dict[int, _Bound] = {}
    highs: dict[int, _Bound] = {}
    low: _Bound | None = None
    for event in events:
        bound = begins[event.call.line]
        low = bound if low is None or bound.line > low.line else low
        lows[event.call.line] = low
    high: _Bound | None = None
    for event in reversed(events):
        delivery_bound = _Bound(first_delivery[event.call.line], event, None)
        for bound in (ends[event.call.line], delivery_bound):
            high = bound if high is None or bound.line < high.line else high
        assert high is not None
        highs[event.call.line] = high
    return lows, highs


def _find_unmatched_event(
    same_events: Iterable[Event],
    calls: Sequence[Call],
    lows: Mapping[int, _Bound],
    highs: Mapping[int, _Bound],
) -> Event | None:
    """Matches each event to a different call. Returns the first event for which no call is left, or None if
    all are matched. It uses Glover's greedy rule: among the calls that may have caused the next event, take
    the call that ends first."""
    waiting = sorted(calls, key=lambda call: call.line, reverse=True)
    candidates: list[tuple[int, int]] = []
    for event in same_events:
        while waiting and waiting[-1].line < highs[event.call.line].line:
            call = waiting.pop()
            heappush(candidates, (_end_line(call), call.line))
        while candidates and candidates[0][0] <= lows[event.call.line].line:
            heappop(candidates)
        if not candidates:
            return event
        heappop(candidates)
    return None


def _too_many_conflict(same_events: Sequence[Event], calls: Sequence[Call]) -> Conflict:
    times = "once" if len(calls) == 1 else f"{len(calls)} times"
    text = (
        f"got {same_events[-1]}, one of {len(same_events)} equal events, but it was written at most {times}"
    )
    return Conflict(text, [same_events[-1].call, *(one.call for one in same_events[:-1]), *calls])


def _order_conflict(low: _Bound, high: _Bound) -> Conflict:
    calls = [one.call for one in (low, high) if one.call is not None]
    events = [low.event.call] if low.event is high.event else [low.event.call, high.event.call]
    if low.event is high.event:
        text = f"got {low.event} before any call that can have written it began"
    else:
        text = f"got {low.event} before {high.event}, which was there before the former was written"
    return Conflict(text, [*events, *calls])
