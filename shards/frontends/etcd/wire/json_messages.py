"""Reads etcd's messages from JSON, as etcd's own gateway does: numbers may be strings, bytes are base64, and
members of enumerations may have names. The work is linear, and done in slices."""

from __future__ import annotations

import json
import re
from base64 import b64decode
from collections.abc import Iterator
from decimal import Decimal, InvalidOperation
from typing import Any, Final

from quorate.shards.frontends.etcd.wire.messages import CLASSES, ENUMERATIONS, FIELDS, Field, Message
from quorate.shards.frontends.etcd.wire.weights import DEPTH_MAX, PARTS_MAX, too_many_parts
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.connection import BODY_BYTES_MAX, MESSAGE_BYTES_MAX, too_large_text
from quorate.shards.frontends.grpc.wire.status import Status

SLICE_BYTES: Final = 16 * 1024
"""The maximum number of bytes that one parsing step scans for the end of an object."""
SLICE_PARTS: Final = 500
"""The maximum number of nested messages and list items that one parsing step converts."""
_DIGITS_MAX: Final = 32
_NO_SPACE: Final = re.compile(rb"\S")
_OUTSIDE_STRING: Final = re.compile(rb'["{}\[\],]')
_INSIDE_STRING: Final = re.compile(rb'["\\]')
"""The characters that the scanner must stop at: ``_OUTSIDE_STRING`` outside JSON strings, and
``_INSIDE_STRING`` within them."""


class JsonReader:
    """Incrementally parses a sequence of JSON objects into protobuf messages, from chunks of any size."""

    def __init__(self) -> None:
        self.unread: Final = bytearray()
        """The received bytes, starting with the next object. The user of the reader appends new data to
        it."""
        self._scanned = 0
        """How many bytes of ``unread`` have been scanned for the end of the object."""
        self._depth = 0
        self._is_in_string = False
        self._parts = 0
        self._message: Message = None
        self._filling: Iterator[bool] | None = None
        """The generator that fills ``_message`` step by step; None until a whole object has been received."""

    @property
    def has_work(self) -> bool:
        """Whether :meth:`step` can make progress without more data."""
        return self._filling is not None or self._scanned < len(self.unread)

    def step(self, kind: str) -> bytes | None:
        """Does a bounded amount of parsing. Returns the next message, encoded, once it is complete, and
        otherwise None. Raises Failure."""
        try:
            if self._filling is None:
                if not self._scan_for_end(kind):
                    return None
                size, self._scanned, self._parts = self._scanned, 0, 0
                parsed = _DECODER.decode(self.unread[:size].decode())
                del self.unread[:size]
                self._message = CLASSES[kind]()
                self._filling = _fill(self._message, kind, parsed, 0)
                if size > SLICE_BYTES:
                    return None
            return self._continue_filling(self._filling)
        except (ValueError, RecursionError) as error:
            raise _invalid_argument(f"the request is no JSON: {error}") from None

    def end(self) -> None:
        """Marks the end of the input. Raises Failure if the last object is incomplete."""
        if self.unread:
            raise _invalid_argument("the request is no JSON: it ends within an object")

    def _scan_for_end(self, kind: str) -> bool:
        """Continues scanning for the end of the current JSON object, and counts the object's fields and list
        items. Returns whether the end was found."""
        unread, offset = self.unread, self._scanned
        if not offset:
            first = _NO_SPACE.search(unread, 0, SLICE_BYTES)
            del unread[: SLICE_BYTES if first is None else first.start()]
            if first is None:
                return False
            if unread[0] != 0x7B:
                raise _invalid_argument(f"{kind} is no object")
        end = min(len(unread), offset + SLICE_BYTES)
        is_whole = False
        while offset < end and not is_whole:
            match = (_INSIDE_STRING if self._is_in_string else _OUTSIDE_STRING).search(unread, offset, end)
            if match is None:
                offset = end
                break
            offset = match.end()
            byte: int = unread[offset - 1]
            if byte == 0x22:  # "
                self._is_in_string = not self._is_in_string
            elif byte == 0x5C:  # A backslash. The byte that it escapes may not have come yet.
                offset += 1
            elif byte == 0x7D or byte == 0x5D:  # } ]
                self._depth -= 1
                is_whole = not self._depth
            else:
                self._parts += 1
                if byte != 0x2C:  # ,
                    self._depth += 1
        self._scanned = offset
        if self._parts > PARTS_MAX:
            raise too_many_parts(kind)
        if offset > BODY_BYTES_MAX:
            raise Failure(Status.RESOURCE_EXHAUSTED, too_large_text(offset, BODY_BYTES_MAX))
        return is_whole

    def _continue_filling(self, filling: Iterator[bool]) -> bytes | None:
        for _ in range(SLICE_PARTS):
            if not next(filling, False):
                data: bytes = self._message.SerializeToString()
                self._message = None
                self._filling = None
                if len(data) > MESSAGE_BYTES_MAX:
                    raise Failure(Status.RESOURCE_EXHAUSTED, too_large_text(len(data), MESSAGE_BYTES_MAX))
                return data
        return None


def _invalid_argument(text: str) -> Failure:
    return Failure(Status.INVALID_ARGUMENT, text)


def _parse_integer(digits: str) -> object:
    """Parses a JSON integer. A very long integer becomes infinity, because Python would take quadratic time
    to parse it and no field could hold it."""
    if len(digits) > _DIGITS_MAX:
        return float("inf")
    return int(digits)


_DECODER: Final = json.JSONDecoder(parse_int=_parse_integer, parse_float=str.encode)
"""A JSON decoder that leaves numbers with a decimal point or an exponent unconverted, as bytes, because a
float would round them."""


def _fill(message: Message, kind: str, json_value: Any, depth: int) -> Iterator[bool]:
    """Sets the fields of ``message`` from a parsed JSON object, and yields after each nested message or list
    item. Unknown fields are skipped.

    The JSON parser of ``protobuf`` is not used, because it silently drops invalid base64 and unknown enum
    names."""
    if depth > DEPTH_MAX:
        raise _invalid_argument(f"messages are nested more than {DEPTH_MAX} deep")
    if not isinstance(json_value, dict):
        raise _invalid_argument(f"{kind} is no object")
    yield True
    for field, camel in _FIELDS_WITH_CAMEL_NAMES[kind]:
        value = json_value.get(field.name)
        if value is None:
            value = json_value.get(camel)
        if value is None:
            continue
        if field.is_list:
            yield from _fill_list(getattr(message, field.name), field, value, depth)
        elif field.kind in FIELDS:
            inner = getattr(message, field.name)
            inner.SetInParent()
            yield from _fill(inner, field.kind, value, depth + 1)
        else:
            setattr(message, field.name, _parse_scalar(field, value))


def _fill_list(members: Any, field: Field, json_value: Any, depth: int) -> Iterator[bool]:
    if not isinstance(json_value, list):
        raise _invalid_argument(f"{field.name} is no list")
    for item in json_value:
        if field.kind in FIELDS:
            yield from _fill(members.add(), field.kind, item, depth + 1)
        else:
            members.append(_parse_scalar(field, item))
            yield True


def _to_camel_case(name: str) -> str:
    """Returns a field's camelCase name, such as ``rangeEnd``, which JSON requests may use instead."""
    first, *others = name.split("_")
    return first + "".join([other.capitalize() for other in others])


_FIELDS_WITH_CAMEL_NAMES: Final[dict[str, list[tuple[Field, str]]]] = {
    kind: [(field, _to_camel_case(field.name)) for field in fields] for kind, fields in FIELDS.items()
}


def _parse_scalar(field: Field, value: Any) -> Any:
    if field.kind == "text":
        if isinstance(value, str):
            return value
    elif field.kind == "bytes":
        if isinstance(value, str):
            try:
                # Like etcd, accept both base64 alphabets, skip line breaks, and do not require padding.
                text = value.replace("\n", "").replace("\r", "")
                return b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True)
            except ValueError:
                raise _invalid_argument(f"{field.name} is no base64") from None
    elif field.kind == "bool":
        if isinstance(value, bool):
            return value
    else:
        names = ENUMERATIONS.get(field.kind, ())
        if value in names:
            return names.index(value)
        number = _parse_int64(value.decode() if isinstance(value, bytes) else value)
        if number is not None:
            return number
    raise _invalid_argument(f"{field.name} has no such value")


def _parse_int64(value: Any) -> int | None:
    """Parses a value such as ``10``, ``"10.0"`` or ``"1e1"`` as a 64-bit integer. Returns None if the value
    is not a whole number, or is out of range."""
    if not isinstance(value, (int, str)) or len(str(value)) > _DIGITS_MAX:
        return None
    try:
        number = Decimal(value)
        return int(number) if -(1 << 63) <= number < 1 << 64 and number == int(number) else None
    except InvalidOperation:
        return None
