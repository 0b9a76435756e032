"""The model of a latch. Histories have only latches that were created without a count.

Operations: ``count_down([n])``, ``wait()``, ``count()``, ``reset([n])``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import Effect, Model, State, States, looks, number


class LatchModel(Model):
    """The state is the latch's count. ``wait`` is a read that can return only when the count is 0."""

    initial: State = 1

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "wait":
                return looks(lambda count: call.is_unknown or count == 0)
            case "count":
                returned = number(call, call.result)
                return looks(lambda count: count == returned)
            case "reset":
                given = call.args[0] if call.args else None
                to = 1 if given is None else number(call, given, "the count")
                return Effect(lambda count: (to,))
        by = number(call, call.args[0], "the number") if call.args else 1

        def step(count: State) -> States:
            after = max(0, count - by)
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
