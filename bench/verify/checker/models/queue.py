"""The model of a queue, which delivers each element at most once.

A call of unknown outcome may have taken an element. The call may keep that element, or put it back in its
original position at any later time. Until then, the element is *in limbo*. A state is (elements, limbo, next
number, revision). An element is a pair of its sequence number among all offers and its value.

Operations: ``offer(x)`` → revision, ``offer_many([x, …])`` (one command, so at most 200), ``poll()``,
``take()``, ``peek()``, ``size()``, ``elements()``, ``clear()``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    NULL,
    Effect,
    Model,
    Move,
    State,
    States,
    Step,
    freeze,
    frozen_list,
    require_int,
    require_observed_writes,
    revision,
)

Element = tuple[int, str]
Elements = tuple[Element, ...]

OFFERS: Final = ("offer", "offer_many")
TAKES: Final = ("poll", "take")
NEVER: Final = 1 << 62
READ_OPS: Final = ("peek", "size", "elements")


class QueueModel(Model):
    initial: State = ((), (), 0, 0)

    def __init__(self, calls: Iterable[Call]) -> None:
        placed = [call for call in calls if call.outcome != "fail"]
        self._has_reads: Final = any(call.op in READ_OPS for call in placed)
        offers = Counter(value for call in placed for value in offered(call))
        takes = Counter(freeze(call.result) for call in placed if call.op in TAKES and call.outcome == "ok")
        self._delivered: Final = frozenset(takes)
        self._delivered_once: Final = {value for value in offers if offers[value] == takes[value] == 1}

    def prefers_unknown(self, state: State) -> bool:
        """Returns whether the search should try calls of unknown outcome first. That is so if no call of
        known outcome took the element at the front of the queue, because this element blocks all the
        others."""
        return bool(state[0]) and state[0][0][1] not in self._delivered

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "offer" | "offer_many":
                return Effect(_offer_step(call), lazy=False)
            case "poll" | "take":
                if call.is_unknown:
                    return Effect(_move_to_limbo, lazy=not self._has_reads)
                value = freeze(call.result)
                step = _deliver_step(value, or_empty=call.op == "poll")
                if value == NULL:
                    return Effect(step)
                # The search can place this call at once if only this call can have taken the value, and if
                # the history has no reads that could see the value still in the queue.
                return Effect(step, at_once=value in self._delivered_once and not self._has_reads)
            case "peek":
                return Effect(_peek_step(freeze(call.result)))
            case "size":
                return Effect(_contents_step(require_int(call, call.result), None))
            case "elements":
                shown = frozen_list(call, call.result)
                return Effect(_contents_step(len(shown), shown))
            case _:
                return Effect(_clear_step(revision(call)), lazy=False)

    def arrange(self, moves: list[Move]) -> list[Move]:
        return narrow_offers(moves)

    def show(self, state: State) -> str:
        return "[" + ", ".join(value for _, value in state[0]) + "]"


def _offer_step(call: Call) -> Step:
    values = offered(call)
    position = revision(call, result=call.op == "offer")

    def step(state: State) -> States:
        elements, limbo, next_number, last = state
        if position is not None and position <= last:
            return ()
        added = tuple(enumerate(values, next_number))
        return ((elements + added, limbo, next_number + len(added), last if position is None else position),)

    return step


def _move_to_limbo(state: State) -> States:
    """Moves the first element into limbo."""
    elements, limbo, *rest = state
    return ((elements[1:], tuple(sorted((*limbo, elements[0]))), *rest),) if elements else ()


def _limbo_front(state: State, value: str) -> Iterable[Element]:
    """Returns the elements in limbo that have this value, and that would be at the front of the queue if they
    were put back."""
    elements, limbo, *_ = state
    return (one for one in limbo if one[1] == value and (not elements or one < elements[0]))


def _without(limbo: Elements, element: Element) -> Elements:
    return tuple(one for one in limbo if one != element)


def _deliver_step(value: str, *, or_empty: bool) -> Step:
    def step(state: State) -> States:
        elements, limbo, *rest = state
        next_states = [(elements, _without(limbo, one), *rest) for one in _limbo_front(state, value)]
        if elements and elements[0][1] == value:
            next_states.append((elements[1:], limbo, *rest))
        if or_empty and value == NULL and not elements:
            next_states.append(state)
        return tuple(next_states)

    return step


def _peek_step(value: str) -> Step:
    def step(state: State) -> States:
        elements, limbo, *rest = state
        next_states = [((one, *elements), _without(limbo, one), *rest) for one in _limbo_front(state, value)]
        if (elements and elements[0][1] == value) or (value == NULL and not elements):
            next_states.append(state)
        return tuple(next_states)

    return step


def _contents_step(size: int, expected: tuple[str, ...] | None) -> Step:
    """Returns a step that checks the number of elements, or the elements themselves. Some elements in limbo
    may have been put back."""

    def step(state: State) -> States:
        elements, limbo, *rest = state
        next_states = []
        for restored in combinations(limbo, size - len(elements)) if size >= len(elements) else ():
            held = tuple(sorted((*elements, *restored)))
            if expected is None or expected == tuple(value for _, value in held):
                next_states.append((held, tuple(one for one in limbo if one not in restored), *rest))
        return tuple(next_states)

    return step


def _clear_step(position: int | None) -> Step:
    def step(state: State) -> States:
        _, _, next_number, last = state
        if position is not None and position <= last:
            return ()
        return (((), (), next_number, last if position is None else position),)

    return step


def offered(call: Call) -> list[str]:
    """Returns the values that a call offers to the queue, as canonical JSON texts."""
    if call.op == "offer":
        return [freeze(call.args[0])]
    return list(frozen_list(call, call.args[0], "what is offered")) if call.op == "offer_many" else []


def returned_values(call: Call) -> list[str]:
    """The values that a call returned."""
    if call.op == "elements":
        return list(frozen_list(call, call.result))
    return [freeze(call.result)] if call.op in (*TAKES, "peek") and call.result is not None else []


def narrow_offers(moves: Sequence[Move]) -> list[Move]:
    """Uses the order of deliveries to narrow the interval in which each offer took effect. Drops an offer of
    unknown outcome if no result depends on it."""
    require_observed_writes(moves, offered, returned_values)
    if not any(move.call.op in READ_OPS and not move.call.is_unknown for move in moves):
        seen = {value for move in moves if not move.call.is_unknown for value in returned_values(move.call)}
        seen |= {NULL}
        moves = [
            move
            for move in moves
            if not (move.call.is_unknown and move.call.op in OFFERS and seen.isdisjoint(offered(move.call)))
        ]
    pairs = _match_deliveries(moves)
    # A call of unknown outcome may take an element and put it back. Later elements may overtake it meanwhile.
    strict = not any(move.call.op in TAKES and move.call.is_unknown for move in moves)
    if strict:
        _narrow_starts(pairs)
    _narrow_ends(pairs, strict)
    return list(moves)


class _Delivery(NamedTuple):
    """An offer, and the lines of the history between which its element was delivered. Both lines are
    ``NEVER`` if it was not delivered."""

    offer: Move
    start: int
    end: int


def _match_deliveries(moves: Sequence[Move]) -> list[_Delivery]:
    by_value: dict[str, list[Move]] = {}
    for move in moves:
        for value in offered(move.call):
            by_value.setdefault(value, []).append(move)
    pairs = []
    for move in moves:
        if move.call.op in TAKES and move.end is not None:
            givers = by_value.pop(freeze(move.call.result), [])
            if len(givers) == 1:
                pairs.append(_Delivery(givers[0], move.start, move.end))
    if not any(move.call.op == "clear" for move in moves):
        undelivered = [givers[0] for value, givers in by_value.items() if len(givers) == 1 and value != NULL]
        pairs += [_Delivery(offer, NEVER, NEVER) for offer in undelivered]
    return pairs


def _narrow_starts(pairs: Sequence[_Delivery]) -> None:
    """Moves the start of each offer later where possible. If element A was delivered before element B, then
    B's offer took effect after A's offer."""
    by_end = sorted(pairs, key=lambda pair: pair.end)
    index = latest = 0
    for pair in sorted(pairs, key=lambda pair: pair.start):
        while index < len(by_end) and by_end[index].end < pair.start:
            latest = max(latest, by_end[index].offer.start)
            index += 1
        pair.offer.start = max(pair.offer.start, latest)


def _narrow_ends(pairs: Sequence[_Delivery], strict: bool) -> None:
    """Moves the end of each offer earlier where possible. If element A was delivered before element B, then
    A's offer took effect before B's offer. This is certain if ``strict`` is true. Otherwise it is only used
    as a hint for the search."""
    by_start = sorted(pairs, key=lambda pair: -pair.start)
    index = 0
    earliest = NEVER
    for pair in sorted(pairs, key=lambda pair: -pair.end):
        while index < len(by_start) and by_start[index].start > pair.end:
            earliest = min(earliest, by_start[index].offer.end or NEVER)
            index += 1
        offer = pair.offer
        if offer.end is not None:
            end = min(offer.end, earliest)
            offer.rank = (end, pair.end)
            offer.end = end if strict else offer.end


KIND: Final = Kind(
    name="queue",
    operations={
        "offer": Shape(1, 1),
        "offer_many": Shape(1, 1),
        "poll": Shape(0, 0),
        "take": Shape(0, 0),
        "peek": Shape(0, 0, True),
        "size": Shape(0, 0, True),
        "elements": Shape(0, 0, True),
        "clear": Shape(0, 0),
    },
    model=QueueModel,
    revisions=frozenset({"offer"}),
    unordered=frozenset(TAKES),
)
