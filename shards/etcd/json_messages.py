"""etcd's messages as JSON, as etcd's own gateway writes them: numbers of 64 bits are texts, bytes are base64,
and members of enumerations have names. Fields without a value are left out."""

from __future__ import annotations

import json
from base64 import b64decode
from typing import Any, Final

from google.protobuf.json_format import MessageToDict

from quorate.shards.etcd.messages import ENUMERATIONS, FIELDS, Field, Fields, Malformed, decode, encode

_DEPTH_MAX: Final = 100


def to_json(kind: str, data: bytes) -> dict[str, Any]:
    """An encoded message as an object of JSON."""
    found: dict[str, Any] = MessageToDict(decode(kind, data), preserving_proto_field_name=True)
    return found


def read_messages(kind: str, body: bytes) -> list[bytes]:
    """The encoded messages that a request has: objects of JSON, one after the other. Raises Malformed."""
    found: list[bytes] = []
    decoder = json.JSONDecoder()
    try:
        text = body.decode().strip()
        while text:
            given, end = decoder.raw_decode(text)
            found.append(encode(kind, from_json(kind, given)))
            text = text[end:].lstrip()
    except (ValueError, RecursionError) as error:
        raise Malformed(f"the request is no JSON: {error}") from None
    return found


def from_json(kind: str, given: Any, depth: int = 0) -> Fields:
    """The message that JSON describes. Unknown fields are skipped. Raises Malformed.

    The parser of ``protobuf`` would drop what is no base64, and unknown names of numbers, in silence."""
    if not isinstance(given, dict) or depth > _DEPTH_MAX:
        raise Malformed(f"{kind} is no object")
    message: Fields = {}
    for field in FIELDS[kind]:
        value = given.get(field.name)
        if value is None:
            value = given.get(_camel(field.name))
        if value is None:
            continue
        if not field.is_list:
            message[field.name] = _read(field, value, depth)
        elif isinstance(value, list):
            message[field.name] = [_read(field, one, depth) for one in value]
        else:
            raise Malformed(f"{field.name} is no list")
    return message


def _camel(name: str) -> str:
    """The other name that a field may have: ``rangeEnd``."""
    first, *others = name.split("_")
    return first + "".join([other.capitalize() for other in others])


def _read(field: Field, value: Any, depth: int) -> Any:
    if field.kind in FIELDS:
        return from_json(field.kind, value, depth + 1)
    if field.kind == "text":
        if isinstance(value, str):
            return value
    elif field.kind == "bytes":
        if isinstance(value, str):
            try:
                # Many encoders break lines, and etcd skips these breaks.
                return b64decode(value.replace("\n", "").replace("\r", ""), validate=True)
            except ValueError:
                raise Malformed(f"{field.name} is no base64") from None
    elif field.kind == "bool":
        if isinstance(value, bool):
            return value
    else:
        names = ENUMERATIONS.get(field.kind, ())
        if value in names:
            return names.index(value)
        try:
            number = int(value) if isinstance(value, (int, str)) else None
        except ValueError:
            number = None
        if number is not None and -(1 << 63) <= number < 1 << 64:
            return number
    raise Malformed(f"{field.name} has no such value")
