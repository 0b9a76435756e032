"""The model of a whole map, for histories that list it, clear it, or ask for its size.

Revisions grow over all keys. A later result may reveal an unknown revision, which must then fit between those
of the changes around it.

Operations: ``get(k)``, ``entry(k)``, ``contains(k)``, ``put(k, v)`` → revision, ``get_and_put(k, v)`` →
entry, ``put_if_absent(k, v)``, ``replace(k, v, revision)``, ``compare_and_set(k, old, new)``,
``remove(k[, revision])``, ``pop(k)``, ``increment(k[, n])``, ``size()``, ``items()`` → pairs, ``clear()``,
``check(k, revision)``. Record the lock of a key as a ``lock``.

The following operations select the plain model: ``add_once(k, member)``, ``set_ttl(k, seconds)``, ``ttl(k)``
→ seconds, ``"never"`` or null, ``put_many({k: v, …})``, ``get_many([k, …])``. That model checks whether an
entry expires, but not when. It also supports ``get``, ``contains``, ``put``, ``remove(k)``,
``compare_and_set``, ``increment``, ``check(k, 0)``, ``size`` and ``clear``. ``keeping(operation, …)`` is one
of its writes with a ``ttl`` and ``keep_lifetime``.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.cells import EMPTY, Cell, CellModel, entry
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    ABSENT,
    BadResult,
    Effect,
    Model,
    State,
    Step,
    freeze,
    number,
    revision,
)
from quorate.bench.verify.checker.plain import MAP_OPERATIONS, PlainModel, execute_on_map

Entries = tuple[tuple[str, Cell], ...]
"""(key, cell) for each key in the map, sorted by key. A cell's minimum revision is the last revision that was
known when the cell changed."""
Order = tuple[tuple[str, int], ...]
"""The keys whose revision a later result may still reveal, in the order in which they changed. Each has an
upper bound on its revision, or 0 for no bound."""


class WholeMapModel(Model):
    """A state is (entries, order, last known revision)."""

    initial: State = ((), (), 0)

    def __init__(self, calls: Iterable[Call]) -> None:
        self._revealed: Final = {
            freeze(call.args[0]) for call in calls if call.outcome != "fail" and _learned(call) is not None
        }
        """The keys whose revision appears in the result of some call."""

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size":
                size = number(call, call.result)
                return Effect(lambda state: (state,) if len(state[0]) == size else ())
            case "items":
                return _items(call)
            case "clear":
                return Effect(_cleared(revision(call)), lazy=False)
            case _:
                return self._of_key(call)

    def _of_key(self, call: Call) -> Effect:
        key = freeze(call.args[0])
        inner = entry(call, call.args[1:])
        change = inner.step
        learned = _learned(call)
        after: Step = _kept
        if not KIND.operations[call.op].is_query and call.result is not False:
            after = _changed(key, revision(call, result=call.op == "put"), key in self._revealed)

        def step(state: State) -> tuple[State, ...]:
            between = state if learned is None else _learn(state, key, learned)
            if between is None:
                return ()
            held = dict(between[0])
            return tuple(
                done
                for cell in change(held.get(key, EMPTY))
                for done in after((_with(held, key, cell), *between[1:]))
            )

        # A revealed revision fixes the order among changes of other keys, so the change cannot come later.
        is_lazy = key not in self._revealed or inner.gives == ABSENT
        return Effect(step, lazy=is_lazy)

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{key}: {cell[0]}" for key, cell in state[0]) + "}"


def _learned(call: Call) -> int | None:
    """The revision of the previous entry, if the call reveals it."""
    match call.op:
        case "get":
            return call.position
        case "entry" | "get_and_put" if isinstance(call.result, dict):
            at = call.result.get("revision")
            return None if at is None else number(call, at, "the revision")
        case "check" if call.result is True:
            return number(call, call.args[1], "the revision") or None
        case "replace" if call.result is not False:
            return number(call, call.args[2], "the revision")
        case "remove" if call.result is not False and len(call.args) > 1 and call.args[1] is not None:
            return number(call, call.args[1], "the revision")
        case _:
            return None


def _learn(state: State, key: str, at: int) -> State | None:
    """Returns the state after the revision of ``key`` is revealed, or None if the entry cannot have that
    revision."""
    cells, order, floor = state
    place = next((number for number, (other, _) in enumerate(order) if other == key), None)
    if place is None:
        return state
    held = dict(cells)
    value, not_these, low = held[key]
    high = order[place][1]
    if at <= low or at in not_these or (high and at >= high):
        return None
    held[key] = (value, at, at)
    for later, _ in order[place + 1 :]:
        other, unknown, above = held[later]
        held[later] = (other, unknown, max(above, at))
    return _sorted(held), (*_below(order[:place], at), *order[place + 1 :]), max(floor, at)


def _below(order: Order, at: int) -> Order:
    return tuple((key, min(high, at) if high else at) for key, high in order)


def _with(held: dict[str, Cell], key: str, cell: Cell) -> Entries:
    """Returns the entries with the cell of ``key`` replaced, or removed if the new cell is absent."""
    changed = {**held, key: cell}
    if cell[0] == ABSENT:
        del changed[key]
    return _sorted(changed)


def _sorted(held: dict[str, Cell]) -> Entries:
    return tuple(sorted(held.items(), key=lambda item: item[0]))


def _kept(state: State) -> tuple[State, ...]:
    return (state,)


def _changed(key: str, position: int | None, is_revealed: bool) -> Step:
    """Returns a step that records ``key`` as the most recently changed entry."""

    def step(state: State) -> tuple[State, ...]:
        cells, order, floor = state
        if position is not None and position <= floor:
            return ()
        order = tuple(item for item in order if item[0] != key)
        if position is not None:
            return ((cells, _below(order, position), position),)
        held = dict(cells)
        if key not in held:
            return ((cells, order, floor),)
        value, at, _ = held[key]
        order = (*order, (key, 0)) if is_revealed else order
        return ((_with(held, key, (value, at, floor)), order, floor),)

    return step


def _items(call: Call) -> Effect:
    if not isinstance(call.result, list) or not all(
        isinstance(row, list) and len(row) == 2 for row in call.result
    ):
        raise BadResult(call, "its result is to be an array of pairs")
    returned = sorted((freeze(key), freeze(value)) for key, value in call.result)
    return Effect(lambda state: (state,) if [(key, cell[0]) for key, cell in state[0]] == returned else ())


def _cleared(position: int | None) -> Step:
    def step(state: State) -> tuple[State, ...]:
        floor = state[2]
        if position is None:
            return (((), (), floor),)
        return (((), (), position),) if position > floor else ()

    return step


KIND: Final = Kind(
    name="map",
    operations={
        "get": Shape(1, 1, True),
        "entry": Shape(1, 1, True),
        "contains": Shape(1, 1, True),
        "check": Shape(2, 2, True),
        "put": Shape(2, 2),
        "get_and_put": Shape(2, 2),
        "put_if_absent": Shape(2, 2),
        "replace": Shape(3, 3),
        "compare_and_set": Shape(3, 3),
        "remove": Shape(1, 2),
        "pop": Shape(1, 1),
        "increment": Shape(1, 2),
        "size": Shape(0, 0, True),
        "items": Shape(0, 0, True),
        "clear": Shape(0, 0),
        **MAP_OPERATIONS,
    },
    model=WholeMapModel,
    key_model=lambda: CellModel(is_register=False),
    whole=frozenset({"size", "items", "clear"}),
    revisions=frozenset({"put"}),
    plain=frozenset(MAP_OPERATIONS),
    plain_model=PlainModel(execute_on_map),
)
