"""The models of a set: one for a single element, and one for the whole set.

Operations: ``add(x)``, ``remove(x)``, ``contains(x)``, ``size()``, ``elements()``, ``clear()``.

For short histories: ``retain_all([x, …])``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.cells import CellModel, show_cell
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    Effect,
    Model,
    State,
    States,
    freeze,
    frozen_list,
    looks,
    number,
    revised,
    revision,
    thins,
    truth,
    wanting,
)

_THERE: Final = freeze(True)


class ElementModel(Model):
    """One element of a set: a cell whose value does not matter, and which has no revision."""

    initial: State = CellModel.initial

    def effect(self, call: Call) -> Effect:
        changes = {"add": (_THERE, ""), "remove": ("", _THERE)}.get(call.op)
        if changes is None:
            wanted = _THERE if truth(call) else ""
            return looks(lambda cell: cell[0] == wanted, wanted)
        to, off = changes
        position = revision(call)

        def step(cell: State) -> States:
            if cell[0] != off or (position is not None and position <= cell[2]):
                return ()
            return ((to, 0, cell[2] if position is None else position),)

        if not call.is_unknown and not truth(call):
            return looks(lambda cell: cell[0] == to, to)
        return Effect(step, to, wanting(off))

    def show(self, state: State) -> str:
        return show_cell(state)


class WholeSetModel(Model):
    """A state is (elements, revision)."""

    initial: State = (frozenset(), 0)

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size":
                size = number(call, call.result)
                return Effect(lambda state: (state,) if len(state[0]) == size else ())
            case "elements":
                returned = frozenset(frozen_list(call, call.result))
                return Effect(lambda state: (state,) if state[0] == returned else ())
            case "retain_all":
                kept = frozen_list(call, call.args[0], "the elements")
                return thins(call, lambda element: element in kept)
            case "clear":
                return Effect(revised(lambda held: frozenset(), revision(call)), lazy=False)
        element = freeze(call.args[0])
        if call.op == "contains":
            there = truth(call)
            return Effect(lambda state: (state,) if (element in state[0]) == there else ())
        adds = call.op == "add"
        if not call.is_unknown and not truth(call):
            return Effect(lambda state: (state,) if (element in state[0]) == adds else ())
        return Effect(revised(lambda held: _toggled(held, element, adds), revision(call)))

    def show(self, state: State) -> str:
        return "{" + ", ".join(sorted(state[0])) + "}"


def _toggled(held: frozenset[str], element: str, adds: bool) -> frozenset[str] | None:
    return None if (element in held) == adds else held ^ {element}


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
