"""Counts the steps of a call to a user's machine, so that an endless loop ends in the same place on every
replica.

``rewriting.py`` inserts calls to this file's functions into the source of the machine's module. That includes
the functions that this file re-exports from ``sizes.py``, ``numbers.py``, ``sets.py`` and ``sums.py``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextvars import ContextVar
from typing import Any, Final

from quorate.primitives.levels import LEVEL_OF_ANY_PYTHON, LEVEL_OF_EFFECTS
from quorate.primitives.replicated.interruption import RUNNING_CALL
from quorate.primitives.types.machine.legacy.numbers import check_power, guarded, searched
from quorate.primitives.types.machine.legacy.sets import each_settled, formatted, ordered, settled, shown
from quorate.primitives.types.machine.legacy.sizes import (
    BrokeRule,
    capped,
    check_method,
    limit,
    operate,
    percent,
    spec,
)
from quorate.primitives.types.machine.legacy.sums import any_python, portable_sum
from quorate.primitives.types.machine.values import count_part

__all__ = [
    "BrokeRule",
    "begin",
    "capped",
    "each",
    "each_settled",
    "enter",
    "formatted",
    "gathered",
    "guarded",
    "leave",
    "method",
    "operate",
    "ordered",
    "pairs",
    "portable_sum",
    "power",
    "remainder",
    "searched",
    "settled",
    "shown",
    "sized",
    "spec",
    "step",
    "whole",
]

STEPS_MAX: Final = 100_000
"""The most loop iterations and function calls that one state machine call may make."""
DEPTH_MAX: Final = 100
"""The maximum nesting depth of calls to the module's functions."""


class _Steps:
    """The remaining budget of a call."""

    __slots__ = ("depth", "left")

    def __init__(self) -> None:
        self.left = STEPS_MAX
        self.depth = 0


_current: Final[ContextVar[_Steps | None]] = ContextVar("steps", default=None)
"""The step budget of the current call, or None if steps are not counted, as when a program calls the module's
functions directly. It is a context variable so that nodes in threads of one process count separately."""


def begin(level: int = 0) -> None:
    """Resets the step budget for a new call at feature level ``level``. From level 16 on, steps are not
    counted. The instrumented copy of a module may still call this file then, because a node uses that copy
    until it restarts."""
    any_python.set(level >= LEVEL_OF_ANY_PYTHON)
    is_counted = level < LEVEL_OF_EFFECTS
    _current.set(_Steps() if is_counted else None)
    count_part.set(step if is_counted else None)


def step() -> None:
    """Counts one step. Raises if the call has exceeded its step budget or its time limit."""
    steps = _current.get()
    if steps is None:
        return
    call = RUNNING_CALL.get()
    if call is not None:
        call.check()
    steps.left -= 1
    if steps.left < 0:
        raise BrokeRule(f"more than {STEPS_MAX} steps in one call: do the work in parts, with self.after")


def enter() -> None:
    """Counts a function call as one step, and increases the nesting depth."""
    step()
    steps = _current.get()
    if steps is None:
        return
    steps.depth += 1
    if steps.depth > DEPTH_MAX:
        raise BrokeRule(f"more than {DEPTH_MAX} calls inside one another")


def leave() -> None:
    """Decreases the nesting depth when a function returns; the counterpart of :func:`enter`."""
    steps = _current.get()
    if steps is not None:
        steps.depth -= 1


def each(items: Iterable[Any]) -> Iterator[Any]:
    """Iterates over ``items``, and counts one step for each item. Raises BrokeRule for a set, whose order
    differs between replicas."""
    if isinstance(items, (set, frozenset)):
        raise BrokeRule("a loop over a set, whose order differs between replicas: use sorted(...)")
    for item in items:
        step()
        yield item


def pairs(items: Iterable[Any]) -> Iterator[Any]:
    """Iterates over ``items`` and counts the steps, for a loop that unpacks each item. An item that is a set
    unpacks in sorted order."""
    return map(settled, each(items))


# --- Functions and methods that read all of an argument ---------------------------------------------------


def whole(items: Any) -> Any:
    """Prepares ``items`` for a function that consumes all of them at once: limits their number, and turns a
    set into a sorted list."""
    return ordered(capped(items))


def gathered(items: Any) -> Any:
    """Prepares ``items`` for a function that consumes all of them at once: limits their number, and makes a
    set iterate in sorted order. Unlike with :func:`whole`, a set stays a set."""
    return settled(capped(items))


def sized(size: Any) -> Any:
    """Checks and returns the argument of ``bytes`` or ``bytearray``, which is either a length or an
    iterable."""
    if isinstance(size, int):
        limit(size)
    return whole(size)


def method(owner: Any, name: str, *arguments: Any) -> Any:
    """Calls the method ``name`` of ``owner``, with set arguments in sorted order and a limit on the result's
    size. ``set.pop`` removes the first element in sorted order."""
    if name == "pop":
        if not isinstance(owner, set) or not owner:
            return owner.pop()
        first = ordered(owner)[0]
        owner.remove(first)
        return first
    if isinstance(owner, (set, frozenset)):
        return getattr(owner, name)(*arguments)
    if isinstance(owner, (str, bytes, list)) or owner is dict:
        arguments = tuple(map(whole, arguments))
        if name == "join" and hasattr(type(arguments[0]), "__next__"):
            arguments = (list(arguments[0]),)
    elif type(owner).__module__ in ("builtins", "collections"):
        arguments = tuple(map(gathered, arguments))
    check_method(owner, name, arguments)
    return getattr(owner, name)(*arguments)


def power(name: str, base: Any, exponent: Any) -> Any:
    """Applies ``**`` or ``**=`` after checking that the result is not too large."""
    check_power(base, exponent)
    return operate(name, base, exponent)


def remainder(left: Any, right: Any) -> Any:
    """Returns ``left % right``. For string formatting, checks the field widths and prints sets in sorted
    order."""
    return percent(left, shown(right) if isinstance(left, (str, bytes)) else right)
