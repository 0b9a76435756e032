"""Two models of a barrier. One tracks whether the barrier is broken, and the other how its parties wait for
each other.

Operations: ``abort()``, ``reset()``, ``broken()``.

The following operations select the staged model, which has two parties and supports no other operations:
``wait()`` → the arrival number, or null if the barrier is broken, ``enter()`` → token, ``leave(token)``,
``release(token)``, ``expire(token)``.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, ClassVar, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import Effect, Model, State, bool_result, query_effect
from quorate.bench.verify.checker.plain import ANY, REFUSED, unsupported_error
from quorate.bench.verify.checker.staged import StagedModel, token_of


class BarrierModel(Model):
    """A model whose state is whether a call has broken the barrier. The barrier may also break at any time
    without a call, because a party can lose its session."""

    initial: State = False

    def effect(self, call: Call) -> Effect:
        if call.op == "broken":
            returned = bool_result(call)
            return query_effect(lambda broken: returned or not broken)
        return Effect(lambda _: (call.op == "abort",))


class PartiesModel(StagedModel):
    """A barrier for two parties. A ``wait`` call is identified by its line in the history. A party that uses
    ``enter`` and ``leave`` is identified by its token."""

    EMPTY: ClassVar = {"broken": False, "waits": None, "coming": [], "present": [], "leaving": []}
    WAITS = ("wait", "enter", "leave")
    HOLDS = ("wait", "enter")

    def execute(self, state: SimpleNamespace, call: Call, args: list[Any], arrives: bool) -> Any:
        match call.op:
            case "wait" if arrives:
                if state.broken:
                    return None
                state.waits = None if state.waits else call.line
                return 0 if state.waits else 1
            case "wait":
                return REFUSED if state.waits == call.line else ANY
            case "enter" if arrives:
                state.coming = sorted([*state.coming, token_of(call)])
                self._advance_round(state)
                return ANY
            case "enter":
                return ANY if token_of(call) in state.present else REFUSED
            case "leave" if arrives:
                state.leaving.append(args[0])
                return ANY if self._remove_party(state, args[0]) else REFUSED
            case "leave":
                return REFUSED if args[0] in state.leaving else ANY
            case "release" | "expire":
                return self._remove_party(state, args[0])
        raise unsupported_error(call)

    def abandon(self, state: SimpleNamespace, call: Call, is_lost: bool) -> None:
        if state.waits == call.line:
            state.waits, state.broken = None, is_lost
        self._remove_party(state, token_of(call))

    def _remove_party(self, state: SimpleNamespace, token: int) -> bool:
        for parties in (state.present, state.coming):
            if token in parties:
                parties.remove(token)
                self._advance_round(state)
                return True
        return False

    def _advance_round(self, state: SimpleNamespace) -> None:
        if not state.present:
            state.leaving = []
            if len(state.coming) > 1:
                state.present, state.coming = state.coming, []


_PLAIN: Final = {
    **dict.fromkeys(("wait", "enter"), Shape(0, 0)),
    **dict.fromkeys(("leave", "release", "expire"), Shape(1, 1)),
}

KIND: Final = Kind(
    name="barrier",
    operations={"abort": Shape(0, 0), "reset": Shape(0, 0), "broken": Shape(0, 0, True), **_PLAIN},
    model=lambda calls: BarrierModel(),
    plain=frozenset(_PLAIN),
    plain_model=PartiesModel(),
)
