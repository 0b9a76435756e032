"""Simple models that execute each call on a dict and compare the result with the recorded one. They ignore
revisions and give the search no hints, so they suit only short histories."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Shape
from quorate.bench.verify.checker.moves import (
    BadResult,
    Effect,
    Model,
    State,
    States,
    freeze,
    frozen_list,
    require_int,
)

ANY: Final = object()
"""A special result of a model: any recorded result is accepted."""
REFUSED: Final = object()
"""A special result of a model: the call is impossible in this state."""


class PlainModel(Model):
    """A model whose state is the set of items of a dict. The function ``execute`` applies a call to the dict,
    and returns the result that the call should have."""

    initial: State = (frozenset(),)

    def __init__(self, execute: Callable[[dict[str, Any], Call], Any]) -> None:
        self._execute: Final = execute

    def effect(self, call: Call) -> Effect:
        self._execute({}, call)  # Raises BadResult before the search begins.
        returned = freeze(call.result)

        def step(state: State) -> States:
            fields = dict(state[0])
            result = self._execute(fields, call)
            fits = result is not REFUSED and (call.is_unknown or result is ANY or freeze(result) == returned)
            return ((frozenset(fields.items()),),) if fits else ()

        return Effect(step, lazy=False)

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{key}: {value}" for key, value in sorted(state[0])) + "}"


def unsupported_error(call: Call) -> BadResult:
    """The error for an operation or arguments that a model does not know."""
    return BadResult(call, "the plain model, which other calls on this object need, does not know it")


def freeze_keys(call: Call, values: Any) -> dict[str, Any]:
    """Returns a JSON object from a history as a dict whose keys are canonical JSON texts. Raises
    BadResult."""
    if not isinstance(values, dict):
        raise BadResult(call, "it needs an object with a value for each key")
    return {freeze(key): value for key, value in values.items()}


MAP_OPERATIONS: Final = {
    "add_once": Shape(2, 2),
    "keeping": Shape(2, 4),
    "set_ttl": Shape(2, 2),
    "ttl": Shape(1, 1, True),
    "put_many": Shape(1, 1),
    "get_many": Shape(1, 1, True),
}
"""Operations of maps and sorted maps that only :func:`execute_on_map` knows."""


class _Entry(NamedTuple):
    value: str
    expires: bool = False
    members: frozenset[str] = frozenset()


def execute_on_map(entries: dict[str, _Entry], call: Call) -> Any:
    """Executes a call on a map. The model assumes that no entry expires during the history."""
    key = freeze(call.args[0]) if call.args else ""
    current = entries.get(key)
    match call.op, call.args:
        case "size", _:
            return len(entries)
        case "contains", _:
            return current is not None
        case "check", [_, 0]:
            return current is None
        case "get", _:
            return current and json.loads(current.value)
        case "get_many", [keys]:
            present = entries.keys() & frozen_list(call, keys, "the keys")
            return {json.loads(one): json.loads(entries[one].value) for one in present}
        case "ttl", _:
            if current and current.expires:
                return ANY if type(call.result) in (int, float) and call.result > 0 else REFUSED
            return current and "never"
        case "keeping", [op, *args] if op != "add_once" or len(args) == 2:
            before = {one: entry.expires for one, entry in entries.items()}
            write = Call(call.process, call.start_us, call.kind, call.name, op, args=args, line=call.line)
            result = execute_on_map(entries, write)
            entries.update(
                {one: entry._replace(expires=before.get(one, True)) for one, entry in entries.items()}
            )
            return result
        case "set_ttl", [_, ttl]:
            if current:
                entries[key] = current._replace(expires=ttl is not None)
            return current is not None
        case "remove", [_]:
            return entries.pop(key, None) is not None
        case "compare_and_set", [_, old, new]:
            if current is None or current.value != freeze(old):
                return False
            entries[key] = _Entry(freeze(new), current.expires)
            return True
        case "increment" | "add_once", _:
            return _increment(entries, key, call)
        case "put", [_, value]:
            entries[key] = _Entry(freeze(value))
        case "put_many", [items]:
            entries.update({one: _Entry(freeze(value)) for one, value in freeze_keys(call, items).items()})
        case "clear", _:
            entries.clear()
        case _:
            raise unsupported_error(call)
    return ANY


def _increment(entries: dict[str, _Entry], key: str, call: Call) -> Any:
    entry = entries.get(key, _Entry("0"))
    count = json.loads(entry.value)
    if type(count) is not int:
        return REFUSED
    if call.op == "increment":
        count += require_int(call, call.args[1], "what is added") if call.args[1:] else 1
        entries[key] = entry._replace(value=str(count))
        return count
    member = freeze(call.args[1])
    is_new = member not in entry.members
    entries[key] = entry._replace(value=str(count + is_new), members=entry.members | {member})
    return {"is_new": is_new, "count": count + is_new}
