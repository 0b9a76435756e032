"""The model of an id generator: each block of ids begins after the previous block. Histories do not record
the blocks that clients fetch for ``next``.

Operations: ``take(n)`` → an object with ``start`` and ``stop``. A short history may also use ``last()``,
which selects the plain model. Such a history must record every block that was taken.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import BadResult, Effect, Model, State, States, require_int
from quorate.bench.verify.checker.plain import PlainModel


class IdGeneratorModel(Model):
    """The state is the highest id that any call has returned."""

    initial: State = 0

    def effect(self, call: Call) -> Effect:
        count = require_int(call, call.args[0], "the count")
        if call.is_unknown:
            return Effect(lambda last: (last,), changes=False)
        ids = call.result
        if not isinstance(ids, dict) or not {"start", "stop"} <= ids.keys():
            raise BadResult(call, "its result must have start and stop")
        start, stop = require_int(call, ids["start"], "start"), require_int(call, ids["stop"], "stop")

        def step(last: State) -> States:
            return (stop - 1,) if last < start and stop - start == count else ()

        return Effect(step)


def _execute(state: dict[str, int], call: Call) -> Any:
    """Executes a call on an id generator. The history must contain every block taken from that generator."""
    last = state.get("last", 0)
    if call.op == "last":
        return last
    state["last"] = last + require_int(call, call.args[0], "the count")
    return range(last + 1, state["last"] + 1)


_PLAIN: Final = {"last": Shape(0, 0, True)}

KIND: Final = Kind(
    name="id_generator",
    operations={"take": Shape(1, 1), **_PLAIN},
    model=lambda calls: IdGeneratorModel(),
    plain=frozenset(_PLAIN),
    plain_model=PlainModel(_execute),
)
