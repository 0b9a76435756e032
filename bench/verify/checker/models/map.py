"""The model of a whole map, for histories that list it, clear it, or ask for its size.

All keys share one increasing sequence of revisions. If the revision of a change is unknown, a later result
may reveal it. It must then lie between the revisions of the previous and the next change.

Operations: ``get(k)``, ``entry(k)``, ``contains(k)``, ``put(k, v)`` → revision, ``get_and_put(k, v)`` →
entry, ``put_if_absent(k, v)``, ``replace(k, v, revision)``, ``compare_and_set(k, old, new)``,
``remove(k[, revision])``, ``pop(k)``, ``increment(k[, n])``, ``size()``, ``items()`` → pairs, ``clear()``,
``check(k, revision)``. Record the lock of a key as a ``lock``.

The following operations select the plain model: ``add_once(k, member)``, ``set_ttl(k, seconds)``, ``ttl(k)``
→ seconds, ``"never"`` or null, ``put_many({k: v, …})``, ``get_many([k, …])``. That model checks whether an
entry expires, but not when. It also supports ``get``, ``contains``, ``put``, ``remove(k)``,
``compare_and_set``, ``increment``, ``check(k, 0)``, ``size`` and ``clear``. ``keeping(operation, …)`` records
one of these writes when it is called with both ``ttl`` and ``keep_lifetime``.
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
    require_int,
    revision,
)
from quorate.bench.verify.checker.plain import MAP_OPERATIONS, PlainModel, execute_on_map

Entries = tuple[tuple[str, Cell], ...]
"""(key, cell) for each key in the map, sorted by key. A cell's minimum revision is the last revision that was
known when the cell changed."""
Order = tuple[tuple[str, int], ...]
"""The keys whose revision is still unknown but may be revealed by a later result, in the order in which they
changed. Each key is paired with an upper bound on its revision, or with 0 if there is no bound."""


class WholeMapModel(Model):
    """The model of a whole map. A state is (entries, order, last known revision)."""

    initial: State = ((), (), 0)

    def __init__(self, calls: Iterable[Call]) -> None:
        self._revealed: Final = {
            freeze(call.args[0])
            for call in calls
            if call.outcome != "fail" and _revealed_revision(call) is not None
        }
        """The keys whose revision appears in the result of some call."""

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size":
                size = require_int(call, call.result)
                return Effect(lambda state: (state,) if len(state[0]) == size else ())
            case "items":
                return _items_effect(call)
            case "clear":
                return Effect(_clear_step(revision(call)), lazy=False)
            case _:
                return self._key_effect(call)

    def _key_effect(self, call: Call) -> Effect:
        key = freeze(call.args[0])
        inner = entry(call, call.args[1:])
        change = inner.step
        revealed_revision = _revealed_revision(call)
        record_change: Step = _keep_state
        if not KIND.operations[call.op].is_query and call.result is not False:
            record_change = _record_change_step(
                key, revision(call, result=call.op == "put"), key in self._revealed
            )

        def step(state: State) -> tuple[State, ...]:
            between = (
                state
                if revealed_revision is None
                else _apply_revealed_revision(state, key, revealed_revision)
            )
            if between is None:
                return ()
            held = dict(between[0])
            return tuple(
                next_state
                for cell in change(held.get(key, EMPTY))
                for next_state in record_change((_with_cell(held, key, cell), *between[1:]))
            )

        # If a result reveals this key's revision, that fixes the change's order relative to changes of other
        # keys. The search then cannot postpone the change.
        is_lazy = key not in self._revealed or inner.gives == ABSENT
        return Effect(step, lazy=is_lazy)

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{key}: {cell[0]}" for key, cell in state[0]) + "}"


def _revealed_revision(call: Call) -> int | None:
    """Returns the revision that the entry had before this call, or None if the call does not reveal it."""
    match call.op:
        case "get":
            return call.position
        case "entry" | "get_and_put" if isinstance(call.result, dict):
            entry_revision = call.result.get("revision")
            return None if entry_revision is None else require_int(call, entry_revision, "the revision")
        case "check" if call.result is True:
            return require_int(call, call.args[1], "the revision") or None
        case "replace" if call.result is not False:
            return require_int(call, call.args[2], "the revision")
        case "remove" if call.result is not False and len(call.args) > 1 and call.args[1] is not None:
            return require_int(call, call.args[1], "the revision")
        case _:
            return None


def _apply_revealed_revision(state: State, key: str, entry_revision: int) -> State | None:
    """Returns the state after the revision of ``key`` is revealed, or None if the entry cannot have that
    revision."""
    cells, order, floor = state
    index = next((number for number, (other, _) in enumerate(order) if other == key), None)
    if index is None:
        return state
    held = dict(cells)
    value, excluded, low = held[key]
    high = order[index][1]
    if entry_revision <= low or entry_revision in excluded or (high and entry_revision >= high):
        return None
    held[key] = (value, entry_revision, entry_revision)
    for later, _ in order[index + 1 :]:
        other, unknown, above = held[later]
        held[later] = (other, unknown, max(above, entry_revision))
    return (
        _sort_entries(held),
        (*_cap_revisions(order[:index], entry_revision), *order[index + 1 :]),
        max(floor, entry_revision),
    )


def _cap_revisions(order: Order, limit: int) -> Order:
    return tuple((key, min(high, limit) if high else limit) for key, high in order)


def _with_cell(held: dict[str, Cell], key: str, cell: Cell) -> Entries:
    """Returns the entries with the cell of ``key`` replaced, or removed if the new cell is absent."""
    changed = {**held, key: cell}
    if cell[0] == ABSENT:
        del changed[key]
    return _sort_entries(changed)


def _sort_entries(cells: dict[str, Cell]) -> Entries:
    return tuple(sorted(cells.items(), key=lambda item: item[0]))


def _keep_state(state: State) -> tuple[State, ...]:
    return (state,)


def _record_change_step(key: str, position: int | None, is_revealed: bool) -> Step:
    """Returns a step that records ``key`` as the most recently changed entry."""

    def step(state: State) -> tuple[State, ...]:
        cells, order, floor = state
        if position is not None and position <= floor:
            return ()
        order = tuple(item for item in order if item[0] != key)
        if position is not None:
            return ((cells, _cap_revisions(order, position), position),)
        held = dict(cells)
        if key not in held:
            return ((cells, order, floor),)
        value, entry_revision, _ = held[key]
        order = (*order, (key, 0)) if is_revealed else order
        return ((_with_cell(held, key, (value, entry_revision, floor)), order, floor),)

    return step


def _items_effect(call: Call) -> Effect:
    if not isinstance(call.result, list) or not all(
        isinstance(row, list) and len(row) == 2 for row in call.result
    ):
        raise BadResult(call, "its result is to be an array of pairs")
    returned = sorted((freeze(key), freeze(value)) for key, value in call.result)
    return Effect(lambda state: (state,) if [(key, cell[0]) for key, cell in state[0]] == returned else ())


def _clear_step(position: int | None) -> Step:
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
