"""The input of a linearizability search. Each call is represented as a pure function from a model state to
its possible next states."""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from quorate.bench.verify.checker.calls import Call, to_plain

State = Any
"""The state of a model: immutable and hashable."""
States = tuple[State, ...]
Step = Callable[[State], Sequence[State]]
"""A function that takes the state before a call, and returns the possible states after it. It returns no
states if the call's result is impossible in the given state."""

ABSENT: Final = ""
"""The value of an empty cell. ``freeze`` never returns an empty string, so this cannot clash with a real
value."""


class Effect(NamedTuple):
    """The effect of a call on a model's state, with hints for the search.

    ``lazy`` applies to calls of unknown outcome. It says that the call can safely be postponed until another
    call needs its effect, or be left out. The search tries a lazy call only when it is stuck. The hints
    ``gives`` and ``wants`` describe the first item of the state tuple. ``gives`` is the value of that item
    after the call. ``wants`` lists the values that the item may have before the call. For both hints, None
    means any value.
    """

    step: Step
    gives: Hashable | None = None
    wants: frozenset[Hashable] | None = None
    lazy: bool = True
    changes: bool = True
    """Whether the call can change the state, other than by revealing an unknown revision."""
    at_once: bool = False
    """Whether the search may place the call as soon as it fits, without missing any valid order."""
    alike: bool = True
    """Whether calls of unknown outcome with the same operation and arguments are interchangeable."""


class Model(Protocol):
    """The sequential specification of an object."""

    initial: State

    def prefers_unknown(self, state: State) -> bool:
        """Returns whether the search should try calls of unknown outcome first in this state. That helps if
        probably no other call can make progress."""
        return False

    def effect(self, call: Call) -> Effect:
        """Returns the effect of a call, consistent with its recorded result. If the call's outcome is
        unknown, returns the effect that it would have if it was applied."""

    def arrange(self, moves: list[Move]) -> list[Move]:
        """Prepares the moves for the search. An override may narrow the intervals in which they took effect,
        and omit moves that cannot change the verdict."""
        return moves

    def shown_order(self, moves: Sequence[Move]) -> Sequence[Move]:
        """Returns the moves whose order is revealed by the results of other calls, sorted in that order. It
        is used only if revisions do not give the order."""
        return ()

    def show(self, state: State) -> str:
        """Formats the state for display."""
        return str(state[0] if isinstance(state, tuple) else state)


class Move:
    """A call that took effect between the lines ``start`` and ``end`` of the history."""

    __slots__ = ("call", "effect", "end", "rank", "start", "step", "turn")

    def __init__(self, call: Call, effect: Effect) -> None:
        self.call: Final = call
        self.effect: Final = effect
        self.step: Final = effect.step
        self.start = call.line
        self.end: int | None = None if call.is_unknown else call.end_line
        """The history line by which the move had taken effect. None if the move may not have happened at all;
        an order may then omit it."""
        self.turn: int | None = None
        """The position of this move among the moves whose relative order is known. None if its position is
        unknown."""
        self.rank: tuple[int, int] | None = None
        """A sort key that decides which of several overlapping moves the search tries first. If it is None,
        ``end`` decides."""

    def __repr__(self) -> str:
        return f"<{self.call} {self.start}-{self.end}>"


class Problem(NamedTuple):
    """The input of one search: the moves on one object, or on one of its keys."""

    initial: State
    musts: list[Move]
    mays: list[Move]
    hurries: Callable[[State], bool]
    """Returns whether the search should try calls of unknown outcome first in a state. See
    :meth:`Model.prefers_unknown`."""


class BadResult(ValueError):
    """A result or an argument does not fit the operation."""

    def __init__(self, call: Call, reason: str) -> None:
        super().__init__(f"line {call.end_line or call.line}: {call.kind} {call.op}: {reason}")
        self.call: Final = call


def freeze(value: Any) -> str:
    """Returns a value as canonical JSON text. Equal values have equal texts; 1, 1.0 and true differ."""
    return json.dumps(to_plain(value), ensure_ascii=False, sort_keys=True, separators=(",", ":"))


NULL: Final = freeze(None)


def bool_result(call: Call) -> bool:
    """Returns the result of a call, which must be true or false. Raises BadResult."""
    if not isinstance(call.result, bool):
        raise BadResult(call, "its result must be true or false")
    return call.result


def require_int(call: Call, value: Any, what: str = "its result") -> int:
    """Returns ``value``, which must be an integer. Raises BadResult."""
    if isinstance(value, bool) or not isinstance(value, int):
        raise BadResult(call, f"{what} must be an integer")
    return value


def revision(call: Call, *, result: bool = False) -> int | None:
    """Returns the revision at which a call took effect, or None if unknown. Pass ``result=True`` if the
    call's result is its revision."""
    if call.position is not None or call.is_unknown or not result or call.result is None:
        return call.position
    return require_int(call, call.result)


def frozen_list(call: Call, values: Any, what: str = "its result") -> tuple[str, ...]:
    """Returns the items of a list as canonical JSON texts. Raises BadResult if ``values`` is not a list."""
    if not isinstance(values, list):
        raise BadResult(call, f"{what} must be an array")
    return tuple(map(freeze, values))


def query_effect(is_true: Callable[[State], bool], *wants: Hashable) -> Effect:
    """Returns the effect of a query: it changes nothing, and is possible only in states for which ``is_true``
    holds."""
    return Effect(
        lambda state: (state,) if is_true(state) else (),
        None,
        make_wants(*wants) if wants else None,
        changes=False,
    )


def change_step(change: Callable[[Any], Any], position: int | None) -> Step:
    """Returns a step for states of the form (content, revision). The step applies ``change`` to the content.
    It is impossible if ``change`` returns None, or if ``position`` is not above the state's revision."""

    def step(state: State) -> States:
        after = change(state[0])
        if after is None or (position is not None and position <= state[1]):
            return ()
        return ((after, state[1] if position is None else position),)

    return step


def listing_effect(call: Call, items: Callable[[Any], Iterable[str]]) -> Effect:
    """Returns the effect of a query that lists a state's content in any order. ``items`` yields the expected
    items as canonical JSON texts."""
    returned = sorted(frozen_list(call, call.result))
    return query_effect(lambda state: sorted(items(state[0])) == returned)


def filter_effect(call: Call, keeps: Callable[[Any], bool]) -> Effect:
    """Returns the effect of a call that removes the items for which ``keeps`` is false. The call's result is
    the number of removed items."""
    removed = None if call.is_unknown else require_int(call, call.result)

    def change(content: Any) -> Any:
        remaining = type(content)(filter(keeps, content))
        return remaining if removed in (None, len(content) - len(remaining)) else None

    return Effect(change_step(change, revision(call)), lazy=False)


def make_wants(*values: Hashable) -> frozenset[Hashable]:
    """Builds a value for :attr:`Effect.wants`."""
    return frozenset(values)


def require_observed_writes(
    moves: Iterable[Move],
    written_values: Callable[[Call], list[str]],
    observed_values: Callable[[Call], list[str]],
) -> None:
    """Finds the calls of unknown outcome that certainly took effect, and sets their ``end``. A call certainly
    took effect if another call returned a value that no other call wrote. ``written_values`` gives the values
    that a call writes, and ``observed_values`` gives the values that it returned."""
    writers: dict[str, list[Move]] = {}
    ends: dict[str, int] = {}
    for move in moves:
        for value in written_values(move.call):
            writers.setdefault(value, []).append(move)
        end = move.end
        if end is not None:
            ends.update((value, min(ends.get(value, end), end)) for value in observed_values(move.call))
    for value, end in ends.items():
        value_writers = writers.get(value, ())
        if len(value_writers) == 1 and value_writers[0].call.is_unknown:
            current_end = value_writers[0].end
            value_writers[0].end = end if current_end is None else min(current_end, end)


def narrow_intervals(moves: Sequence[Move]) -> None:
    """Narrows the intervals of moves whose order is known. Afterwards, no move starts before its predecessor
    starts, and no move ends after its successor ends."""
    start = 0
    for turn, move in enumerate(moves):
        move.turn = turn
        start = move.start = max(start, move.start)
    end: int | None = None
    for move in reversed(moves):
        if move.end is not None and end is not None:
            move.end = min(end, move.end)
        end = move.end if move.end is not None else end
        move.rank = None


def make_problem(model: Model, moves: Sequence[Move]) -> Problem:
    """Builds a search problem, separating the moves that must be placed from those that may be omitted."""
    musts = [move for move in moves if move.end is not None]
    return Problem(model.initial, musts, [move for move in moves if move.end is None], model.prefers_unknown)
