"""Reads an argument whose models list the fields that their sender has not set.

Such a field still travels with its value, because the node might compute another default. But a class that
lacks the field ignores it, and a class that has it counts it as not set.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.wire.codec import decode_value, encode_value
from quorate.primitives.wire.typed_codec import UNSET_KEY, take_unset_names
from quorate.primitives.wire.unknown_fields import Part, list_records, map_stored_names
from quorate.primitives.wire.unreadable import Unreadable

_MARK: Final = UNSET_KEY.encode()


def read_argument(read: Callable[[bytes], Any], plain: Any) -> Part:
    """Returns the value or an ``Unreadable``, with the form that was read."""
    data = encode_value(plain)
    if _MARK not in data:
        return Part(read(data), plain)
    form = decode_value(data)
    marked = list(take_unset_names(form))
    unset = {id(record): names for record, names in marked}
    value = read(encode_value(form))
    if is_outdated := isinstance(value, Unreadable):  # The class may forbid the fields that it lacks.
        removed = [(record, name, record.pop(name)) for record, names in marked for name in names]
        value = read(encode_value(form))
        for fields, name, content in removed:
            fields[name] = content
    for record, unknown in list_records(Part(value, form)):
        for name in unknown.keys() & unset.get(id(record.form), ()):
            del record.form[name]
            is_outdated = True
    whole = Part(read(encode_value(form)) if is_outdated else value, form)
    for record, _ in list_records(whole):
        if (fields_set := getattr(record.value, "model_fields_set", None)) is not None:
            kind: type = type(record.value)
            declared = map_stored_names(kind) or {}
            fields_set.difference_update(map(declared.get, unset.get(id(record.form), ())))
    return whole
