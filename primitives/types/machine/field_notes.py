"""Tells each release of a class what the others know about their records' fields.

A command that stores a record notes the defaults and aliases of its fields. Another release can then find a
renamed field under its other name, and can tell that an unknown field only has its default.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cached_property, lru_cache
from typing import Any, Final

import msgspec
import msgspec.inspect

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import decode_value, encode_value
from quorate.primitives.wire.typed_codec import to_plain_form
from quorate.primitives.wire.unknown_fields import Part, list_records, map_stored_names

Notes = dict[str, list[Any]]
"""Maps a field's name to its encoded default, or None if that may vary, and to its sorted aliases."""
_EMPTY_FACTORIES: Final = (dict, frozenset, list, set, tuple)


class FieldNotes:
    """One call's access to the notes of its state machine."""

    def __init__(self, read: Callable[[], bytes | None], write: Callable[[bytes], None]) -> None:
        """The functions access a row that maps each record class's name to its ``Notes``."""
        self._read: Final = read
        self._write: Final = write

    @cached_property
    def _row(self) -> bytes:
        return self._read() or encode_value({})

    def add(self, kinds: set[type]) -> None:
        """Notes the fields of these record classes."""
        for kind in kinds:
            if (row := _merge(self._row, kind)) != self._row:
                self._write(row)
                self._row = row

    def rename_fields(self, value: Any, row: bytes) -> bytes | None:
        """Returns ``row`` with the names that the classes in ``value`` read, or None if it has those."""
        if not _has_aliases(self._row):
            return None
        whole, is_renamed = Part(value, decode_value(row)), False
        for record, unknown in list_records(whole):
            for name in unknown:
                if own_name := _find_own_name(self._row, type(record.value), name, record.form):
                    record.form[own_name], is_renamed = record.form.pop(name), True
        return encode_value(whole.form) if is_renamed else None

    def drop_defaults(self, whole: Part) -> None:
        """Removes the unknown fields that their own class would fill in again."""
        for record, unknown in list_records(whole):
            notes = _decode(self._row).get(type(record.value).__name__, {})
            for name in unknown.keys() & notes.keys():
                if notes[name][0] == encode_value(unknown[name]):
                    del record.form[name]


@lru_cache(maxsize=256)
def _decode(row: bytes) -> dict[str, Notes]:
    notes: dict[str, Notes] = decode_value(row)
    return notes


@lru_cache(maxsize=256)
def _has_aliases(row: bytes) -> bool:
    return any(aliases for notes in _decode(row).values() for _, aliases in notes.values())


@lru_cache(maxsize=1024)
def _merge(row: bytes, kind: type) -> bytes:
    """Aliases stay after a class has dropped them, because rows may still have those names."""
    notes = dict(_decode(row).get(kind.__name__, {}))
    for name, default in _list_defaults(kind):
        aliases = _list_names(row, kind, name) - {name}
        notes[name] = [default, sorted(aliases)]
    return encode_value(_decode(row) | {kind.__name__: notes})


def _list_names(row: bytes, kind: type, name: str) -> set[str]:
    """Returns a field's name, with the aliases that its class or the notes give it."""
    declared = map_stored_names(kind) or {}
    noted = _decode(row).get(kind.__name__, {}).get(name, [None, []])[1]
    return {name, *noted, *(alias for alias, field in declared.items() if field == name)}


def _find_own_name(row: bytes, kind: type, unknown_name: str, form: dict[str, Any]) -> str:
    """Returns the class's name for an unknown field, unless ``form`` has that field, too."""
    declared, names = map_stored_names(kind) or {}, _list_names(row, kind, unknown_name)
    present = {"", *map(declared.get, form)}
    for stored_name, field in declared.items():
        if stored_name == field and field not in present and names & _list_names(row, kind, field):
            return field
    return ""


def _list_defaults(kind: Any) -> Iterator[tuple[str, bytes | None]]:
    """Yields the stored name of each field, with its encoded default if that is constant."""
    if fields := getattr(kind, "__pydantic_fields__", None):
        for name, field in fields.items():
            default = msgspec.NODEFAULT if field.is_required() else field.default
            yield name, _encode_default(default, field.default_factory or msgspec.NODEFAULT)
        return
    try:
        record: Any = msgspec.inspect.type_info(kind)
    except TypeError, NameError:  # Only pydantic can read this class. Its unknown fields all count then.
        return
    for field in getattr(record, "fields", ()):
        yield field.encode_name, _encode_default(field.default, field.default_factory)


def _encode_default(default: Any, factory: Any) -> bytes | None:
    if factory is not msgspec.NODEFAULT:
        default = factory() if factory in _EMPTY_FACTORIES else msgspec.NODEFAULT
    try:
        return None if default is msgspec.NODEFAULT else encode_value(to_plain_form(default))
    except TypeError, TooLarge:  # Only a serializer can store this default.
        return None
