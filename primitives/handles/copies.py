"""Copies arguments that the client encodes later, when the program may already have changed them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from copy import Error, deepcopy
from inspect import isroutine
from typing import Any, Final

from quorate.primitives.handles.handle import ReadLevel, Taking
from quorate.primitives.handles.steps import Step
from quorate.primitives.wire.position import Position

_PLAIN: Final = frozenset((str, bytes, int, float, bool, type(None)))
_KEPT: Final = (Iterator, Position, ReadLevel, Taking)


def as_it_is_now(given: Any) -> Any:
    """Returns a deep copy that later changes of the argument do not affect. Objects that are not data are
    returned uncopied, for the call to use or reject."""
    try:
        return _copied(given)
    except RecursionError:  # The value is nested too deeply to be stored anyway.
        return given


def _copied(given: Any) -> Any:
    kind = type(given)
    if kind in _PLAIN or kind is object:  # A bare object is a sentinel and must keep its identity.
        return given
    if kind is dict:  # deepcopy is slow for the usual values.
        return {key: _copied(value) for key, value in given.items()}
    if kind is list or kind is tuple:
        return kind([_copied(one) for one in given])
    if kind is memoryview:
        return memoryview(given.tobytes())
    if kind is Step:
        return Step(given.owner, given.method, _copied(given.arguments), _copied(dict(given.options)))
    if isroutine(given) or isinstance(given, _KEPT):
        return given
    try:
        return deepcopy(given)
    except (Error, TypeError):
        return _copied_by_parts(given)


def _copied_by_parts(given: Any) -> Any:
    """Copies an object that ``deepcopy`` rejects, such as a dict view, or a record that has a lock or a
    connection besides its fields."""
    from quorate.primitives.wire.typed_codec import with_fields  # Imported late because it loads msgspec.

    if (record := with_fields(given, _copied)) is not None:
        return record
    if isinstance(given, Mapping):
        return {key: _copied(value) for key, value in given.items()}
    if isinstance(given, Collection):
        return [_copied(one) for one in given]
    return given
