"""Converts the keys and values that a user's state machine stores or returns.

A result may be a tuple, an enum or a dataclass, since the state machine never reads a result back. A stored
value of such a type would come back as another type, and ``row is State.PAID`` would silently be false. So
storing such a value raises an error, whose message says how to convert the value.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MappingView, Sequence
from dataclasses import fields, is_dataclass
from datetime import datetime
from enum import Enum
from typing import Any, Final

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import as_builtin, as_builtins, describe_path, encode_key, encode_value
from quorate.primitives.wire.limits import VALUE_DEPTH_MAX
from quorate.primitives.wire.unreadable import Unreadable

_SCALARS: Final = frozenset((type(None), bool, int, float, str, bytes))


class Checks:
    """What a call asks the node to check, beyond the arguments that it converts."""

    NONE: Final = 0
    ARGUMENTS: Final = 1
    """No text takes the place of a number, or the reverse."""
    RESULT: Final = 2
    """Also, the result comes back equal through its annotation."""


def encode_stored_key(key: object) -> bytes:
    """Encodes the key of a row or an event."""
    if type(key) in (str, bytes, int) or isinstance(key, Unreadable):
        return encode_key(key)
    remedy = "write str(key)"
    if isinstance(key, Enum):
        remedy = "write key.value"
    elif isinstance(key, (tuple, list)):
        remedy = 'join its parts, as in f"{row}/{seat}"'
    raise TypeError(f"the key is of type {type(key).__name__}; keys are str, bytes or int: {remedy}")


def encode_stored_value(value: Any) -> bytes:
    """Encodes a value that the state machine later reads back: a row, or the arguments of a timer."""
    try:
        return encode_value(value)
    except TypeError:
        _to_plain(value, (), False)
        raise


def encode_output(value: Any) -> bytes:
    """Encodes a value for clients: a result, or an event. Accepts every type that a typed table can hold."""
    try:
        return encode_value(value)
    except TypeError:
        pass
    try:
        return encode_value(_to_plain(value, (), True))
    except TypeError:
        pass
    from quorate.primitives.wire.typed_codec import (
        to_plain_form,  # Imported lazily, because it loads msgspec.
    )

    return encode_value(to_plain_form(value))


def encode_arguments(arguments: Sequence[Any], keywords: dict[str, Any], checks: int = Checks.NONE) -> bytes:
    """Encodes the arguments of a client's call, in their plain form."""
    body: Any = list(arguments)
    if keywords or checks:
        body = {"arguments": body, "keywords": keywords, "checks": checks}
    try:
        return encode_value(body)
    except TypeError:
        pass
    try:
        return encode_value(as_builtins(body))
    except TypeError:
        pass
    # Imported lazily, because it loads msgspec.
    from quorate.primitives.wire.typed_codec import check_models, to_plain_form

    data = encode_value(to_plain_form(body))
    check_models(body)
    return data


def _to_plain(value: Any, path: tuple[object, ...], converts: bool) -> Any:
    """Returns a copy of ``value`` that contains only encodable types. Other types are converted if
    ``converts`` is true, and otherwise raise a TypeError that names their ``path``."""
    if type(value) in _SCALARS or isinstance(value, datetime):
        return value
    if len(path) == VALUE_DEPTH_MAX:
        raise TooLarge(f"the value is nested deeper than {VALUE_DEPTH_MAX} levels")
    if type(value) is list:
        return [_to_plain(part, (*path, at), converts) for at, part in enumerate(value)]
    if type(value) is dict:
        copy: dict[object, object] = {}
        for original_key, part in value.items():
            key = as_builtin(original_key) if converts else original_key
            if type(key) is not str:
                text = f"{describe_path(path)} has a key of type {type(key).__name__}; dicts' keys are str"
                raise TypeError(f"{text}: write str(key), or use a list of pairs")
            copy[key] = _to_plain(part, (*path, key), converts)
        return copy
    converted = _convert_one_level(value) if converts else value
    if converted is value:
        text = f"{describe_path(path)} is of type {type(value).__name__}, which cannot be stored"
        raise TypeError(f"{text}: convert it {_suggest_conversion(value)}")
    return _to_plain(converted, path, converts)


def _convert_one_level(value: Any) -> Any:
    if isinstance(value, Enum):
        return value.value
    if is_dataclass(type(value)):
        return {field.name: getattr(value, field.name) for field in fields(value)}
    if isinstance(value, Mapping):
        return dict(value.items())
    if issubclass(type(value), (tuple, list, MappingView)):
        return [*value]
    return as_builtin(value)


def _suggest_conversion(value: object) -> str:
    name = type(value).__name__
    if isinstance(value, Enum):
        return f"with value.value, and back with {name}(stored)"
    if is_dataclass(type(value)):
        return f"with dataclasses.asdict(value), and back with {name}(**stored)"
    if isinstance(value, (set, frozenset)):
        return "with sorted(value)"
    if isinstance(value, Mapping):
        return "with dict(value)"
    if isinstance(value, (tuple, MappingView, Iterator)):
        return "with list(value)"
    return "to a bool, int, float, str, bytes, list, dict or datetime"
