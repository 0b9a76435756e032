"""etcd's messages as JSON, as etcd's own gateway writes them: numbers of 64 bits are texts, bytes are base64,
and members of enumerations have names. Fields without a value are left out."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any, Final

from quorate.shards.etcd.protobuf import Field, Malformed, Message, Schema, encode

_ENUMERATIONS: Final[Mapping[tuple[str, str], tuple[str, ...]]] = {
    ("RangeRequest", "sort_order"): ("NONE", "ASCEND", "DESCEND"),
    ("RangeRequest", "sort_target"): ("KEY", "VERSION", "CREATE", "MOD", "VALUE"),
    ("Compare", "result"): ("EQUAL", "GREATER", "LESS", "NOT_EQUAL"),
    ("Compare", "target"): ("VERSION", "CREATE", "MOD", "VALUE", "LEASE"),
    ("Event", "type"): ("PUT", "DELETE"),
    ("WatchCreateRequest", "filters"): ("NOPUT", "NODELETE"),
    ("AlarmRequest", "action"): ("GET", "ACTIVATE", "DEACTIVATE"),
    ("AlarmRequest", "alarm"): ("NONE", "NOSPACE", "CORRUPT"),
    ("AlarmMember", "alarm"): ("NONE", "NOSPACE", "CORRUPT"),
}
"""The names of numbers, by message and field."""
_SHORT: Final = frozenset({"hash"})
"""Numbers of 32 bits, which JSON has as numbers."""
_DEPTH_MAX: Final = 100


def to_json(schema: Schema, message: Message) -> dict[str, Any]:
    """A decoded message as an object of JSON."""
    found: dict[str, Any] = {}
    for field in schema.fields:
        value = message[field.name]
        if field.is_repeated:
            if value:
                found[field.name] = [_shown(schema, field, one) for one in value]
        elif value is not None and (value or field.schema is not None):
            found[field.name] = _shown(schema, field, value)
    return found


def _shown(schema: Schema, field: Field, value: Any) -> Any:
    if field.schema is not None:
        return to_json(field.schema, value)
    if isinstance(value, bytes):
        return b64encode(value).decode()
    if isinstance(value, (bool, str)):
        return value
    names = _ENUMERATIONS.get((schema.name, field.name))
    if names is not None and 0 <= value < len(names):
        return names[value]
    return value if names is not None or field.name in _SHORT else str(value)


def read_messages(schema: Schema, body: bytes) -> list[bytes]:
    """The encoded messages that a request has: objects of JSON, one after the other. Raises Malformed."""
    found: list[bytes] = []
    decoder = json.JSONDecoder()
    try:
        text = body.decode().strip()
        while text:
            given, end = decoder.raw_decode(text)
            found.append(encode(schema, from_json(schema, given)))
            text = text[end:].lstrip()
    except (ValueError, RecursionError) as error:
        raise Malformed(f"the request is no JSON: {error}") from None
    return found


def from_json(schema: Schema, given: Any, depth: int = 0) -> Message:
    """The message that JSON describes. Unknown fields are skipped. Raises Malformed."""
    if not isinstance(given, dict) or depth > _DEPTH_MAX:
        raise Malformed(f"{schema.name} is no object")
    message: Message = {}
    for field in schema.fields:
        value = given.get(field.name)
        if value is None:
            value = given.get(_camel(field.name))
        if value is None:
            continue
        if not field.is_repeated:
            message[field.name] = _read(schema, field, value, depth)
        elif isinstance(value, list):
            message[field.name] = [_read(schema, field, one, depth) for one in value]
        else:
            raise Malformed(f"{field.name} is no list")
    return message


def _camel(name: str) -> str:
    """The other name that a field may have: ``rangeEnd``."""
    first, *others = name.split("_")
    return first + "".join([other.capitalize() for other in others])


def _read(schema: Schema, field: Field, value: Any, depth: int) -> Any:
    if field.schema is not None:
        return from_json(field.schema, value, depth + 1)
    if field.is_text:
        if isinstance(value, str):
            return value
    elif field.is_bytes:
        if isinstance(value, str):
            try:
                # Many encoders break lines, and etcd skips these breaks.
                return b64decode(value.replace("\n", "").replace("\r", ""), validate=True)
            except ValueError:
                raise Malformed(f"{field.name} is no base64") from None
    elif field.is_bool:
        if isinstance(value, bool):
            return value
    else:
        names = _ENUMERATIONS.get((schema.name, field.name), ())
        if value in names:
            return names.index(value)
        try:
            number = int(value) if isinstance(value, (int, str)) else None
        except ValueError:
            number = None
        if number is not None and -(1 << 63) <= number < 1 << 64:
            return number
    raise Malformed(f"{field.name} has no such value")
