"""The model of the state machine ``Tally``; see ``bench/verify/workloads/machine.py``."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import Effect, Model, State, States, query_effect, require_int


class TallyModel(Model):
    """The state is the sum of all numbers added so far."""

    initial: State = 0

    def effect(self, call: Call) -> Effect:
        if call.op == "ask":
            returned = require_int(call, call.result or 0)
            return query_effect(lambda total: total == returned)
        added = require_int(call, call.args[1], "what is added")

        def step(total: State) -> States:
            after = total + added
            return (after,) if call.is_unknown or after == call.result else ()

        return Effect(step)


KIND: Final = Kind(
    name="machine",
    operations={"ask": Shape(1, 1, True), "call": Shape(2, 2)},
    model=lambda calls: TallyModel(),
)
