"""Splits a history into parts that are judged separately: by object, and by key where keys are
independent."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind
from quorate.bench.verify.checker.kinds import KINDS, OPERATIONS
from quorate.bench.verify.checker.moves import (
    Model,
    Move,
    Problem,
    State,
    freeze,
    make_problem,
    narrow_intervals,
)

STATES_MAX: Final = 16
"""The maximum number of possible states that are tracked while replaying an order for display. Further states
are dropped."""


class Part(NamedTuple):
    """The calls on one object, or on one of its keys, that are checked together."""

    kind: str
    name: str
    key: str | None
    """The key as canonical JSON text, or None if the part covers the whole object."""
    calls: list[Call]
    model: Model

    @property
    def title(self) -> str:
        """The part's name for display."""
        return f"{self.kind} {self.name}" + ("" if self.key is None else f" at {self.key}")


class Finding(NamedTuple):
    """The verdict of a check that needs no search. Such checks cover non-linearizable reads, watches, and the
    times promised by ``remaining()``."""

    title: str
    judged: int
    reason: str = ""
    """The description of the violation; empty if there is none."""
    call: Call | None = None
    """The call that shows the violation."""
    related: Sequence[Call] = ()
    """The calls to display with the violation, in any order."""


def split_history(calls: Sequence[Call]) -> Iterator[Part]:
    """Yields the parts of a history that must each be linearizable. They omit failed calls, queries of
    unknown outcome, and non-linearizable reads."""
    objects: dict[tuple[str, str], list[Call]] = {}
    for call in calls:
        if call.kind != "watch":
            objects.setdefault((call.kind, call.name), []).append(call)
    for (kind, name), object_calls in objects.items():
        placed_calls = [call for call in object_calls if is_placed(call)]
        if placed_calls:
            yield from _split_object(KINDS[kind], name, object_calls, placed_calls)


def is_placed(call: Call) -> bool:
    """Returns whether the linearization must consider this call."""
    if call.outcome == "fail" or call.read != "linearizable":
        return False
    return not (call.is_unknown and OPERATIONS[call.kind][call.op].is_query)


def _split_object(kind: Kind, name: str, calls: list[Call], placed: list[Call]) -> Iterator[Part]:
    if kind.plain_model is not None and any(call.op in kind.plain for call in placed):
        yield Part(kind.name, name, None, placed, kind.plain_model)
        return
    if kind.key_model is None or any(call.op in kind.whole for call in placed):
        yield Part(kind.name, name, None, placed, kind.model(calls))
        return
    by_key: dict[str, list[Call]] = {}
    for call in placed:
        if (key := kind.key(call)) is not None:
            by_key.setdefault(freeze(key), []).append(call)
    model = kind.key_model()
    yield from (Part(kind.name, name, key, of_key, model) for key, of_key in by_key.items())


def build_problem(part: Part) -> Problem:
    """The search problem of a part. Raises BadResult."""
    moves = part.model.arrange([Move(call, part.model.effect(call)) for call in part.calls])
    # Keep the last move of each call. A call that waits has one move for each stage.
    last = {move.call: move for move in moves}.values()
    positioned = [(position, move) for move in last if (position := call_position(move.call)) is not None]
    in_order = [move for _, move in sorted(positioned, key=lambda one: (one[0], one[1].start))]
    narrow_intervals(in_order or part.model.shown_order(moves))
    return make_problem(part.model, moves)


def call_position(call: Call) -> int | None:
    return KINDS[call.kind].place(call)


def format_states(part: Part, order: Sequence[Call]) -> list[str]:
    """Formats the state after each call of an order. If several states are possible, uses the first."""
    states: list[State] = [part.model.initial]
    texts = []
    for call in order:
        step = part.model.effect(call).step
        states = list(dict.fromkeys(after for state in states for after in step(state)))[:STATES_MAX]
        texts.append(part.model.show(states[0]) if states else "?")
    return texts
