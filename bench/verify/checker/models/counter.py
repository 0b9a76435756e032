"""The model of a counter.

Operations: ``get()``, ``set(n)`` → revision, ``add(n)``, ``increment()``, ``decrement()``,
``get_and_add(n)``, ``compare_and_set(old, new)``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    Effect,
    Model,
    State,
    bool_result,
    change_step,
    make_wants,
    query_effect,
    require_int,
    revision,
)


class CounterModel(Model):
    """The model of a counter. A state is (number, last known revision)."""

    initial: State = (0, 0)

    def effect(self, call: Call) -> Effect:
        is_unknown = call.is_unknown
        match call.op:
            case "get":
                returned = require_int(call, call.result)
                return query_effect(lambda state: state[0] == returned, returned)
            case "set":
                new_value = require_int(call, call.args[0], "the number")
                return Effect(
                    change_step(lambda _: new_value, revision(call, result=True)), new_value, make_wants()
                )
            case "compare_and_set":
                old, new = (require_int(call, arg, "the number") for arg in call.args)
                if is_unknown or bool_result(call):
                    step = change_step(lambda held: new if held == old else None, revision(call))
                    return Effect(step, new, make_wants(old))
                return query_effect(lambda state: state[0] != old)
        delta = {"increment": 1, "decrement": -1}.get(call.op)
        delta = require_int(call, call.args[0], "what is added") if delta is None else delta
        if is_unknown:
            return Effect(change_step(lambda held: held + delta, None))
        before = require_int(call, call.result) - (0 if call.op == "get_and_add" else delta)
        step = change_step(lambda held: before + delta if held == before else None, revision(call))
        return Effect(step, before + delta, make_wants(before))


KIND: Final = Kind(
    name="counter",
    operations={
        "get": Shape(0, 0, True),
        "set": Shape(1, 1),
        "add": Shape(1, 1),
        "increment": Shape(0, 0),
        "decrement": Shape(0, 0),
        "get_and_add": Shape(1, 1),
        "compare_and_set": Shape(2, 2),
    },
    model=lambda calls: CounterModel(),
    revisions=frozenset({"set"}),
)
