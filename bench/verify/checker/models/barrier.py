"""The models of a barrier: whether it is broken, and how its parties wait for each other.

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
from quorate.bench.verify.checker.moves import Effect, Model, State, looks, truth
from quorate.bench.verify.checker.plain import ANY, REFUSED, unknown
from quorate.bench.verify.checker.staged import StagedModel, token_of


class BarrierModel(Model):
    """The state is whether a call has broken the barrier. A lost party may also break it at any time."""

    initial: State = False

    def effect(self, call: Call) -> Effect:
        if call.op == "broken":
            returned = truth(call)
            return looks(lambda broken: returned or not broken)
        return Effect(lambda _: (call.op == "abort",))


class PartiesModel(StagedModel):
    """A barrier for two parties. A ``wait`` call is identified by its line in the history, and a party that
    enters and leaves by its token."""

    EMPTY: ClassVar = {"broken": False, "waits": None, "coming": [], "present": [], "leaving": []}
    WAITS = ("wait", "enter", "leave")
    HOLDS = ("wait", "enter")

    def execute(self, it: SimpleNamespace, call: Call, args: list[Any], arrives: bool) -> Any:
        match call.op:
            case "wait" if arrives:
                if it.broken:
                    return None
                it.waits = None if it.waits else call.line
                return 0 if it.waits else 1
            case "wait":
                return REFUSED if it.waits == call.line else ANY
            case "enter" if arrives:
                it.coming = sorted([*it.coming, token_of(call)])
                self._advance(it)
                return ANY
            case "enter":
                return ANY if token_of(call) in it.present else REFUSED
            case "leave" if arrives:
                it.leaving.append(args[0])
                return ANY if self._part(it, args[0]) else REFUSED
            case "leave":
                return REFUSED if args[0] in it.leaving else ANY
            case "release" | "expire":
                return self._part(it, args[0])
        raise unknown(call)

    def abandon(self, it: SimpleNamespace, call: Call, is_lost: bool) -> None:
        if it.waits == call.line:
            it.waits, it.broken = None, is_lost
        self._part(it, token_of(call))

    def _part(self, it: SimpleNamespace, token: int) -> bool:
        for parties in (it.present, it.coming):
            if token in parties:
                parties.remove(token)
                self._advance(it)
                return True
        return False

    def _advance(self, it: SimpleNamespace) -> None:
        if not it.present:
            it.leaving = []
            if len(it.coming) > 1:
                it.present, it.coming = it.coming, []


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
