"""Counts the steps of a call to a user's machine, so that an endless loop ends in the same place on every
replica.

``loading.py`` puts the functions of this file into the source of the machine's module, and those of
``sizes.py``, ``numbers.py``, ``sets.py`` and ``sums.py`` that it imports.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextvars import ContextVar
from typing import Any, Final

from quorate.primitives.levels import LEVEL_OF_ANY_PYTHON, LEVEL_OF_EFFECTS
from quorate.primitives.replicated.interruption import RUNNING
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
"""Passes of loops and calls of functions in one call of a machine."""
DEPTH_MAX: Final = 100
"""Functions of the module that wait for one another."""


class _Steps:
    """The remaining budget of a call."""

    __slots__ = ("depth", "left")

    def __init__(self) -> None:
        self.left = STEPS_MAX
        self.depth = 0


_current: Final[ContextVar[_Steps | None]] = ContextVar("steps", default=None)
"""Nodes in threads of one process count separately. None: a program calls the module's functions itself."""


def begin(level: int = 0) -> None:
    """Starts to count for another call, which has the features of ``level``. From level 16 on, nothing is
    counted: a node keeps its copy of a module until it restarts."""
    any_python.set(level >= LEVEL_OF_ANY_PYTHON)
    is_counted = level < LEVEL_OF_EFFECTS
    _current.set(_Steps() if is_counted else None)
    count_part.set(step if is_counted else None)


def step() -> None:
    """Counts a step, and checks the time of the call."""
    steps = _current.get()
    if steps is None:
        return
    call = RUNNING.get()
    if call is not None:
        call.check()
    steps.left -= 1
    if steps.left < 0:
        raise BrokeRule(f"more than {STEPS_MAX} steps in one call: do the work in parts, with self.after")


def enter() -> None:
    """Counts the call of a function."""
    step()
    steps = _current.get()
    if steps is None:
        return
    steps.depth += 1
    if steps.depth > DEPTH_MAX:
        raise BrokeRule(f"more than {DEPTH_MAX} calls inside one another")


def leave() -> None:
    """Undoes the depth of :func:`enter`."""
    steps = _current.get()
    if steps is not None:
        steps.depth -= 1


def each(items: Iterable[Any]) -> Iterator[Any]:
    """Iterates over ``items`` and counts them. Refuses sets, whose order differs between replicas."""
    if isinstance(items, (set, frozenset)):
        raise BrokeRule("a loop over a set, whose order differs between replicas: use sorted(...)")
    for item in items:
        step()
        yield item


def pairs(items: Iterable[Any]) -> Iterator[Any]:
    """Like :func:`each`, for a loop that takes each item apart."""
    return map(settled, each(items))


# --- Functions and methods that read all of an argument ---------------------------------------------------


def whole(items: Any) -> Any:
    """Returns ``items`` for a function that reads all of them at once, or makes that many bytes."""
    return ordered(capped(items))


def gathered(items: Any) -> Any:
    """Like :func:`whole`, for functions that can also use a set as such."""
    return settled(capped(items))


def sized(size: Any) -> Any:
    """Returns the argument of ``bytes``, which may be a length."""
    if isinstance(size, int):
        limit(size)
    return whole(size)


def method(owner: Any, name: str, *arguments: Any) -> Any:
    """Calls a method that would show the order of a set, or that can make something huge."""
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
    """Like :func:`operate`, for ``**``."""
    check_power(base, exponent)
    return operate(name, base, exponent)


def remainder(left: Any, right: Any) -> Any:
    """Applies ``%``, which also formats texts."""
    return percent(left, shown(right) if isinstance(left, (str, bytes)) else right)
