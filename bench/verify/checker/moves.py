"""The input of a search: calls as pure steps between the states of a model."""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from quorate.bench.verify.checker.calls import Call, to_plain

State = Any
"""The state of a model: immutable and hashable."""
States = tuple[State, ...]
Step = Callable[[State], Sequence[State]]
"""The possible states after a call; none if the call cannot have returned its result here."""

ABSENT: Final = ""
"""The value of an empty cell. No frozen value is empty."""


class Effect(NamedTuple):
    """The effect of a call.

    An unknown call is ``lazy`` if it can always be moved behind the next call that does not need it, or left
    out. The search then tries it only where it is stuck. ``gives`` is the aspect of the state that the call
    leads to, ``wants`` those in which it can be placed; None: any. The aspect of a state is its first part.
    """

    step: Step
    gives: Hashable | None = None
    wants: frozenset[Hashable] | None = None
    lazy: bool = True
    changes: bool = True
    """Whether it can change the state, other than by revealing an unknown revision."""
    at_once: bool = False
    """Whether the search may place it as soon as it can, without losing any order."""
    alike: bool = True
    """Whether unknown calls with the same operation and arguments can stand for each other."""


class Model(Protocol):
    """The sequential specification of an object."""

    initial: State

    def hurries(self, state: State) -> bool:
        """Whether probably only an unknown call leads further."""
        return False

    def effect(self, call: Call) -> Effect:
        """The effect of a call: of a known one with its result, or of an unknown one if it takes effect."""

    def arrange(self, moves: list[Move]) -> list[Move]:
        """Prepares the moves for the search. It may narrow when they took effect, and leave out some that
        change no verdict."""
        return moves

    def shown_order(self, moves: Sequence[Move]) -> Sequence[Move]:
        """Moves whose order other calls have shown. Only needed where no revisions tell it."""
        return ()

    def show(self, state: State) -> str:
        """The state, for people."""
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
        """None: the order may leave it out."""
        self.turn: int | None = None
        """Its number among the moves whose order is known; None: its order is unknown."""
        self.rank: tuple[int, int] | None = None
        """Its preferred place among overlapping moves; None: by its end."""

    def __repr__(self) -> str:
        return f"<{self.call} {self.start}-{self.end}>"


class Problem(NamedTuple):
    """Moves of one object, or of one key of it."""

    initial: State
    musts: list[Move]
    mays: list[Move]
    hurries: Callable[[State], bool]
    """See :meth:`Model.hurries`."""


class BadResult(ValueError):
    """A result or an argument does not fit the operation."""

    def __init__(self, call: Call, reason: str) -> None:
        super().__init__(f"line {call.end_line or call.line}: {call.kind} {call.op}: {reason}")
        self.call: Final = call


def freeze(value: Any) -> str:
    """The text of a value. Equal values have equal texts; 1, 1.0 and true differ."""
    return json.dumps(to_plain(value), ensure_ascii=False, sort_keys=True, separators=(",", ":"))


NULL: Final = freeze(None)


def truth(call: Call) -> bool:
    """The result of a call, which must be true or false. Raises BadResult."""
    if not isinstance(call.result, bool):
        raise BadResult(call, "its result must be true or false")
    return call.result


def number(call: Call, value: Any, what: str = "its result") -> int:
    """The value, which must be an integer. Raises BadResult."""
    if isinstance(value, bool) or not isinstance(value, int):
        raise BadResult(call, f"{what} must be an integer")
    return value


def revision(call: Call, *, result: bool = False) -> int | None:
    """The revision at which a call took effect, if known. ``result``: its result is the revision."""
    if call.position is not None or call.is_unknown or not result or call.result is None:
        return call.position
    return number(call, call.result)


def frozen_list(call: Call, values: Any, what: str = "its result") -> tuple[str, ...]:
    """The frozen values of a list. Raises BadResult."""
    if not isinstance(values, list):
        raise BadResult(call, f"{what} must be an array")
    return tuple(map(freeze, values))


def looks(is_true: Callable[[State], bool], *wants: Hashable) -> Effect:
    """The effect of a query whose result is true of the state."""
    return Effect(
        lambda state: (state,) if is_true(state) else (),
        None,
        wanting(*wants) if wants else None,
        changes=False,
    )


def revised(change: Callable[[Any], Any], position: int | None) -> Step:
    """Changes a state (content, revision); impossible where ``change`` gives None."""

    def step(state: State) -> States:
        after = change(state[0])
        if after is None or (position is not None and position <= state[1]):
            return ()
        return ((after, state[1] if position is None else position),)

    return step


def lists(call: Call, items: Callable[[Any], Iterable[str]]) -> Effect:
    """The effect of a query that returns the frozen ``items`` of a state's content, in any order."""
    returned = sorted(frozen_list(call, call.result))
    return looks(lambda state: sorted(items(state[0])) == returned)


def thins(call: Call, keeps: Callable[[Any], bool]) -> Effect:
    """The effect of a change that removes items from a state's content, and returns how many."""
    removed = None if call.is_unknown else number(call, call.result)

    def change(held: Any) -> Any:
        left = type(held)(filter(keeps, held))
        return left if removed in (None, len(held) - len(left)) else None

    return Effect(revised(change, revision(call)), lazy=False)


def wanting(*values: Hashable) -> frozenset[Hashable]:
    """A value for :attr:`Effect.wants`."""
    return frozenset(values)


def require(
    moves: Iterable[Move], given: Callable[[Call], list[str]], seen: Callable[[Call], list[str]]
) -> None:
    """Gives an end to unknown calls that certainly took effect: those whose value only they can have written,
    and another call returned. ``given``: the values that a call writes; ``seen``: those that it returned."""
    givers: dict[str, list[Move]] = {}
    ends: dict[str, int] = {}
    for move in moves:
        for value in given(move.call):
            givers.setdefault(value, []).append(move)
        end = move.end
        if end is not None:
            ends.update((value, min(ends.get(value, end), end)) for value in seen(move.call))
    for value, end in ends.items():
        found = givers.get(value, ())
        if len(found) == 1 and found[0].call.is_unknown:
            known = found[0].end
            found[0].end = end if known is None else min(known, end)


def tighten(moves: Sequence[Move]) -> None:
    """Narrows moves whose order is known: none began before its predecessor did, and none ended after its
    successor had."""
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


def split(model: Model, moves: Sequence[Move]) -> Problem:
    """The search problem of some moves."""
    musts = [move for move in moves if move.end is not None]
    return Problem(model.initial, musts, [move for move in moves if move.end is None], model.hurries)
