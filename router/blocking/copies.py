"""Copies the arguments of a submitted call, which the client's thread encodes only later."""

from __future__ import annotations

from collections.abc import Iterator
from copy import Error, deepcopy
from typing import Any, Final

from quorate.primitives.handles.handle import ReadLevel, Taking
from quorate.primitives.wire.position import Position

_PLAIN: Final = frozenset((str, bytes, int, float, bool, type(None)))
_KEPT: Final = (Iterator, Position, ReadLevel, Taking)


def as_it_is_now(given: Any) -> Any:
    """Returns a copy that later changes of ``given`` do not reach. What cannot be copied is no value, and
    stays for the call to use or to refuse."""
    try:
        return _copied(given)
    except (Error, RecursionError, TypeError):
        return given


def _copied(given: Any) -> Any:
    kind = type(given)
    if kind in _PLAIN or kind is object:  # The latter is a marker, which must stay itself.
        return given
    if kind is dict:  # deepcopy is slow for the usual values.
        return {key: _copied(value) for key, value in given.items()}
    if kind is list or kind is tuple:
        return kind([_copied(one) for one in given])
    if kind is memoryview:
        return memoryview(given.tobytes())
    return given if callable(given) or isinstance(given, _KEPT) else deepcopy(given)
