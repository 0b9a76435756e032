"""The models of a multimap: one for a single key, and one for the whole multimap.

Operations: ``get(k)``, ``count(k)``, ``contains(k, v)``, ``contains_key(k)``, ``put(k, v)``,
``remove(k, v)``, ``remove_all(k)``, ``replace_values(k, [v, …])``, ``size()``, ``key_count()``, ``clear()``.

For short histories: ``keys()``, ``items()``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    Effect,
    Model,
    Move,
    State,
    States,
    bool_result,
    change_step,
    freeze,
    frozen_list,
    listing_effect,
    query_effect,
    require_int,
    require_observed_writes,
    revision,
)

Values = tuple[str, ...]


class ValuesModel(Model):
    """The model of one key of a multimap. A state is (values in order, revision). Only removals are marked
    ``lazy``, because other changes affect the order of later values. (The search tries a lazy change only
    when it is stuck.)"""

    initial: State = ((), 0)

    def effect(self, call: Call) -> Effect:
        condition = _read_condition(call)
        if condition is not None:
            return query_effect(lambda state: condition(state[0]))
        return Effect(change_step(_make_change(call), revision(call)), lazy=call.op == "remove")

    def arrange(self, moves: list[Move]) -> list[Move]:
        require_observed_writes(moves, _written_values, _observed_values)
        return moves

    def shown_order(self, moves: Sequence[Move]) -> Sequence[Move]:
        """Returns the puts in the order that the longest ``get`` result reveals. Skips values that were put
        more than once."""
        putters: dict[str, list[Move]] = {}
        for move in moves:
            for value in _written_values(move.call):
                putters.setdefault(value, []).append(move)
        longest_result = max(
            (_observed_values(move.call) for move in moves if move.call.op == "get"), key=len, default=[]
        )
        sole_writers = [putters[value][0] for value in longest_result if len(putters.get(value, ())) == 1]
        return [move for move in sole_writers if move.call.op == "put"]

    def show(self, state: State) -> str:
        return "[" + ", ".join(state[0]) + "]"


class WholeMultimapModel(Model):
    """The model of a whole multimap. A state is (keys with their values, revision)."""

    initial: State = (frozenset(), 0)

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size":
                size = require_int(call, call.result)
                return query_effect(lambda state: sum([len(values) for _, values in state[0]]) == size)
            case "key_count":
                count = require_int(call, call.result)
                return query_effect(lambda state: len(state[0]) == count)
            case "keys":
                return listing_effect(call, lambda held: (key for key, _ in held))
            case "items":
                return listing_effect(
                    call, lambda held: (f"[{key},{one}]" for key, values in held for one in values)
                )
            case "clear":
                return Effect(change_step(lambda held: frozenset(), revision(call)), lazy=False)
        key = freeze(call.args[0])
        condition = _read_condition(call)
        if condition is not None:
            return query_effect(lambda state: condition(dict(state[0]).get(key, ())))
        change = _make_change(call)

        def step(state: State) -> States:
            held = dict(state[0])
            after = change(held.pop(key, ()))
            if after is None:
                return ()
            if after:
                held[key] = after
            return tuple(change_step(lambda _: frozenset(held.items()), revision(call))(state))

        return Effect(step, lazy=False)

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{key}: [{', '.join(values)}]" for key, values in sorted(state[0])) + "}"


def _written_values(call: Call) -> list[str]:
    """The values that a call may have added."""
    match call.op:
        case "put" if call.is_unknown or bool_result(call):
            return [freeze(call.args[1])]
        case "replace_values":
            return list(frozen_list(call, call.args[1], "the values"))
    return []


def _observed_values(call: Call) -> list[str]:
    """Returns the values that the call's result shows to be present. The call must have a known outcome."""
    match call.op:
        case "get":
            return list(frozen_list(call, call.result))
        case "contains" if bool_result(call):
            return [freeze(call.args[1])]
        case "put" | "remove" if bool_result(call) is (call.op == "remove"):
            return [freeze(call.args[1])]
    return []


def _read_condition(call: Call) -> Callable[[Values], bool] | None:
    """For a call that changed nothing, returns a predicate that the key's values must satisfy. Returns None
    if the call is a change."""
    match call.op:
        case "get":
            returned = frozen_list(call, call.result)
            return lambda held: held == returned
        case "count":
            count = require_int(call, call.result)
            return lambda held: len(held) == count
        case "contains_key":
            has_any = bool_result(call)
            return lambda held: bool(held) == has_any
        case "contains":
            value, is_present = freeze(call.args[1]), bool_result(call)
            return lambda held: (value in held) == is_present
        case "put" | "remove" if not call.is_unknown and not bool_result(call):
            value, was_put = freeze(call.args[1]), call.op == "put"
            return lambda held: (value in held) == was_put
    return None


def _make_change(call: Call) -> Callable[[Values], Values | None]:
    """Returns a function that takes a key's values before the call, and returns the values after the call.
    The function returns None if the call could not have had its recorded result with those values."""
    match call.op:
        case "put":
            added = freeze(call.args[1])
            return lambda held: None if added in held else (*held, added)
        case "remove":
            removed = freeze(call.args[1])
            return lambda held: tuple(one for one in held if one != removed) if removed in held else None
    returned = None if call.is_unknown else require_int(call, call.result)
    new_values = frozen_list(call, call.args[1], "the values") if call.op == "replace_values" else ()
    distinct = tuple(dict.fromkeys(new_values))
    return lambda held: distinct if returned in (None, len(held)) else None


KIND: Final = Kind(
    name="multimap",
    operations={
        "get": Shape(1, 1, True),
        "count": Shape(1, 1, True),
        "contains": Shape(2, 2, True),
        "contains_key": Shape(1, 1, True),
        "put": Shape(2, 2),
        "remove": Shape(2, 2),
        "remove_all": Shape(1, 1),
        "replace_values": Shape(2, 2),
        "size": Shape(0, 0, True),
        "key_count": Shape(0, 0, True),
        "clear": Shape(0, 0),
        "keys": Shape(0, 0, True),
        "items": Shape(0, 0, True),
    },
    model=lambda calls: WholeMultimapModel(),
    key_model=ValuesModel,
    whole=frozenset({"size", "key_count", "clear", "keys", "items"}),
)
