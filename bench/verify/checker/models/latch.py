"""The model of a latch. A history may contain only latches that were created without a count.

Operations: ``count_down([n])``, ``wait()``, ``count()``, ``reset([n])``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import Effect, Model, State, States, query_effect, require_int


class LatchModel(Model):
    """The state is the latch's count. ``wait`` is a read that can return only when the count is 0."""

    initial: State = 1

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "wait":
                return query_effect(lambda count: call.is_unknown or count == 0)
            case "count":
                returned = require_int(call, call.result)
                return query_effect(lambda count: count == returned)
            case "reset":
                argument = call.args[0] if call.args else None
                new_count = 1 if argument is None else require_int(call, argument, "the count")
                return Effect(lambda count: (new_count,))
        decrement = require_int(call, call.args[0], "the number") if call.args else 1

        def step(count: State) -> States:
            after = max(0, count - decrement)
            return (after,) if call.is_unknown or after == call.result else ()

        return Effect(step)


KIND: Final = Kind(
    name="latch",
    operations={
        "count_down": Shape(0, 1),
        "wait": Shape(0, 0),
        "count": Shape(0, 0, True),
        "reset": Shape(0, 1),
    },
    model=lambda calls: LatchModel(),
)
