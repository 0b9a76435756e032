"""The model of a list.

Operations: ``append(x)``, ``insert(i, x)`` and ``set(i, x)`` → revision, ``extend([x, …])``, ``get(i)``,
``pop([i])``, ``remove(x)``, ``index(x[, start])``, ``size()``, ``slice([start[, stop]])``, ``clear()``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    Effect,
    Model,
    Move,
    State,
    Step,
    bool_result,
    change_step,
    freeze,
    frozen_list,
    require_int,
    require_observed_writes,
    revision,
)


class ListModel(Model):
    """The model of a list. A state is (elements, revision). No change is marked ``lazy``, because any change
    may shift other elements. (The search tries a lazy change only when it is stuck.)"""

    initial: State = ((), 0)

    def effect(self, call: Call) -> Effect:
        query = _list_query(call)
        if query is not None:
            return Effect(query, changes=False)
        return Effect(change_step(_list_change(call), _list_revision(call)), lazy=False)

    def arrange(self, moves: list[Move]) -> list[Move]:
        require_observed_writes(moves, _written_values, _observed_values)
        return moves

    def show(self, state: State) -> str:
        return "[" + ", ".join(state[0]) + "]"


def _list_revision(call: Call) -> int | None:
    return revision(call, result=call.op in ("append", "insert", "set"))


def _list_query(call: Call) -> Step | None:
    args = call.args
    match call.op:
        case "get":
            index, returned = require_int(call, args[0], "the index"), freeze(call.result)
            return _query_step(lambda held: _has_index(held, index) and held[index] == returned)
        case "index":
            value, start = freeze(args[0]), require_int(call, args[1], "the start") if args[1:] else 0
            found_index = None if call.result is None else require_int(call, call.result)
            return _query_step(lambda held: _find(held, value, start) == found_index)
        case "size":
            size = require_int(call, call.result)
            return _query_step(lambda held: len(held) == size)
        case "slice":
            returned_slice = frozen_list(call, call.result)
            begin = require_int(call, args[0], "the start") if args else 0
            end = None if len(args) < 2 or args[1] is None else require_int(call, args[1], "the end")
            return _query_step(lambda held: held[begin:end] == returned_slice)
        case "remove" if not call.is_unknown and not bool_result(call):
            element = freeze(args[0])
            return _query_step(lambda held: element not in held)
        case _:
            return None


def _query_step(is_true: Callable[[tuple[str, ...]], bool]) -> Step:
    return lambda state: (state,) if is_true(state[0]) else ()


def _has_index(elements: tuple[str, ...], index: int) -> bool:
    return -len(elements) <= index < len(elements)


def _find(elements: tuple[str, ...], value: str, start: int) -> int | None:
    return elements.index(value, start) if value in elements[start:] else None


def _list_change(call: Call) -> Callable[[tuple[str, ...]], tuple[str, ...] | None]:
    args = call.args
    match call.op:
        case "append":
            added: tuple[str, ...] = (freeze(args[0]),)
            return lambda held: held + added
        case "extend":
            extended = frozen_list(call, args[0], "what is appended")
            return lambda held: held + extended
        case "insert":
            insert_index, inserted = require_int(call, args[0], "the index"), freeze(args[1])
            return lambda held: (*held[:insert_index], inserted, *held[insert_index:])
        case "set":
            set_index, value = require_int(call, args[0], "the index"), freeze(args[1])
            return lambda held: _set(held, set_index, value)
        case "pop":
            index = require_int(call, args[0], "the index") if args else -1
            returned = None if call.is_unknown else freeze(call.result)
            return lambda held: _pop(held, index, returned)
        case "remove":
            element = freeze(args[0])
            return lambda held: _pop(held, held.index(element), element) if element in held else None
        case _:
            return lambda held: ()


def _set(elements: tuple[str, ...], index: int, value: str) -> tuple[str, ...] | None:
    if not _has_index(elements, index):
        return None
    index %= len(elements)
    return (*elements[:index], value, *elements[index + 1 :])


def _pop(elements: tuple[str, ...], index: int, returned: str | None) -> tuple[str, ...] | None:
    if not _has_index(elements, index) or (returned is not None and elements[index] != returned):
        return None
    index %= len(elements)
    return (*elements[:index], *elements[index + 1 :])


def _written_values(call: Call) -> list[str]:
    match call.op:
        case "append":
            return [freeze(call.args[0])]
        case "insert" | "set":
            return [freeze(call.args[1])]
        case "extend":
            return list(frozen_list(call, call.args[0], "what is appended"))
        case _:
            return []


def _observed_values(call: Call) -> list[str]:
    match call.op:
        case "get" | "pop":
            return [freeze(call.result)]
        case "slice":
            return list(frozen_list(call, call.result))
        case "index" if call.result is not None:
            return [freeze(call.args[0])]
        case "remove" if call.result is True:
            return [freeze(call.args[0])]
        case _:
            return []


KIND: Final = Kind(
    name="list",
    operations={
        "append": Shape(1, 1),
        "insert": Shape(2, 2),
        "extend": Shape(1, 1),
        "get": Shape(1, 1, True),
        "set": Shape(2, 2),
        "pop": Shape(0, 1),
        "remove": Shape(1, 1),
        "index": Shape(1, 2, True),
        "size": Shape(0, 0, True),
        "slice": Shape(0, 2, True),
        "clear": Shape(0, 0),
    },
    model=lambda calls: ListModel(),
    revisions=frozenset({"append", "insert", "set"}),
)
