"""Writes etcd's messages as JSON, as etcd's own gateway does: 64-bit numbers are strings, bytes are base64,
and members of enumerations have names. Fields without a value are left out.

This module parses the encoded message by hand, since ``protobuf`` cannot convert a message incrementally."""

from __future__ import annotations

import json
from binascii import b2a_base64
from typing import Final

from quorate.shards.frontends.etcd.wire.messages import ENUMERATIONS, FIELDS, Field
from quorate.shards.frontends.etcd.wire.varints import read_varint

SLICE_FIELDS: Final = 2000
SLICE_BYTES: Final = 256 * 1024
"""One slice of JSON output ends after ``SLICE_FIELDS`` fields or ``SLICE_BYTES`` bytes of the encoded
message."""
_BY_NUMBER: Final[dict[str, dict[int, Field]]] = {
    kind: {field.number: field for field in fields} for kind, fields in FIELDS.items()
}


class _Level:
    """The writer's state for one nesting level: a message that is being written as JSON."""

    __slots__ = ("end", "fields", "is_in_list", "last_field")

    def __init__(self, kind: str, end: int) -> None:
        self.fields: Final = _BY_NUMBER[kind]
        self.end: Final = end
        self.last_field = 0
        """The number of the last field that was written."""
        self.is_in_list = False

    def begin_value(self, field: Field) -> bytes:
        """Returns the JSON that must precede a value of ``field`` (separators, the field's name, brackets),
        and records the field as written."""
        if self.is_in_list and field.number == self.last_field:
            return b","
        separator = "]," if self.is_in_list else "," if self.last_field else ""
        self.last_field, self.is_in_list = field.number, field.is_list
        bracket = "[" if field.is_list else ""
        return f'{separator}"{field.name}":{bracket}'.encode()


class JsonWriter:
    """Converts one encoded response to JSON, a slice at a time. The items of each repeated field must be
    adjacent in the encoding."""

    __slots__ = ("_data", "_levels", "_offset")

    def __init__(self, kind: str, data: bytes) -> None:
        self._data: Final = data
        self._offset = 0
        self._levels: Final[list[_Level]] = [_Level(kind, len(data))]

    @property
    def is_done(self) -> bool:
        """Whether :meth:`next` has returned everything."""
        return not self._levels

    def next(self) -> bytes:
        """Returns the next slice of the JSON text."""
        data, offset, levels = self._data, self._offset, self._levels
        out = [b"" if offset else b"{"]
        fields_left, slice_end = SLICE_FIELDS, offset + SLICE_BYTES
        while levels:
            level = levels[-1]
            if offset >= level.end:
                out.append(b"]}" if level.is_in_list else b"}")
                levels.pop()
                continue
            if not fields_left or offset >= slice_end:
                break
            fields_left -= 1
            tag, offset = read_varint(data, offset)
            value, offset = read_varint(data, offset)  # A value or a length: etcd uses no other wire types.
            end = offset + value if tag & 7 == 2 else offset
            field = level.fields.get(tag >> 3)
            if field is not None and field.kind in _BY_NUMBER:
                out += (level.begin_value(field), b"{")
                levels.append(_Level(field.kind, end))
                continue
            if field is not None and (value or field.is_list):
                out += (level.begin_value(field), _format_scalar(field.kind, value, data[offset:end]))
            offset = end
        self._offset = offset
        return b"".join(out)


def _format_scalar(kind: str, number: int, data: bytes) -> bytes:
    """Returns the JSON for the value of a scalar or enum field."""
    if kind == "bytes":
        return b'"' + b2a_base64(data, newline=False) + b'"'
    if kind == "int":
        return f'"{number - (1 << 64) if number >> 63 else number}"'.encode()
    if kind == "uint":
        return f'"{number}"'.encode()
    if kind == "bool":
        return b"true"
    if kind == "text":
        return json.dumps(data.decode()).encode()
    if kind in ENUMERATIONS and number < len(ENUMERATIONS[kind]):
        return f'"{ENUMERATIONS[kind][number]}"'.encode()
    return str(number).encode()
