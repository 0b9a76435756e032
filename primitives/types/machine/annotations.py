"""Reads the annotations of a state machine's methods, and chooses their codecs."""

from __future__ import annotations

from annotationlib import Format, get_annotations
from collections import abc
from collections.abc import Callable
from inspect import unwrap
from types import SimpleNamespace
from typing import (
    Any,
    Final,
    Literal,
    Never,
    NoReturn,
    TypeAliasType,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from quorate.primitives.wire.plain_codec import Codec

_SCALARS: Final = (type(None), bool, int, float, str, bytes)
_NUMBERS: Final = (bool, int, float)
_UNRESTRICTED: Final = (None, Any, object, Never, NoReturn)
_SEQUENCES: Final = (list, abc.Collection, abc.Iterable, abc.MutableSequence, abc.Sequence)
_MAPPINGS: Final = (dict, abc.Mapping, abc.MutableMapping)


def find_codec(method: Callable[..., Any], name: str) -> Codec | None:
    """Returns the codec for the parameter ``name``, or for ``"return"``. Returns None if the annotation is
    plain or missing. Raises TypeError if no value could be converted to it."""
    what = f"the annotation of {'the result' if name == 'return' else name} in {unwrap(method).__qualname__}"
    try:
        if _is_plain(kind := _evaluate(method, name), ()) and not _is_choice(kind):
            return None
    except NameError as error:
        raise TypeError(f"{what} cannot be read: {error}; import or define it in the module") from error
    from quorate.primitives.wire.typed_codec import get_typed_codec  # It loads msgspec.

    try:
        return get_typed_codec(kind, False)
    except TypeError as error:
        raise TypeError(f"{what} cannot be used: {error}") from error


def list_confusions(method: Callable[..., Any], name: str) -> tuple[type, ...]:
    """Returns the types that a parameter could silently mistake for its own: numbers for text, or text for a
    number or bool. Call it after :func:`find_codec` has returned None."""
    kind = _evaluate(method, name)
    members = get_args(kind) if get_origin(kind) is Union else (kind,)
    kinds = [getattr(one, "__supertype__", one) for one in members if one is not type(None)]
    if kinds == [str]:
        return _NUMBERS
    return (str,) if kinds and all(one in _NUMBERS for one in kinds) else ()


def _evaluate(method: Callable[..., Any], name: str) -> Any:
    """Evaluates one annotation alone, so that the others may name what only type checkers import."""
    function = unwrap(method)
    annotations = get_annotations(function, format=Format.FORWARDREF)
    if name not in annotations:
        return Any
    holder = SimpleNamespace(__annotations__={name: annotations[name]})
    type_variables = {one.__name__: one for one in function.__type_params__}
    return get_type_hints(holder, function.__globals__, type_variables, include_extras=True)[name]


def _is_choice(kind: Any) -> bool:
    """Whether a type only allows certain texts or numbers, and perhaps None."""
    members = (
        [one for one in get_args(kind) if one is not type(None)] if get_origin(kind) is Union else [kind]
    )
    values = get_args(members[0]) if len(members) == 1 and get_origin(members[0]) is Literal else ()
    return bool(values) and all(type(value) in (str, int) for value in values)


def _is_plain(kind: Any, outer_aliases: tuple[TypeAliasType, ...]) -> bool:
    """Whether every value of this type is decoded as it was sent. A datetime is not: it may come as text."""
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if isinstance(origin, TypeAliasType):
        if origin in outer_aliases:
            return True
        parts, outer_aliases = (origin.__value__, *parts), (*outer_aliases, origin)
    elif origin is Literal:
        parts = tuple(map(type, parts))
    elif hasattr(kind, "__supertype__"):  # A NewType.
        parts = (kind.__supertype__,)
    elif isinstance(kind, TypeVar):
        parts = (kind.__bound__, *kind.__constraints__)
    elif origin in _MAPPINGS:
        if parts and getattr(parts[0], "__supertype__", parts[0]) not in (str, Any):
            return False
    elif origin is not Union and origin not in _SEQUENCES:
        return kind in _SCALARS or kind in _UNRESTRICTED
    return all(_is_plain(part, outer_aliases) for part in parts)
