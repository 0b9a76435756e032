"""The model of a log, in which each index is checked independently.

Operations: ``append(x)`` → index, ``get(i)`` → null or an object with ``value``.

The following operations select the plain model, which also supports ``append``: ``trim(i)``, ``size()``,
``save(consumer, i)``, ``saved(consumer)``, ``forget(consumer)``, ``consumers()``, ``retain(entries)``,
``listed()`` → the pairs of key and value in a watch's initial listing.
"""

from __future__ import annotations

import json
from typing import Any, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    ABSENT,
    BadResult,
    Effect,
    Model,
    State,
    States,
    freeze,
    frozen_list,
    query_effect,
    require_int,
)
from quorate.bench.verify.checker.plain import ANY, REFUSED, PlainModel, unsupported_error


class EntryModel(Model):
    """The model of the entry at one index. The entry is written once and never changes. The state is its
    value as canonical JSON text.

    If an append has an unknown outcome, the model creates its entry when a call first returns that entry.
    """

    initial: State = ABSENT

    def effect(self, call: Call) -> Effect:
        if call.op == "append":
            appended = freeze(call.args[0])
            return Effect(lambda state: (appended,) if state == ABSENT else ())
        if call.result is None:
            return query_effect(lambda state: state == ABSENT)
        if not isinstance(call.result, dict) or "value" not in call.result:
            raise BadResult(call, "its result must be null or an object with a value")
        returned = freeze(call.result["value"])

        def step(state: State) -> States:
            return (returned,) if state in (ABSENT, returned) else ()

        return Effect(step)

    def show(self, state: State) -> str:
        return str(state) or "no entry"


def _index(call: Call) -> Any:
    """Returns the log index that a call refers to, or None for an append of unknown outcome."""
    if call.op != "append":
        return call.args[0]
    return None if call.is_unknown else require_int(call, call.result)


def _execute(state: dict[str, Any], call: Call) -> Any:
    """Executes a call on the entries of a log and the positions of its consumers."""
    values = state.setdefault("values", ())
    first, end = state.setdefault("first", 0), len(values)
    saved = dict(state.get("saved", ()))
    result: Any = ANY
    match call.op, call.args:
        case "append", [value]:
            state["values"], result = (*values, freeze(value)), end
        case "retain", [entries]:
            state["most"] = None if entries is None else require_int(call, entries, "the limit")
        case "listed", _:
            result = [[index, json.loads(values[index])] for index in range(first, end)]
        case "trim", [before]:
            state["first"] = max(first, min(end, require_int(call, before, "the index")))
        case "size", _:
            result = end - first
        case "save", [consumer, index]:
            saved[freeze(consumer)] = max(
                saved.get(freeze(consumer), 0), require_int(call, index, "the index")
            )
        case "saved", [consumer]:
            result = saved.get(freeze(consumer))
        case "forget", [consumer]:
            result = saved.pop(freeze(consumer), None) is not None
        case "consumers", _:
            pairs = sorted(f"[{consumer},{index}]" for consumer, index in saved.items())
            result = ANY if sorted(frozen_list(call, call.result)) == pairs else REFUSED
        case _:
            raise unsupported_error(call)
    if state.get("most"):
        state["first"] = max(state["first"], len(state["values"]) - state["most"])
    state["saved"] = tuple(sorted(saved.items()))
    return result


_PLAIN: Final = {
    "trim": Shape(1, 1),
    "size": Shape(0, 0, True),
    "save": Shape(2, 2),
    "saved": Shape(1, 1, True),
    "forget": Shape(1, 1),
    "consumers": Shape(0, 0, True),
    "retain": Shape(1, 1),
    "listed": Shape(0, 0, True),
}

KIND: Final = Kind(
    name="log",
    operations={"append": Shape(1, 1), "get": Shape(1, 1, True), **_PLAIN},
    model=lambda calls: EntryModel(),
    key_model=EntryModel,
    key=_index,
    plain=frozenset(_PLAIN),
    plain_model=PlainModel(_execute),
)
