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
    freeze,
    frozen_list,
    lists,
    looks,
    number,
    revised,
    revision,
    thins,
    truth,
    wanting,
)
from quorate.bench.verify.checker.plain import by_key

Number = Any
"""A key's number, or ``ABSENT``."""


class NumberModel(Model):
    """The model of one key of a counter map. A state is (number, last known revision)."""

    initial: State = (ABSENT, 0)

    def effect(self, call: Call) -> Effect:
        condition = _condition(call)
        if condition is not None:
            return looks(lambda state: condition(state[0]))
        step = revised(_change(call), _revision(call))
        if call.op == "set":
            return Effect(step, call.args[1], wanting())
        return Effect(step)


class WholeCounterMapModel(Model):
    """A state is (keys with their numbers, last known revision)."""

    initial: State = (frozenset(), 0)

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size" | "total":
                returned, counts = number(call, call.result), call.op == "size"
                return looks(
                    lambda state: (
                        returned == (len(state[0]) if counts else sum([held for _, held in state[0]]))
                    )
                )
            case "items" | "most_common":
                return _listed(call)
            case "get_many":
                keys, found = frozen_list(call, call.args[0], "the keys"), by_key(call, call.result)
                return looks(lambda state: {key: held for key, held in state[0] if key in keys} == found)
            case "add_many":
                return _add_many(call)
            case "remove_zeros":
                return thins(call, lambda entry: entry[1] != 0)
            case "clear":
                return Effect(revised(lambda held: frozenset(), _revision(call)), lazy=False)
        key = freeze(call.args[0])
        condition = _condition(call)
        if condition is not None:
            return looks(lambda state: condition(dict(state[0]).get(key, ABSENT)))
        change = _change(call)

        def step(state: State) -> States:
            held = dict(state[0])
            after = change(held.pop(key, ABSENT))
            if after is None:
                return ()
            if after != ABSENT:
                held[key] = after
            return tuple(revised(lambda _: frozenset(held.items()), _revision(call))(state))

        return Effect(step, lazy=False)

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{key}: {held}" for key, held in sorted(state[0])) + "}"


def _listed(call: Call) -> Effect:
    effect = lists(call, lambda held: (f"[{key},{n}]" for key, n in held))
    if not all(isinstance(row, list) and len(row) == 2 for row in call.result):
        raise BadResult(call, "its result must be an array of pairs")
    numbers = [number(call, n) for _, n in call.result]
    is_in_order = call.op == "items" or numbers == sorted(numbers, reverse=True)
    return effect if is_in_order else looks(lambda state: False)


def _add_many(call: Call) -> Effect:
    added = {key: number(call, n, "what is added") for key, n in by_key(call, call.args[0]).items()}

    def change(entries: frozenset[tuple[str, int]]) -> frozenset[tuple[str, int]]:
        held = dict(entries)
        return frozenset((held | {key: held.get(key, 0) + n for key, n in added.items()}).items())

    return Effect(revised(change, _revision(call)), lazy=False)


def _revision(call: Call) -> int | None:
    return revision(call, result=call.op == "set")


def _of(held: Number) -> int:
    return 0 if held == ABSENT else int(held)


def _condition(call: Call) -> Callable[[Number], bool] | None:
    """For a call that changed nothing, returns a predicate that the key's number must satisfy. Returns None
    if the call is a change."""
    match call.op:
        case "get":
            returned = number(call, call.result)
            return lambda held: _of(held) == returned
        case "contains":
            there = truth(call)
            return lambda held: (held != ABSENT) == there
        case "compare_and_set" if not call.is_unknown and not truth(call):
            old = number(call, call.args[1], "the old number")
            return lambda held: _of(held) != old
        case "remove" if not call.is_unknown and call.result is None:
            return lambda held: bool(held == ABSENT)
        case "discard" if not call.is_unknown and call.result == 0:
            return lambda held: _of(held) <= 0
    return None


def _change(call: Call) -> Callable[[Number], Number | None]:
    """Returns a function that maps a key's number to its number after the call. The function returns None if
    the call's result is impossible for that number."""
    returned = None if call.is_unknown or call.op in ("set", "compare_and_set") else number(call, call.result)
    args = [number(call, arg, "an argument") for arg in call.args[1:]]
    match call.op:
        case "set":
            return lambda held: args[0]
        case "compare_and_set":
            return lambda held: args[1] if _of(held) == args[0] else None
        case "remove":
            return lambda held: None if held == ABSENT or returned not in (None, held) else ABSENT
        case "discard":
            most = args[0] if args else 1

            def discard(held: Number) -> Number | None:
                taken = min(_of(held), most)
                if taken <= 0 or returned not in (None, taken):
                    return None
                return held - taken or ABSENT

            return discard
    by = {"increment": 1, "decrement": -1}.get(call.op) or args[0]
    after = None if returned is None else returned + by * (call.op == "get_and_add")
    return lambda held: _of(held) + by if after in (None, _of(held) + by) else None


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
