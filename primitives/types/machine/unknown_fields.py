"""Preserves the stored fields that a row's class does not declare. Such fields occur after a rollback to
older code, for example.

When a row is decoded, its unknown fields are attached to the decoded object. They stay with that object if
the call moves it to another place in its list, to another row, or to another table. If a command reads a row
and then replaces it, the row keeps its unknown fields, as in SQL's ``UPDATE``. That is needed because an
instance of a frozen class can only be changed by replacing it.

A class may use a field without declaring it, as when a validator converts an old format. So an unknown field
is written back only if the row then still decodes to the value that the command wrote.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import decode_value, encode_value
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.unreadable import Unreadable

_NESTED: Final = (dict, list)


class UnknownFields:
    """Remembers the stored fields that a row's class does not declare, for all objects that one call has
    read."""

    def __init__(self) -> None:
        self._fields_by_id: Final[dict[int, tuple[object, dict[Any, Any]]]] = {}
        """Maps an object's id to the object and its unknown fields. Keeping the object prevents its id from
        being reused."""

    def note(self, value: object, row: bytes) -> None:
        """Records the unknown fields of ``value``, which was decoded from ``row``. These are the fields that
        ``row`` has and ``value`` lacks."""
        for part, _, unknown in _walk(value, decode_value(row)):
            if unknown:
                self._fields_by_id[id(part)] = part, unknown

    def encode(self, codec: Codec, value: object, replaced: object) -> bytes:
        """Encodes ``value`` as a row, and adds back its unknown fields. ``replaced`` is the row's previous
        value. If ``value`` is a new object, it inherits the unknown fields of ``replaced``."""
        row = codec.encode(value)
        if not self._fields_by_id:
            return row
        plain = decode_value(row)
        insertions: dict[tuple[type, Any], list[tuple[Any, Any]]] = {}
        for part, stored, _ in _walk(value, plain):
            is_replacement = (
                part is value and type(value) is type(replaced) and id(part) not in self._fields_by_id
            )
            _, unknown = self._fields_by_id.get(id(replaced if is_replacement else part), (None, {}))
            for name, field in unknown.items():
                if type(stored) is list or name not in stored:
                    insertions.setdefault((type(part), name), []).append((stored, field))
        full_row = row
        for (_, name), fields in insertions.items():
            for stored, field in fields:
                if type(stored) is list:
                    stored.append(field)
                else:
                    stored[name] = field
            if _decodes_to_same_value(codec, extended_row := encode_value(plain), row):
                full_row = extended_row
            else:
                for stored, _ in fields:
                    stored.pop(-1 if type(stored) is list else name)
        return full_row


def _decodes_to_same_value(codec: Codec, extended_row: bytes, row: bytes) -> bool:
    value = codec.read(extended_row)
    with suppress(TypeError, TooLarge):
        return not isinstance(value, Unreadable) and codec.encode(value) == row
    return False


def _walk(value: Any, stored: Any) -> Iterator[tuple[Any, Any, dict[Any, Any]]]:
    """Yields a triple for each record and dict within ``value``: the object, its stored form, and the stored
    fields that the object lacks."""
    if type(stored) not in _NESTED:
        return
    value_type: Any = type(value)
    if getattr(value_type, "__pydantic_root_model__", False):
        yield from _walk(value.root, stored)
    elif isinstance(value, list | tuple):
        if type(stored) is list:
            for part, form in zip(value, stored, strict=False):
                yield from _walk(part, form)
    elif (parts := _map_parts_by_key(value, stored)) is not None:
        forms = stored if type(stored) is dict else dict(enumerate(stored))
        yield value, stored, {name: form for name, form in forms.items() if name not in parts}
        for name, form in forms.items():
            if type(form) in _NESTED and name in parts:
                yield from _walk(parts[name], form)


def _map_parts_by_key(value: Any, stored: dict[Any, Any] | list[Any]) -> Mapping[Any, Any] | None:
    """Returns the parts of a record or dict, keyed as in ``stored``. Returns None for any other value."""
    if isinstance(value, Mapping):
        if type(stored) is not dict:
            return None
        has_converted_keys = len(value) == len(stored) and value.keys() != stored.keys()
        return dict(zip(stored, value.values(), strict=True)) if has_converted_keys else value
    value_type: Any = type(value)
    names = _map_stored_names(value_type)
    if names is None:
        return None
    parts = {key: getattr(value, name, None) for key, name in names.items()}
    if type(stored) is list:  # Only a msgspec struct with ``array_like`` is stored as a list.
        return dict(enumerate(parts.values())) if hasattr(value_type, "__struct_config__") else None
    return parts | (getattr(value, "__pydantic_extra__", None) or {})


@lru_cache(maxsize=1024)
def _map_stored_names(kind: Any) -> dict[str, str] | None:
    """Maps each name under which a record's field may be stored to the field's attribute name. A struct's tag
    maps to an empty string. Returns None if ``kind`` is not a record type."""
    from quorate.primitives.wire.typed_codec import field_names  # Imported lazily, because it loads msgspec.

    names = field_names(kind)
    if names is None:
        return None
    if (config := getattr(kind, "__struct_config__", None)) is not None:
        tag = {} if config.tag_field is None else {config.tag_field: ""}
        return tag | dict(zip(kind.__struct_encode_fields__, names, strict=True))
    declared = getattr(kind, "model_fields", {})
    aliases = {field.serialization_alias or name: name for name, field in declared.items()}
    return aliases | {name: name for name in names}
