"""Models of a register and of one entry of a map.

A cell is (value, revision, minimum revision). The value is canonical JSON text, or ``ABSENT``. The minimum
revision is the highest revision seen so far, and every later change must exceed it. If the cell's revision is
unknown, the cell stores the set of revisions that have been ruled out instead. A later result may reveal the
real revision.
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
    bool_result,
    freeze,
    make_wants,
    require_int,
    revision,
)

Cell = tuple[str, int | frozenset[int], int]
Cells = tuple[Cell, ...]

UNKNOWN_REVISION: Final[frozenset[int]] = frozenset()
EMPTY: Final[Cell] = (ABSENT, 0, 0)


class CellModel(Model):
    """The model of a register, or of one entry of a map. It ignores the entry's key."""

    initial: State = EMPTY

    def __init__(self, *, is_register: bool) -> None:
        self._is_register: Final = is_register

    def effect(self, call: Call) -> Effect:
        if self._is_register:
            return _register_effect(call)
        return entry(call, call.args[1:])

    def show(self, state: State) -> str:
        return format_cell(state)


def format_cell(cell: Cell) -> str:
    """Formats a cell's value and revision for a human reader."""
    value, cell_revision, _ = cell
    revision_text = (
        f" of revision {cell_revision}" if isinstance(cell_revision, int) and cell_revision > 0 else ""
    )
    return f"{value}{revision_text}" if value else "absent"


def _register_effect(call: Call) -> Effect:
    args = call.args
    match call.op:
        case "set":
            return put(call, args[0])
        case "get_and_set":
            if call.is_unknown:
                return put(call, args[0])
            returned = freeze(call.result)
            return _chain_steps(
                _require_value(returned, or_absent=returned == NULL),
                change_step(freeze(args[0]), call.position),
                returned,
            )
        case "compare_and_set":
            return compare_and_set_effect(call, args[0], args[1], or_absent=args[0] is None)
        case "replace":
            return replace(call, args[0], args[1], absent_is=0)
        case "unset":
            return remove(call, args)
        case _:
            return read_effect(call)


def entry(call: Call, args: list[Any]) -> Effect:
    """The effect of a call on an entry of a map. ``args``: its arguments after the key."""
    match call.op:
        case "put":
            return put(call, args[0])
        case "get_and_put":
            if call.is_unknown:
                return put(call, args[0])
            return _chain_steps(
                _require_returned_entry(call),
                change_step(freeze(args[0]), call.position),
                _returned_value(call),
            )
        case "put_if_absent":
            return put_if_absent(call, args[0])
        case "compare_and_set":
            return compare_and_set_effect(call, args[0], args[1])
        case "replace":
            return replace(call, args[0], args[1])
        case "remove":
            return remove(call, args)
        case "pop":
            return pop(call)
        case "increment":
            return increment(call, args)
        case _:
            return read_effect(call)


def change_step(value: str, position: int | None) -> Step:
    """Returns a step that sets the cell to ``value``. ``position`` is the revision of the change, if
    known."""

    def step(cell: Cell) -> Cells:
        if position is None:
            return ((value, 0 if value == ABSENT else UNKNOWN_REVISION, cell[2]),)
        return ((value, 0 if value == ABSENT else position, position),) if position > cell[2] else ()

    return step


def _require_value(value: str, *, or_absent: bool = False) -> Step:
    def step(cell: Cell) -> Cells:
        return (cell,) if cell[0] == value or (or_absent and cell[0] == ABSENT) else ()

    return step


def _require_present(cell: Cell) -> Cells:
    return () if cell[0] == ABSENT else (cell,)


def _require_revision(position: int, absent_is: int | None) -> Step:
    """Returns a step that accepts a cell only if its revision can be ``position``. The step then records that
    revision in the cell. An empty cell counts as having the revision ``absent_is``."""

    def step(cell: Cell) -> Cells:
        value, cell_revision, floor = cell
        if value == ABSENT:
            return (cell,) if position == absent_is else ()
        if isinstance(cell_revision, frozenset):
            return (
                ((value, position, position),) if position > floor and position not in cell_revision else ()
            )
        return (cell,) if cell_revision == position else ()

    return step


def _exclude_revision(position: int, absent_is: int | None) -> Step:
    """Returns a step that rejects a cell if it certainly has the revision ``position``. If the cell's
    revision is unknown, the step rules that revision out."""

    def step(cell: Cell) -> Cells:
        value, cell_revision, floor = cell
        if value == ABSENT:
            return () if position == absent_is else (cell,)
        if isinstance(cell_revision, frozenset):
            return ((value, cell_revision | {position}, floor),) if position > floor else (cell,)
        return () if cell_revision == position else (cell,)

    return step


def _negate(condition: Step) -> Step:
    """Returns a step that accepts a cell exactly if ``condition`` rejects it."""
    return lambda cell: () if condition(cell) else (cell,)


def _chain_steps(first: Step, second: Step, *wants: str) -> Effect:
    def step(cell: Cell) -> Cells:
        return tuple(after for between in first(cell) for after in second(between))

    return Effect(step, None, make_wants(*wants) if wants and NULL not in wants else None)


def put(call: Call, value: Any) -> Effect:
    """Returns the effect of a call that sets the cell unconditionally."""
    content = freeze(value)
    return Effect(
        change_step(content, revision(call, result=call.op in ("put", "set"))), content, make_wants()
    )


def _conditional_effect(
    call: Call,
    condition: Step,
    step: Step,
    gives: str,
    wants: frozenset[Any] | None,
    otherwise: Step | None = None,
) -> Effect:
    """Returns the effect of a conditional change. The call's result says whether the change was made. If it
    was not made, the effect uses the step ``otherwise``, which defaults to the negation of ``condition``."""
    if not call.is_unknown and not bool_result(call):
        return Effect(otherwise or _negate(condition), changes=False)

    def check_and_change(cell: Cell) -> Cells:
        return tuple(after for matching_cell in condition(cell) for after in step(matching_cell))

    return Effect(check_and_change, gives, wants)


def put_if_absent(call: Call, value: Any) -> Effect:
    """Returns the effect of a call that sets the cell only if it is empty."""
    content = freeze(value)
    return _conditional_effect(
        call, _require_value(ABSENT), change_step(content, call.position), content, make_wants(ABSENT)
    )


def compare_and_set_effect(call: Call, old: Any, new: Any, *, or_absent: bool = False) -> Effect:
    """Returns the effect of a call that sets the cell only if its value is ``old``."""
    old_content, content = freeze(old), freeze(new)
    wants = make_wants(old_content, ABSENT) if or_absent else make_wants(old_content)
    return _conditional_effect(
        call,
        _require_value(old_content, or_absent=or_absent),
        change_step(content, call.position),
        content,
        wants,
    )


def replace(call: Call, value: Any, expected: Any, *, absent_is: int | None = None) -> Effect:
    """Returns the effect of a call that sets the cell only if it has the expected revision."""
    expected_revision = require_int(call, expected, "the revision")
    content = freeze(value)
    step = change_step(content, call.position)
    return _conditional_effect(
        call,
        _require_revision(expected_revision, absent_is),
        step,
        gives=content,
        wants=None,
        otherwise=_exclude_revision(expected_revision, absent_is),
    )


def remove(call: Call, args: list[Any]) -> Effect:
    """Returns the effect of a call that empties the cell. The call changes nothing if the cell is already
    empty, or if ``args`` names a revision that the cell does not have."""
    step = change_step(ABSENT, call.position)
    if not args or args[0] is None:
        return _conditional_effect(call, _require_present, step, ABSENT, None)
    expected_revision = require_int(call, args[0], "the revision")
    return _conditional_effect(
        call,
        _require_revision(expected_revision, None),
        step,
        gives=ABSENT,
        wants=None,
        otherwise=_exclude_revision(expected_revision, None),
    )


def pop(call: Call) -> Effect:
    """Returns the effect of a call that empties the cell and returns its value, or null if it was empty."""
    if call.is_unknown:
        return remove(call, [])
    returned = freeze(call.result)
    empty_step = change_step(ABSENT, call.position)

    def step(cell: Cell) -> Cells:
        if cell[0] == ABSENT:
            return (cell,) if returned == NULL else ()
        return tuple(empty_step(cell)) if cell[0] == returned else ()

    return Effect(step, ABSENT, None if returned == NULL else make_wants(returned))


def increment(call: Call, args: list[Any]) -> Effect:
    """Returns the effect of a call that adds to the cell's number. An empty cell counts as 0."""
    delta = require_int(call, args[0], "what is added") if args else 1
    returned = None if call.is_unknown else require_int(call, call.result)

    def step(cell: Cell) -> Cells:
        before = 0 if cell[0] == ABSENT else json.loads(cell[0])
        if type(before) is not int or (returned is not None and before + delta != returned):
            return ()
        return tuple(change_step(str(before + delta), call.position)(cell))

    return Effect(step)


def read_effect(call: Call) -> Effect:
    """The effect of a query of a cell."""
    if call.op == "contains":
        return (
            _query_effect(_require_present)
            if bool_result(call)
            else _query_effect(_require_value(ABSENT), ABSENT)
        )
    if call.op == "check":
        checked_revision = require_int(call, call.args[-1], "the revision")
        return _query_effect(
            _require_revision(checked_revision, 0)
            if bool_result(call)
            else _exclude_revision(checked_revision, 0)
        )
    if call.op == "entry":
        return _query_effect(_require_returned_entry(call), _returned_value(call))
    returned = freeze(call.result)
    if returned == NULL:
        return _query_effect(_require_value(returned, or_absent=True), returned, ABSENT)
    if call.position is None:
        return _query_effect(_require_value(returned), returned)
    return _chain_steps(_require_value(returned), _require_revision(call.position, None), returned)._replace(
        changes=False
    )


def _query_effect(step: Step, *wants: str) -> Effect:
    return Effect(step, None, make_wants(*wants) if wants else None, changes=False)


def _returned_value(call: Call) -> str:
    if call.result is None:
        return ABSENT
    if not isinstance(call.result, dict) or "value" not in call.result:
        raise BadResult(call, "its result is to be null or an object with value and revision")
    return freeze(call.result["value"])


def _require_returned_entry(call: Call) -> Step:
    """Returns a step that accepts a cell only if it matches the value and revision that the call returned."""
    value = _returned_value(call)
    value_step = _require_value(value)
    if value == ABSENT or call.result.get("revision") is None:
        return value_step
    revision_step = _require_revision(require_int(call, call.result["revision"], "the revision"), None)

    def step(cell: Cell) -> Cells:
        return tuple(revision_step(cell)) if value_step(cell) else ()

    return step
