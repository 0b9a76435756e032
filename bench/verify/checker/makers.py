"""Checks that each watch event of a partition can be matched to a distinct call that caused it.

Events happened in the order of their revisions: each between the beginning and the end of its call, and
before any watch delivered it. If several calls wrote the same value, any of them may have caused the event.
A conflict is reported only if no choice of calls works.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from heapq import heappop, heappush
from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.events import ANY, Change, Event

NEVER: Final = 1 << 62
"""The end line assumed for calls of unknown outcome. It comes after every real line of the history."""


class Conflict(NamedTuple):
    """Events that cannot all have happened, and the reason."""

    reason: str
    calls: list[Call]
    """The calls that demonstrate the conflict. The first is a watch call that delivered an event."""


class _Bound(NamedTuple):
    """A bound on an event's time, as a line number in the history."""

    line: int
    event: Event
    """The event from which the bound was derived."""
    call: Call | None
    """The call from which the bound was derived. None if it comes from several calls together, or from the
    event's delivery."""


def conflict(
    events: Sequence[Event],
    known: Mapping[int, int],
    placed: Mapping[tuple[int, str], Change],
    unplaced: Mapping[str, Sequence[Change]],
) -> Conflict | None:
    """Returns a conflict among the events of one partition, or None if there is none.

    ``events`` has each event once, in the order of revisions. ``known`` maps the line of an event's call to
    the line of the event's first delivery. ``placed``: changes with known revisions. ``unplaced``: the other
    changes, by key.
    """
    classes: dict[tuple[str, str], list[Event]] = {}
    for event in events:
        if event.place not in placed:
            classes.setdefault((event.key, event.value), []).append(event)
    begins: dict[int, _Bound] = {}
    ends: dict[int, _Bound] = {}
    for (key, value), alike in classes.items():
        calls = [one.call for one in unplaced.get(key, ()) if one.may_be(value)]
        if len(alike) > len(calls):
            return _too_many(alike, calls)
        _bound(alike, calls, begins, ends)
    for event in events:
        made = placed.get(event.place)
        if made is not None:
            begins[event.call.line] = _Bound(made.call.line, event, made.call)
            ends[event.call.line] = _Bound(_end(made.call), event, made.call)
    lows, highs = _narrowed(events, known, begins, ends)
    for event in events:
        low, high = lows[event.call.line], highs[event.call.line]
        if low.line >= high.line:
            return _out_of_order(low, high)
    for (key, value), alike in classes.items():
        of_key = unplaced.get(key, ())
        if not any(one.value == ANY for one in of_key):
            left = _left_over(alike, [one.call for one in of_key if one.may_be(value)], lows, highs)
            if left is not None:
                return Conflict(
                    f"got {left}, but all calls that can have written it caused other events", [left.call]
                )
    return None


def _end(call: Call) -> int:
    return NEVER if call.is_unknown or call.end_line is None else call.end_line


def _bound(
    alike: Sequence[Event], calls: Sequence[Call], begins: dict[int, _Bound], ends: dict[int, _Bound]
) -> None:
    """Adds time bounds for events with the same key and value to ``begins`` and ``ends``. The n-th event
    cannot have happened before the n-th earliest of ``calls`` began. Likewise, the n-th last event cannot
    have happened after the n-th latest call ended."""
    for event, call in zip(alike, sorted(calls, key=lambda call: call.line), strict=False):
        begins[event.call.line] = _Bound(call.line, event, call if len(calls) == 1 else None)
    for event, call in zip(reversed(alike), sorted(calls, key=_end, reverse=True), strict=False):
        ends[event.call.line] = _Bound(_end(call), event, call if len(calls) == 1 else None)


def _narrowed(
    events: Sequence[Event],
    known: Mapping[int, int],
    begins: Mapping[int, _Bound],
    ends: Mapping[int, _Bound],
) -> tuple[dict[int, _Bound], dict[int, _Bound]]:
    """Returns the lower and upper bounds of each event's time, tightened by the order of the events and by
    their deliveries."""
    lows: dict[int, _Bound] = {}
    highs: dict[int, _Bound] = {}
    low: _Bound | None = None
    for event in events:
        here = begins[event.call.line]
        low = here if low is None or here.line > low.line else low
        lows[event.call.line] = low
    high: _Bound | None = None
    for event in reversed(events):
        returned = _Bound(known[event.call.line], event, None)
        for here in (ends[event.call.line], returned):
            high = here if high is None or here.line < high.line else high
        assert high is not None
        highs[event.call.line] = high
    return lows, highs


def _left_over(
    alike: Iterable[Event], calls: Sequence[Call], lows: Mapping[int, _Bound], highs: Mapping[int, _Bound]
) -> Event | None:
    """Matches events to calls, and returns the first event for which no call is left, or None. It uses
    Glover's greedy rule: of the calls that can have caused the next event, take the one that ends first."""
    waiting = sorted(calls, key=lambda call: call.line, reverse=True)
    open_: list[tuple[int, int]] = []
    for event in alike:
        while waiting and waiting[-1].line < highs[event.call.line].line:
            call = waiting.pop()
            heappush(open_, (_end(call), call.line))
        while open_ and open_[0][0] <= lows[event.call.line].line:
            heappop(open_)
        if not open_:
            return event
        heappop(open_)
    return None


def _too_many(alike: Sequence[Event], calls: Sequence[Call]) -> Conflict:
    times = "once" if len(calls) == 1 else f"{len(calls)} times"
    text = f"got {alike[-1]}, one of {len(alike)} equal events, but it was written at most {times}"
    return Conflict(text, [alike[-1].call, *(one.call for one in alike[:-1]), *calls])


def _out_of_order(low: _Bound, high: _Bound) -> Conflict:
    calls = [one.call for one in (low, high) if one.call is not None]
    events = [low.event.call] if low.event is high.event else [low.event.call, high.event.call]
    if low.event is high.event:
        text = f"got {low.event} before any call that can have written it began"
    else:
        text = f"got {low.event} before {high.event}, which was there before the former was written"
    return Conflict(text, [*events, *calls])
