"""The models of a counter map: one for a single key, and one for the whole map.

Operations: ``get(k)``, ``contains(k)``, ``set(k, n)`` → revision, ``add(k, n)``, ``increment(k)``,
``decrement(k)``, ``get_and_add(k, n)``, ``compare_and_set(k, old, new)``, ``discard(k[, n])``, ``remove(k)``,
``size()``, ``total()``, ``clear()``.

For short histories: ``add_many({k: n, …})``, ``get_many([k, …])``, ``remove_zeros()``, ``items()``,
``most_common()``.
"""

from __future__ import annotations

from collections.abc import Callable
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
    bool_result,
    change_step,
    filter_effect,
    freeze,
    frozen_list,
    listing_effect,
    make_wants,
    query_effect,
    require_int,
    revision,
)
from quorate.bench.verify.checker.plain import freeze_keys

Number = Any
"""A key's number, or ``ABSENT``."""


class NumberModel(Model):
    """The model of one key of a counter map. A state is (number, last known revision)."""

    initial: State = (ABSENT, 0)

    def effect(self, call: Call) -> Effect:
        condition = _read_condition(call)
        if condition is not None:
            return query_effect(lambda state: condition(state[0]))
        step = change_step(_make_change(call), _revision(call))
        if call.op == "set":
            return Effect(step, call.args[1], make_wants())
        return Effect(step)


class WholeCounterMapModel(Model):
    """The model of a whole counter map. A state is (set of key-number pairs, last known revision)."""

    initial: State = (frozenset(), 0)

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size" | "total":
                returned, is_size = require_int(call, call.result), call.op == "size"
                return query_effect(
                    lambda state: (
                        returned == (len(state[0]) if is_size else sum([held for _, held in state[0]]))
                    )
                )
            case "items" | "most_common":
                return _listing_effect(call)
            case "get_many":
                keys, returned_counts = (
                    frozen_list(call, call.args[0], "the keys"),
                    freeze_keys(call, call.result),
                )
                return query_effect(
                    lambda state: {key: held for key, held in state[0] if key in keys} == returned_counts
                )
            case "add_many":
                return _add_many(call)
            case "remove_zeros":
                return filter_effect(call, lambda entry: entry[1] != 0)
            case "clear":
                return Effect(change_step(lambda held: frozenset(), _revision(call)), lazy=False)
        key = freeze(call.args[0])
        condition = _read_condition(call)
        if condition is not None:
            return query_effect(lambda state: condition(dict(state[0]).get(key, ABSENT)))
        change = _make_change(call)

        def step(state: State) -> States:
            held = dict(state[0])
            after = change(held.pop(key, ABSENT))
            if after is None:
                return ()
            if after != ABSENT:
                held[key] = after
            return tuple(change_step(lambda _: frozenset(held.items()), _revision(call))(state))

        return Effect(step, lazy=False)

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{key}: {held}" for key, held in sorted(state[0])) + "}"


def _listing_effect(call: Call) -> Effect:
    effect = listing_effect(call, lambda held: (f"[{key},{n}]" for key, n in held))
    if not all(isinstance(row, list) and len(row) == 2 for row in call.result):
        raise BadResult(call, "its result must be an array of pairs")
    numbers = [require_int(call, n) for _, n in call.result]
    is_in_order = call.op == "items" or numbers == sorted(numbers, reverse=True)
    return effect if is_in_order else query_effect(lambda state: False)


def _add_many(call: Call) -> Effect:
    added = {key: require_int(call, n, "what is added") for key, n in freeze_keys(call, call.args[0]).items()}

    def change(entries: frozenset[tuple[str, int]]) -> frozenset[tuple[str, int]]:
        held = dict(entries)
        return frozenset((held | {key: held.get(key, 0) + n for key, n in added.items()}).items())

    return Effect(change_step(change, _revision(call)), lazy=False)


def _revision(call: Call) -> int | None:
    return revision(call, result=call.op == "set")


def _number_or_zero(held: Number) -> int:
    return 0 if held == ABSENT else int(held)


def _read_condition(call: Call) -> Callable[[Number], bool] | None:
    """For a call that changed nothing, returns a predicate that the key's number must satisfy. Returns None
    if the call is a change."""
    match call.op:
        case "get":
            returned = require_int(call, call.result)
            return lambda held: _number_or_zero(held) == returned
        case "contains":
            is_present = bool_result(call)
            return lambda held: (held != ABSENT) == is_present
        case "compare_and_set" if not call.is_unknown and not bool_result(call):
            old = require_int(call, call.args[1], "the old number")
            return lambda held: _number_or_zero(held) != old
        case "remove" if not call.is_unknown and call.result is None:
            return lambda held: bool(held == ABSENT)
        case "discard" if not call.is_unknown and call.result == 0:
            return lambda held: _number_or_zero(held) <= 0
    return None


def _make_change(call: Call) -> Callable[[Number], Number | None]:
    """Returns a function that takes a key's number before the call, and returns the number after the call.
    The function returns None if the call could not have had its recorded result with that number."""
    returned = (
        None if call.is_unknown or call.op in ("set", "compare_and_set") else require_int(call, call.result)
    )
    args = [require_int(call, arg, "an argument") for arg in call.args[1:]]
    match call.op:
        case "set":
            return lambda held: args[0]
        case "compare_and_set":
            return lambda held: args[1] if _number_or_zero(held) == args[0] else None
        case "remove":
            return lambda held: None if held == ABSENT or returned not in (None, held) else ABSENT
        case "discard":
            max_taken = args[0] if args else 1

            def discard(held: Number) -> Number | None:
                taken = min(_number_or_zero(held), max_taken)
                if taken <= 0 or returned not in (None, taken):
                    return None
                return held - taken or ABSENT

            return discard
    delta = {"increment": 1, "decrement": -1}.get(call.op) or args[0]
    after = None if returned is None else returned + delta * (call.op == "get_and_add")
    return lambda held: (
        _number_or_zero(held) + delta if after in (None, _number_or_zero(held) + delta) else None
    )


KIND: Final = Kind(
    name="counter_map",
    operations={
        "get": Shape(1, 1, True),
        "contains": Shape(1, 1, True),
        "set": Shape(2, 2),
        "add": Shape(2, 2),
        "increment": Shape(1, 1),
        "decrement": Shape(1, 1),
        "get_and_add": Shape(2, 2),
        "compare_and_set": Shape(3, 3),
        "discard": Shape(1, 2),
        "remove": Shape(1, 1),
        "size": Shape(0, 0, True),
        "total": Shape(0, 0, True),
        "clear": Shape(0, 0),
        "items": Shape(0, 0, True),
        "most_common": Shape(0, 0, True),
        "get_many": Shape(1, 1, True),
        "add_many": Shape(1, 1),
        "remove_zeros": Shape(0, 0),
    },
    model=lambda calls: WholeCounterMapModel(),
    key_model=NumberModel,
    whole=frozenset(
        {"size", "total", "clear", "items", "most_common", "get_many", "add_many", "remove_zeros"}
    ),
    revisions=frozenset({"set"}),
)
