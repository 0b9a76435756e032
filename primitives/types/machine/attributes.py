"""Finds what a typed row would lose because its class does not declare it as a field."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, Final

from quorate.primitives.wire.codec import describe_path
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.typed_codec import Path, fields_of

_SCALARS: Final = frozenset((type(None), bool, int, float, str, bytes))


def check_attributes(codec: Codec, value: Any, row: bytes, old_row: bytes | None) -> None:
    """Raises TypeError if ``value`` has an attribute that reading its ``row`` does not bring back. An
    attribute that the class computes may be outdated: it passes if it is as ``old_row`` gave it."""
    attributes = dict(_list_attributes(value, ()))
    for stored in filter(None, (row, old_row)):
        if attributes:
            for path, read in _list_attributes(codec.read(stored), ()):
                # Helpers such as locks compare by identity, so they never come back equal.
                if path in attributes and (attributes[path] == read or _has_only_identity(read)):
                    del attributes[path]
    for path in attributes:
        remedy = "trim the deque in the command" if path[-1] == "maxlen" else "declare it as a field"
        raise TypeError(f"{describe_path(path)} would be lost: {remedy}")


def _has_only_identity(value: object) -> bool:
    return value is not None and type(value).__eq__ is object.__eq__


def _list_attributes(value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """Yields the path and value of each attribute that is no field, anywhere in ``value``."""
    if isinstance(value, deque) and value.maxlen is not None:
        yield (*path, "maxlen"), value.maxlen
    parts: Mapping[Any, Any] | None
    if isinstance(value, list | tuple | deque):
        parts = dict(enumerate(value))
    elif isinstance(value, Mapping):
        parts = value
    elif (parts := fields_of(value)) is not None:
        for name, attribute in getattr(value, "__dict__", {}).items():
            is_cache = isinstance(getattr(type(value), name, None), cached_property)
            if name not in parts and not name.startswith("__") and not is_cache:
                yield (*path, name), attribute
    for name, part in (parts or {}).items():
        if type(part) not in _SCALARS:
            yield from _list_attributes(part, (*path, name))
