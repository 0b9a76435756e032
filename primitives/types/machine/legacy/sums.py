"""The ``sum`` in the module of a user's state machine, which rounds alike on every Python.

Python 3.12 began to correct the rounding errors of ``sum``, and 3.14 corrects more of them. This one adds
from left to right, like Python 3.11 and like a loop with ``+=``. That rule needs no special case for
infinities or mixed types. A class that wants the exact sum has ``math.fsum``.
"""

from __future__ import annotations

from contextvars import ContextVar
from functools import reduce, update_wrapper
from operator import add
from typing import Any, Final

any_python: Final[ContextVar[bool]] = ContextVar("any_python", default=False)
"""Whether the call has ``LEVEL_OF_ANY_PYTHON``. An import lacks it: old entries use its constants, too."""


def _in_order(items: Any, /, start: Any = 0) -> Any:
    return reduce(add, items, sum((), start))  # The built-in function refuses to start with a text.


class _Sum:
    """Looks like the built-in function to old log entries. A function would become a method in a class."""

    def __call__(self, /, *arguments: Any, **named: Any) -> Any:
        return _in_order(*arguments, **named) if any_python.get() else sum(*arguments, **named)

    def __repr__(self) -> str:
        return repr(sum)


_Sum.__name__ = type(sum).__name__
portable_sum: Final[Any] = update_wrapper(_Sum(), sum)
