"""Guards users' machines against numbers that keep Python busy for minutes or days in a single step, as in
``9.99 in range(10**12)`` or ``Fraction("1e99999999")``.

Logs hold calls that older releases ran without these guards, and such calls must keep their results. So a
guard either finds the same result faster, or refuses only what takes over four minutes of CPU time. That is
why the limits are far above the limits in ``sizes.py``. Lowering them would need a new feature level.
"""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from fractions import Fraction
from functools import partial
from typing import Any, Final

from quorate.primitives.types.machine.legacy.sizes import BrokeRule

_DIGITS_MAX: Final = 5_000_000
"""The most digits that a Decimal may have when it is converted to an integer."""
_DIGITS_IN_MEMORY: Final = 1_000_000_000
_EXPONENT_MAX: Final = 90_000_000
"""The largest allowed exponent of a power of ten."""
_POWER_BITS_MAX: Final = 180_000_000
"""The largest allowed size, in bits, of a power with any base. Factors of two in the base do not count, since
they are cheap."""
_FACTORS_MAX: Final = 9_000_000
"""The most factors that ``factorial``, ``perm`` or ``comb`` may multiply."""
_FACTORS_BITS: Final = 63
"""If the number of factors needs more bits than this, Python itself raises OverflowError at once."""


# --- Ranges -------------------------------------------------------------------------------------------------

_NO_NUMBERS: Final = (object, str, bytes, bytearray, list, tuple, dict, set, frozenset, type(None))
"""An object that inherits ``__eq__`` from one of these types never equals an integer."""


def searched(items: Any) -> Any:
    """Prepares ``items`` for ``in``, ``count`` or ``index``: wraps a range so that the search is fast, and
    returns anything else unchanged."""
    kind: Any = type(items)
    return _Range(items) if kind is range else items


class _Range:
    """Wraps a range to search it in constant time. Python itself scans the whole range for anything but a
    plain integer."""

    __slots__ = ("_items", "count", "index")

    def __init__(self, items: Any) -> None:
        self._items: Final = items
        self.count: Final[Any] = partial(_search, items, "count")
        self.index: Final[Any] = partial(_search, items, "index")

    def __contains__(self, item: Any) -> bool:
        items, wanted = _narrowed(self._items, item)
        return wanted in items


def _search(items: Any, method: str, *arguments: Any) -> Any:
    """Calls ``count`` or ``index`` on a range, without scanning the whole range."""
    if len(arguments) != 1:
        return getattr(items, method)(*arguments)
    items, wanted = _narrowed(items, arguments[0])
    return getattr(items, method)(wanted)


def _narrowed(items: Any, item: Any) -> tuple[Any, Any]:
    """Returns a (range, item) pair that is fast to search, and that gives the same result or error as
    searching ``items`` for ``item``."""
    kind: Any = type(item)
    if kind is int or kind is bool or not items:
        return items, item
    if kind is float or kind is Decimal or kind is Fraction:
        low, high = sorted((items[0], items[-1]))
        is_whole = item == item and low <= item <= high and int(item) == item  # NaN has no order.
        as_integer = int(item) if is_whole else None
    elif kind.__eq__ is int.__eq__:
        as_integer = operator.index(item)
    elif any(kind.__eq__ is one.__eq__ for one in _NO_NUMBERS):
        as_integer = None
    else:
        return items, item
    return (items, as_integer) if as_integer is not None and as_integer in items else (range(0), item)


# --- Functions that make huge numbers -----------------------------------------------------------------------


def guarded(function: Any) -> Any:
    """Wraps ``function`` in a check of its arguments if it can produce a huge number. Returns any other
    function unchanged."""
    for risky_function, check in _CHECKS:
        if function is risky_function:
            return partial(_checked, function, check)
    return function


def _checked(steps_function: Any, steps_check: Any, *arguments: Any, **named: Any) -> Any:
    """Runs ``steps_check`` on the arguments, and then calls ``steps_function`` with them."""
    # Of the guarded functions, only round() is checked with keywords.
    if not named or steps_function is round:
        with suppress(TypeError, ValueError):  # Wrong arguments: the function raises its own error.
            steps_check(*arguments, **named)
    if steps_function is round and _rounds_to_zero(arguments, named):
        return 0
    return steps_function(*arguments, **named)


def _rounds_to_zero(arguments: tuple[Any, ...], named: dict[str, Any]) -> bool:
    """Whether ``round`` gets an integer and an ``ndigits`` so negative that the result is 0. Python would
    first compute that huge power of ten."""
    bound_arguments = dict(zip(("number", "ndigits"), arguments, strict=False)) | named
    kinds = {name: type(value) for name, value in bound_arguments.items()}
    if len(arguments) + len(named) != 2 or kinds != {"number": int, "ndigits": int}:
        return False
    return bool(-bound_arguments["ndigits"] > bound_arguments["number"].bit_length())


def _refuse_above(size: Any, limit: int, unit: str) -> None:
    if size > limit:
        raise BrokeRule(f"a step would compute a number of over {limit} {unit}: check the arguments first")


def _check_integer(number: Any) -> None:
    if type(number) is Decimal and number.is_finite() and number:
        if number.adjusted() > _DIGITS_IN_MEMORY:
            raise MemoryError  # Python raises it at once where the host lacks the memory.
        _refuse_above(number.adjusted(), _DIGITS_MAX, "digits")


def _check_round(number: Any, ndigits: Any = None) -> None:
    if ndigits is None:
        _check_integer(number)
    elif type(number) is Fraction and type(ndigits) is int:
        _refuse_above(abs(ndigits), _EXPONENT_MAX, "digits")


def _check_fraction(numerator: Any) -> None:
    if type(numerator) is Decimal and numerator.is_finite() and numerator:
        _refuse_above(abs(int(numerator.as_tuple().exponent)), _EXPONENT_MAX, "digits")
    elif type(numerator) is str:
        digits, letter, exponent = numerator.replace("E", "e").rpartition("e")
        if letter:
            # Parse the text with a zero exponent first, so that malformed text still raises its usual error.
            Fraction(digits + letter + re.sub(r"\d", "0", exponent))
            _refuse_above(abs(int(exponent)), _EXPONENT_MAX, "digits")


def _check_perm(n: Any, k: Any = None) -> None:
    factors = n if k is None else k
    if type(n) is int and type(factors) is int and factors <= n and factors.bit_length() <= _FACTORS_BITS:
        _refuse_above(factors, _FACTORS_MAX, "factors")


def _check_factorial(n: Any) -> None:
    _check_perm(n)


def _check_comb(n: Any, k: Any) -> None:
    if type(n) is int and type(k) is int:
        _check_perm(n, min(k, n - k))


def check_power(base: Any, exponent: Any) -> None:
    """Raises BrokeRule if ``base`` is a Fraction and ``base ** exponent`` would be too large to compute."""
    if type(base) is Fraction and type(exponent) is int and base:
        for part in (base.numerator, base.denominator):
            odd = abs(part) // (part & -part)
            _refuse_above((odd.bit_length() - 1) * abs(exponent), _POWER_BITS_MAX, "bits")


_CHECKS: Final[tuple[tuple[Any, Callable[..., None]], ...]] = (
    (int, _check_integer),
    (round, _check_round),
    (Fraction, _check_fraction),
    (math.ceil, _check_integer),
    (math.floor, _check_integer),
    (math.trunc, _check_integer),
    (math.comb, _check_comb),
    (math.factorial, _check_factorial),
    (math.perm, _check_perm),
)
GUARDED: Final = frozenset(function.__name__ for function, _ in _CHECKS)
"""The names of the functions whose arguments :func:`guarded` checks."""
