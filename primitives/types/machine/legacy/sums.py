"""A replacement for ``sum`` in users' state machine modules, which rounds the same way on every Python
version.

Python 3.12 began to correct the rounding errors of ``sum``, and 3.14 corrects more of them. This replacement
adds from left to right, like Python 3.11 and like a loop with ``+=``. That rule needs no special case for
infinities or mixed types. A class that wants the exact sum has ``math.fsum``.
"""

from __future__ import annotations

from contextvars import ContextVar
from functools import reduce, update_wrapper
from operator import add
from typing import Any, Final

any_python: Final[ContextVar[bool]] = ContextVar("any_python", default=False)
"""Whether the current call runs at ``LEVEL_OF_ANY_PYTHON`` or above. It is false while a module is imported,
because the import computes constants that old log entries also use."""


def _in_order(items: Any, /, start: Any = 0) -> Any:
    """Adds ``items`` to ``start`` from left to right, without correcting rounding errors."""
    # sum((), start) raises the built-in's error if start is a string.
    return reduce(add, items, sum((), start))


class _Sum:
    """Replaces the built-in ``sum``. For old log entries, it behaves exactly like the built-in. It is a
    callable object because a plain function would become a bound method when stored in a class."""

    def __call__(self, /, *arguments: Any, **named: Any) -> Any:
        return _in_order(*arguments, **named) if any_python.get() else sum(*arguments, **named)

    def __repr__(self) -> str:
        return repr(sum)


_Sum.__name__ = type(sum).__name__
portable_sum: Final[Any] = update_wrapper(_Sum(), sum)
