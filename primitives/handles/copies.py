"""Copies the arguments of a call that the client will encode later. Without a copy, the program could change
them before they are encoded."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from copy import Error, deepcopy
from inspect import isroutine
from typing import Any, Final

from quorate.primitives.handles.handle import InterruptProtected, ReadLevel
from quorate.primitives.handles.steps import Step
from quorate.primitives.wire.position import Position

_PLAIN: Final = frozenset((str, bytes, int, float, bool, type(None)))
_NEVER_COPIED: Final = (Iterator, Position, ReadLevel, InterruptProtected)


def copy_argument(argument: Any) -> Any:
    """Returns a deep copy of an argument, so that later changes to the argument do not affect the call.
    Objects that are not data, such as functions and iterators, are returned unchanged."""
    try:
        return _copy_value(argument)
    except RecursionError:  # The value is nested too deeply to be stored anyway.
        return argument


def _copy_value(original: Any) -> Any:
    kind = type(original)
    if kind in _PLAIN or kind is object:  # A bare object is a sentinel and must keep its identity.
        return original
    if kind is dict:  # deepcopy is slow for the usual values.
        return {key: _copy_value(value) for key, value in original.items()}
    if kind is list or kind is tuple:
        return kind([_copy_value(one) for one in original])
    if kind is memoryview:
        return memoryview(original.tobytes())
    if kind is Step:
        return Step(
            original.owner,
            original.method,
            _copy_value(original.arguments),
            _copy_value(dict(original.options)),
        )
    if isroutine(original) or isinstance(original, _NEVER_COPIED):
        return original
    try:
        return deepcopy(original)
    except Error, TypeError:
        return _copy_by_parts(original)


def _copy_by_parts(original: Any) -> Any:
    """Copies an object that ``deepcopy`` rejects, by copying its items or fields. Examples are a dict view,
    and a record that also holds a lock or a connection."""
    from quorate.primitives.wire.typed_codec import map_fields  # Imported late because it loads msgspec.

    if (record := map_fields(original, _copy_value)) is not None:
        return record
    if isinstance(original, Mapping):
        return {key: _copy_value(value) for key, value in original.items()}
    if isinstance(original, Collection):
        return [_copy_value(one) for one in original]
    return original
