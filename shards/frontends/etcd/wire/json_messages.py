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
from quorate.shards.frontends.grpc.wire.connection import BODY_BYTES_MAX, MESSAGE_BYTES_MAX, too_large
from quorate.shards.frontends.grpc.wire.status import Status

SLICE_BYTES: Final = 16 * 1024
"""The maximum number of bytes that one parsing step scans for the end of an object."""
SLICE_PARTS: Final = 500
"""The maximum number of nested messages and list items that one parsing step converts."""
_DIGITS_MAX: Final = 32
_NO_SPACE: Final = re.compile(rb"\S")
_OUTSIDE: Final = re.compile(rb'["{}\[\],]')
_INSIDE: Final = re.compile(rb'["\\]')
"""The characters that the scanner must stop at: ``_OUTSIDE`` outside JSON strings, and ``_INSIDE`` within
them."""


class JsonReader:
    """Incrementally parses a sequence of JSON objects into protobuf messages, from chunks of any size."""

    def __init__(self) -> None:
        self.unread: Final = bytearray()
        """The received bytes, starting with the next object. The user of the reader appends new data to
        it."""
        self._at = 0
        """How many bytes of ``unread`` have been scanned for the end of the object."""
        self._depth = 0
        self._is_in_text = False
        self._parts = 0
        self._message: Message = None
        self._filling: Iterator[bool] | None = None
        """The generator that fills ``_message`` step by step; None until a whole object has been received."""

    @property
    def has_work(self) -> bool:
        """Whether :meth:`step` can make progress without more data."""
        return self._filling is not None or self._at < len(self.unread)

    def step(self, kind: str) -> bytes | None:
        """Does a bounded amount of parsing. Returns the next message, encoded, once it is complete, and
        otherwise None. Raises Failure."""
        try:
            if self._filling is None:
                if not self._search(kind):
                    return None
                size, self._at, self._parts = self._at, 0, 0
                given = _DECODER.decode(self.unread[:size].decode())
                del self.unread[:size]
                self._message = CLASSES[kind]()
                self._filling = _fill(self._message, kind, given, 0)
                if size > SLICE_BYTES:
                    return None
            return self._go_on(self._filling)
        except (ValueError, RecursionError) as error:
            raise _wrong(f"the request is no JSON: {error}") from None

    def end(self) -> None:
        """Marks the end of the input. Raises Failure if the last object is incomplete."""
        if self.unread:
            raise _wrong("the request is no JSON: it ends within an object")

    def _search(self, kind: str) -> bool:
        """Scans further for the end of the current object, and counts its parts. Returns whether it has found
        the end."""
        unread, at = self.unread, self._at
        if not at:
            first = _NO_SPACE.search(unread, 0, SLICE_BYTES)
            del unread[: SLICE_BYTES if first is None else first.start()]
            if first is None:
                return False
            if unread[0] != 0x7B:
                raise _wrong(f"{kind} is no object")
        end = min(len(unread), at + SLICE_BYTES)
        is_whole = False
        while at < end and not is_whole:
            found = (_INSIDE if self._is_in_text else _OUTSIDE).search(unread, at, end)
            if found is None:
                at = end
                break
            at = found.end()
            byte: int = unread[at - 1]
            if byte == 0x22:  # "
                self._is_in_text = not self._is_in_text
            elif byte == 0x5C:  # A backslash. The byte that it escapes may not have come yet.
                at += 1
            elif byte == 0x7D or byte == 0x5D:  # } ]
                self._depth -= 1
                is_whole = not self._depth
            else:
                self._parts += 1
                if byte != 0x2C:  # ,
                    self._depth += 1
        self._at = at
        if self._parts > PARTS_MAX:
            raise too_many_parts(kind)
        if at > BODY_BYTES_MAX:
            raise Failure(Status.RESOURCE_EXHAUSTED, too_large(at, BODY_BYTES_MAX))
        return is_whole

    def _go_on(self, filling: Iterator[bool]) -> bytes | None:
        for _ in range(SLICE_PARTS):
            if not next(filling, False):
                data: bytes = self._message.SerializeToString()
                self._message = None
                self._filling = None
                if len(data) > MESSAGE_BYTES_MAX:
                    raise Failure(Status.RESOURCE_EXHAUSTED, too_large(len(data), MESSAGE_BYTES_MAX))
                return data
        return None


def _wrong(text: str) -> Failure:
    return Failure(Status.INVALID_ARGUMENT, text)


def _integer(digits: str) -> object:
    """Parses a JSON integer. A very long integer becomes infinity, because Python would take quadratic time
    to parse it and no field could hold it."""
    if len(digits) > _DIGITS_MAX:
        return float("inf")
    return int(digits)


_DECODER: Final = json.JSONDecoder(parse_int=_integer, parse_float=str.encode)
"""A JSON decoder that leaves numbers with a decimal point or an exponent unconverted, as bytes, because a
float would round them."""


def _fill(message: Message, kind: str, given: Any, depth: int) -> Iterator[bool]:
    """Sets the fields of ``message`` from a parsed JSON object, and yields after each nested message or list
    item. Unknown fields are skipped.

    The JSON parser of ``protobuf`` is not used, because it silently drops invalid base64 and unknown enum
    names."""
    if depth > DEPTH_MAX:
        raise _wrong(f"messages are nested more than {DEPTH_MAX} deep")
    if not isinstance(given, dict):
        raise _wrong(f"{kind} is no object")
    yield True
    for field, camel in _NAMED[kind]:
        value = given.get(field.name)
        if value is None:
            value = given.get(camel)
        if value is None:
            continue
        if field.is_list:
            yield from _fill_list(getattr(message, field.name), field, value, depth)
        elif field.kind in FIELDS:
            inner = getattr(message, field.name)
            inner.SetInParent()
            yield from _fill(inner, field.kind, value, depth + 1)
        else:
            setattr(message, field.name, _read(field, value))


def _fill_list(members: Any, field: Field, given: Any, depth: int) -> Iterator[bool]:
    if not isinstance(given, list):
        raise _wrong(f"{field.name} is no list")
    for one in given:
        if field.kind in FIELDS:
            yield from _fill(members.add(), field.kind, one, depth + 1)
        else:
            members.append(_read(field, one))
            yield True


def _camel(name: str) -> str:
    """Returns a field's camelCase name, such as ``rangeEnd``, which JSON requests may use instead."""
    first, *others = name.split("_")
    return first + "".join([other.capitalize() for other in others])


_NAMED: Final[dict[str, list[tuple[Field, str]]]] = {
    kind: [(field, _camel(field.name)) for field in fields] for kind, fields in FIELDS.items()
}


def _read(field: Field, value: Any) -> Any:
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
                raise _wrong(f"{field.name} is no base64") from None
    elif field.kind == "bool":
        if isinstance(value, bool):
            return value
    else:
        names = ENUMERATIONS.get(field.kind, ())
        if value in names:
            return names.index(value)
        number = _whole(value.decode() if isinstance(value, bytes) else value)
        if number is not None:
            return number
    raise _wrong(f"{field.name} has no such value")


def _whole(value: Any) -> int | None:
    """Returns the 64-bit integer that a value such as ``10``, ``"10.0"`` or ``"1e1"`` stands for, or None if
    it is no such integer."""
    if not isinstance(value, (int, str)) or len(str(value)) > _DIGITS_MAX:
        return None
    try:
        number = Decimal(value)
        return int(number) if -(1 << 63) <= number < 1 << 64 and number == int(number) else None
    except InvalidOperation:
        return None
