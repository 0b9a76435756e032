"""Rejects a single step of a user's state machine if it would take very long or use much memory. An example
is ``"-" * n`` for a large ``n``. Such a step would stall every replica. It would do so again after each
restart, since the call is in the log.

``rewriting.py`` puts these functions into the source of a machine's module.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterator
from itertools import chain, compress, repeat
from string import Formatter
from typing import Any, Final

SIZE_MAX: Final = 1 << 24
"""The most elements of a string or list that one step may create or read."""
BITS_MAX: Final = 1 << 20
"""The most bits of an integer that one step may create."""
_RESERVE_BYTES: Final = 1 << 26


class BrokeRule(Exception):
    """Raised when a state machine took too many steps, or depended on an order that differs between
    replicas."""


def is_memory_short() -> bool:
    """Whether this node is really low on memory. If the node has memory to spare, a MemoryError means that
    the user's code requested far too much."""
    try:
        bytearray(_RESERVE_BYTES)
    except MemoryError:
        return True
    return False


def limit(size: int, most: int = SIZE_MAX) -> None:
    """Stops the call if a step would make or read more than ``most`` elements or bits."""
    if size > most:
        raise BrokeRule(f"a step would make or read {size} elements or bits; at most {most} are allowed")


def capped(items: Any) -> Any:
    """Limits the length of ``items``, for a function that consumes all of them at once. A range is checked
    immediately. An iterator may be endless, so it is checked while it is read."""
    if isinstance(items, range):
        limit((items.stop - items.start) // items.step)
    elif hasattr(type(items), "__next__"):
        budget = repeat(True, SIZE_MAX + 1)
        return chain(compress(items, budget), _stopped(budget))
    return items


def _stopped(budget: repeat[bool]) -> Iterator[Any]:
    """Raises BrokeRule if ``budget`` is used up, and otherwise yields nothing. The caller chains this
    generator after the real elements."""
    if not operator.length_hint(budget):
        raise BrokeRule(f"a step would read more than {SIZE_MAX} elements")
    yield from ()


# --- Texts --------------------------------------------------------------------------------------------------

_LONG_NUMBER: Final = re.compile(r"\d{8,}")
_INNER_FIELD: Final = re.compile(r":[^{}]*\{")
_PERCENT: Final = re.compile(
    r"%(?P<key>\([^)]*\))?[-#0 +]*(?P<width>\*|\d*)(?:\.(?P<digits>\*|\d*))?[hlL]?(?P<kind>.)", re.DOTALL
)


def spec(text: Any) -> Any:
    """Returns a format specification such as ``>20`` unchanged. Raises BrokeRule if its width or precision is
    too large."""
    if isinstance(text, str):
        for number in _LONG_NUMBER.findall(text):
            limit(int(number[:20]))
    return text


def _format_field(value: Any, format_spec: str) -> str:
    text: str = format(value, spec(format_spec))
    return text


_SPECS: Final = Formatter()
"""Formats like ``str.format``, and checks widths before it uses them."""
vars(_SPECS)["format_field"] = _format_field


def check_format(template: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> None:
    """Checks the field widths in ``template.format(...)``. A width may also come from an argument, as in
    ``{:{}}``."""
    if _LONG_NUMBER.search(template) or _INNER_FIELD.search(template):
        _only_broken_rules(_SPECS.vformat, template, arguments, named)


def check_method(owner: Any, name: str, arguments: tuple[Any, ...]) -> None:
    """Raises BrokeRule if calling the str, bytes or int method ``name`` would create a result that is too
    large."""
    if isinstance(owner, (str, bytes, int)):
        _only_broken_rules(_check_method, owner, name, arguments)


def _check_method(owner: Any, name: str, arguments: tuple[Any, ...]) -> None:
    first = arguments[0]
    if name == "replace":
        times = owner.count(first)
        if len(arguments) > 2 and arguments[2] >= 0:
            times = min(times, arguments[2])
        limit(len(owner) + times * (len(arguments[1]) - len(first)))
    elif name == "join":
        if isinstance(first, (list, tuple)):
            limit(sum(map(len, first)) + len(owner) * len(first))
    elif name == "expandtabs":
        limit(len(owner) + owner.count("\t" if isinstance(owner, str) else b"\t") * first)
    elif isinstance(first, int):
        limit(first)


def _check_percent(template: str | bytes, values: Any) -> None:
    text = template if isinstance(template, str) else template.decode("latin-1")
    remaining_values = iter(values if isinstance(values, tuple) else (values,))
    for match in _PERCENT.finditer(text):
        for size in (match["width"], match["digits"]):
            if size:
                limit(abs(next(remaining_values)) if size == "*" else int(size[:20]))
        if match["kind"] != "%" and not match["key"]:
            next(remaining_values)


def _only_broken_rules(check: Callable[..., object], *arguments: Any) -> None:
    """Runs a size check, and ignores every error except BrokeRule. If the arguments are invalid, the real
    operation raises its own error afterwards."""
    try:
        check(*arguments)
    except BrokeRule:
        raise
    except Exception:
        pass


# --- Operators ----------------------------------------------------------------------------------------------


def operate(name: str, left: Any, right: Any) -> Any:
    """Checks the size of the result, and applies ``*``, ``**`` or ``<<``, or an in-place form. ``name`` is
    the function's name in the ``operator`` module."""
    base_name = name.removeprefix("i")
    if base_name == "mul":
        for sequence, times in ((left, right), (right, left)):
            if isinstance(sequence, (str, bytes, bytearray, list, tuple)) and isinstance(times, int):
                limit(len(sequence) * times)
    if isinstance(left, int) and isinstance(right, int):
        bits = left.bit_length()
        if base_name == "mul":
            limit(bits + right.bit_length(), BITS_MAX)
        elif base_name == "lshift":
            limit(bits + right, BITS_MAX)
        elif bits > 1:
            limit(bits * right, BITS_MAX)
    return getattr(operator, name)(left, right)


def percent(template: Any, values: Any) -> Any:
    """Returns ``template % values``. If ``template`` is a format string, first checks its field widths."""
    if isinstance(template, (str, bytes)):
        _only_broken_rules(_check_percent, template, values)
    return template % values
