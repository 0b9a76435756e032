"""The models of a set: one for a single element, and one for the whole set.

Operations: ``add(x)``, ``remove(x)``, ``contains(x)``, ``size()``, ``elements()``, ``clear()``.

For short histories: ``retain_all([x, …])``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.cells import CellModel, format_cell
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    Effect,
    Model,
    State,
    States,
    bool_result,
    change_step,
    filter_effect,
    freeze,
    frozen_list,
    make_wants,
    query_effect,
    require_int,
    revision,
)

_PRESENT: Final = freeze(True)


class ElementModel(Model):
    """One element of a set: a cell whose value does not matter, and which has no revision."""

    initial: State = CellModel.initial

    def effect(self, call: Call) -> Effect:
        changes = {"add": (_PRESENT, ""), "remove": ("", _PRESENT)}.get(call.op)
        if changes is None:
            wanted = _PRESENT if bool_result(call) else ""
            return query_effect(lambda cell: cell[0] == wanted, wanted)
        new_value, old_value = changes
        position = revision(call)

        def step(cell: State) -> States:
            if cell[0] != old_value or (position is not None and position <= cell[2]):
                return ()
            return ((new_value, 0, cell[2] if position is None else position),)

        if not call.is_unknown and not bool_result(call):
            return query_effect(lambda cell: cell[0] == new_value, new_value)
        return Effect(step, new_value, make_wants(old_value))

    def show(self, state: State) -> str:
        return format_cell(state)


class WholeSetModel(Model):
    """The model of a whole set. A state is (elements, revision)."""

    initial: State = (frozenset(), 0)

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size":
                size = require_int(call, call.result)
                return Effect(lambda state: (state,) if len(state[0]) == size else ())
            case "elements":
                returned = frozenset(frozen_list(call, call.result))
                return Effect(lambda state: (state,) if state[0] == returned else ())
            case "retain_all":
                kept = frozen_list(call, call.args[0], "the elements")
                return filter_effect(call, lambda element: element in kept)
            case "clear":
                return Effect(change_step(lambda held: frozenset(), revision(call)), lazy=False)
        element = freeze(call.args[0])
        if call.op == "contains":
            is_present = bool_result(call)
            return Effect(lambda state: (state,) if (element in state[0]) == is_present else ())
        adds = call.op == "add"
        if not call.is_unknown and not bool_result(call):
            return Effect(lambda state: (state,) if (element in state[0]) == adds else ())
        return Effect(change_step(lambda held: _add_or_remove(held, element, adds), revision(call)))

    def show(self, state: State) -> str:
        return "{" + ", ".join(sorted(state[0])) + "}"


def _add_or_remove(elements: frozenset[str], element: str, adds: bool) -> frozenset[str] | None:
    return None if (element in elements) == adds else elements ^ {element}


KIND: Final = Kind(
    name="set",
    operations={
        "add": Shape(1, 1),
        "remove": Shape(1, 1),
        "contains": Shape(1, 1, True),
        "size": Shape(0, 0, True),
        "elements": Shape(0, 0, True),
        "clear": Shape(0, 0),
        "retain_all": Shape(1, 1),
    },
    model=lambda calls: WholeSetModel(),
    key_model=ElementModel,
    whole=frozenset({"size", "elements", "clear", "retain_all"}),
)
