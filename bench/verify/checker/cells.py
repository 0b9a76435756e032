"""Models of a register and of one entry of a map.

A cell is (value, revision, minimum revision). The value is canonical JSON text, or ``ABSENT``. The minimum is
the highest revision known so far; every later change has a higher one, even if that revision is unknown. An
unknown revision is stored as the set of revisions that it cannot be; a later result may reveal it.
"""

from __future__ import annotations

import json
from typing import Any, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.moves import (
    ABSENT,
    NULL,
    BadResult,
    Effect,
    Model,
    State,
    Step,
    freeze,
    number,
    revision,
    truth,
    wanting,
)

Cell = tuple[str, int | frozenset[int], int]
Cells = tuple[Cell, ...]

UNREVEALED: Final[frozenset[int]] = frozenset()
EMPTY: Final[Cell] = (ABSENT, 0, 0)


class CellModel(Model):
    """The model of a register, or of one entry of a map. It ignores the entry's key."""

    initial: State = EMPTY

    def __init__(self, *, is_register: bool) -> None:
        self._is_register: Final = is_register

    def effect(self, call: Call) -> Effect:
        if self._is_register:
            return _register(call)
        return entry(call, call.args[1:])

    def show(self, state: State) -> str:
        return show_cell(state)


def show_cell(cell: Cell) -> str:
    """Formats a cell's value and revision for a human reader."""
    value, at, _ = cell
    known = f" of revision {at}" if isinstance(at, int) and at > 0 else ""
    return f"{value}{known}" if value else "absent"


def _register(call: Call) -> Effect:
    args = call.args
    match call.op:
        case "set":
            return put(call, args[0])
        case "get_and_set":
            if call.is_unknown:
                return put(call, args[0])
            got = freeze(call.result)
            return _then(_is(got, or_absent=got == NULL), change(freeze(args[0]), call.position), got)
        case "compare_and_set":
            return compare(call, args[0], args[1], or_absent=args[0] is None)
        case "replace":
            return replace(call, args[0], args[1], absent_is=0)
        case "unset":
            return remove(call, args)
        case _:
            return read(call)


def entry(call: Call, args: list[Any]) -> Effect:
    """The effect of a call on an entry of a map. ``args``: its arguments after the key."""
    match call.op:
        case "put":
            return put(call, args[0])
        case "get_and_put":
            if call.is_unknown:
                return put(call, args[0])
            return _then(_shows(call), change(freeze(args[0]), call.position), _shown(call))
        case "put_if_absent":
            return put_if_absent(call, args[0])
        case "compare_and_set":
            return compare(call, args[0], args[1])
        case "replace":
            return replace(call, args[0], args[1])
        case "remove":
            return remove(call, args)
        case "pop":
            return pop(call)
        case "increment":
            return increment(call, args)
        case _:
            return read(call)


def change(value: str, position: int | None) -> Step:
    """Returns a step that sets the cell to ``value``. ``position`` is the revision of the change, if
    known."""

    def step(cell: Cell) -> Cells:
        if position is None:
            return ((value, 0 if value == ABSENT else UNREVEALED, cell[2]),)
        return ((value, 0 if value == ABSENT else position, position),) if position > cell[2] else ()

    return step


def _is(value: str, *, or_absent: bool = False) -> Step:
    def step(cell: Cell) -> Cells:
        return (cell,) if cell[0] == value or (or_absent and cell[0] == ABSENT) else ()

    return step


def _there(cell: Cell) -> Cells:
    return () if cell[0] == ABSENT else (cell,)


def _of(position: int, absent_is: int | None) -> Step:
    """Returns a step that accepts a cell only if it can have the revision ``position``, and then records that
    revision. An empty cell counts as having the revision ``absent_is``."""

    def step(cell: Cell) -> Cells:
        value, at, floor = cell
        if value == ABSENT:
            return (cell,) if position == absent_is else ()
        if isinstance(at, frozenset):
            return ((value, position, position),) if position > floor and position not in at else ()
        return (cell,) if at == position else ()

    return step


def _not_of(position: int, absent_is: int | None) -> Step:
    """Returns a step that rejects a cell if it certainly has the revision ``position``. If the cell's
    revision is unknown, the step rules that revision out."""

    def step(cell: Cell) -> Cells:
        value, at, floor = cell
        if value == ABSENT:
            return () if position == absent_is else (cell,)
        if isinstance(at, frozenset):
            return ((value, at | {position}, floor),) if position > floor else (cell,)
        return () if at == position else (cell,)

    return step


def _not(condition: Step) -> Step:
    """Returns a step that accepts a cell exactly if ``condition`` rejects it."""
    return lambda cell: () if condition(cell) else (cell,)


def _then(first: Step, second: Step, *wants: str) -> Effect:
    def step(cell: Cell) -> Cells:
        return tuple(after for between in first(cell) for after in second(between))

    return Effect(step, None, wanting(*wants) if wants and NULL not in wants else None)


def put(call: Call, value: Any) -> Effect:
    """Returns the effect of a call that sets the cell unconditionally."""
    content = freeze(value)
    return Effect(change(content, revision(call, result=call.op in ("put", "set"))), content, wanting())


def _conditional(
    call: Call,
    condition: Step,
    step: Step,
    gives: str,
    wants: frozenset[Any] | None,
    otherwise: Step | None = None,
) -> Effect:
    """Returns the effect of a conditional change whose result says whether it was made. ``otherwise`` is the
    step if it was not made; the default is the negated ``condition``."""
    if not call.is_unknown and not truth(call):
        return Effect(otherwise or _not(condition), changes=False)

    def both(cell: Cell) -> Cells:
        return tuple(after for met in condition(cell) for after in step(met))

    return Effect(both, gives, wants)


def put_if_absent(call: Call, value: Any) -> Effect:
    """Returns the effect of a call that sets the cell only if it is empty."""
    content = freeze(value)
    return _conditional(call, _is(ABSENT), change(content, call.position), content, wanting(ABSENT))


def compare(call: Call, old: Any, new: Any, *, or_absent: bool = False) -> Effect:
    """Returns the effect of a call that sets the cell only if its value is ``old``."""
    was, content = freeze(old), freeze(new)
    wants = wanting(was, ABSENT) if or_absent else wanting(was)
    return _conditional(call, _is(was, or_absent=or_absent), change(content, call.position), content, wants)


def replace(call: Call, value: Any, expected: Any, *, absent_is: int | None = None) -> Effect:
    """Returns the effect of a call that sets the cell only if it has the expected revision."""
    at = number(call, expected, "the revision")
    content = freeze(value)
    step = change(content, call.position)
    return _conditional(
        call, _of(at, absent_is), step, gives=content, wants=None, otherwise=_not_of(at, absent_is)
    )


def remove(call: Call, args: list[Any]) -> Effect:
    """Returns the effect of a call that empties the cell. The call changes nothing if the cell is already
    empty, or if ``args`` names a revision that the cell does not have."""
    step = change(ABSENT, call.position)
    if not args or args[0] is None:
        return _conditional(call, _there, step, ABSENT, None)
    at = number(call, args[0], "the revision")
    return _conditional(call, _of(at, None), step, gives=ABSENT, wants=None, otherwise=_not_of(at, None))


def pop(call: Call) -> Effect:
    """Returns the effect of a call that empties the cell and returns its value, or null if it was empty."""
    if call.is_unknown:
        return remove(call, [])
    got = freeze(call.result)
    empty = change(ABSENT, call.position)

    def step(cell: Cell) -> Cells:
        if cell[0] == ABSENT:
            return (cell,) if got == NULL else ()
        return tuple(empty(cell)) if cell[0] == got else ()

    return Effect(step, ABSENT, None if got == NULL else wanting(got))


def increment(call: Call, args: list[Any]) -> Effect:
    """Returns the effect of a call that adds to the cell's number. An empty cell counts as 0."""
    by = number(call, args[0], "what is added") if args else 1
    got = None if call.is_unknown else number(call, call.result)

    def step(cell: Cell) -> Cells:
        before = 0 if cell[0] == ABSENT else json.loads(cell[0])
        if type(before) is not int or (got is not None and before + by != got):
            return ()
        return tuple(change(str(before + by), call.position)(cell))

    return Effect(step)


def read(call: Call) -> Effect:
    """The effect of a query of a cell."""
    if call.op == "contains":
        return _looks(_there) if truth(call) else _looks(_is(ABSENT), ABSENT)
    if call.op == "check":
        at = number(call, call.args[-1], "the revision")
        return _looks(_of(at, 0) if truth(call) else _not_of(at, 0))
    if call.op == "entry":
        return _looks(_shows(call), _shown(call))
    got = freeze(call.result)
    if got == NULL:
        return _looks(_is(got, or_absent=True), got, ABSENT)
    if call.position is None:
        return _looks(_is(got), got)
    return _then(_is(got), _of(call.position, None), got)._replace(changes=False)


def _looks(step: Step, *wants: str) -> Effect:
    return Effect(step, None, wanting(*wants) if wants else None, changes=False)


def _shown(call: Call) -> str:
    if call.result is None:
        return ABSENT
    if not isinstance(call.result, dict) or "value" not in call.result:
        raise BadResult(call, "its result is to be null or an object with value and revision")
    return freeze(call.result["value"])


def _shows(call: Call) -> Step:
    """Returns a step that accepts a cell only if it matches the value and revision that the call returned."""
    value = _shown(call)
    is_value = _is(value)
    if value == ABSENT or call.result.get("revision") is None:
        return is_value
    is_of = _of(number(call, call.result["revision"], "the revision"), None)

    def step(cell: Cell) -> Cells:
        return tuple(is_of(cell)) if is_value(cell) else ()

    return step
