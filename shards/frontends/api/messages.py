"""Builds the API's message classes with Google's ``protobuf``, and converts messages to and from Python
objects."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import cache
from importlib import import_module
from typing import Any, Final, Protocol

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from quorate.primitives.errors import TooLarge
from quorate.primitives.handles.handle import LINEARIZABLE, SEQUENTIAL, Causal, ReadLevel, Stale
from quorate.primitives.handles.holding import Held
from quorate.primitives.wire.codec import decode_foreign, encode_value
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.unreadable import Unreadable
from quorate.router.languages.schema import PACKAGE, SCALARS, Field, Message, camel, load, streams

SCHEMA: Final = load()
API_VERSION: Final = SCHEMA.api_version()
MEMBERS_MAX: Final = 16_384
"""The maximum number of items in a list field of a request."""
ABSENT: Final[Any] = object()
"""A sentinel for a missing value, since None is a valid value."""
CREATION: Final = "creation"
"""The position of a watch whose primitive does not exist yet."""
_UNREADABLE: Final = b"\xd8\x18\x5a"
"""The prefix that marks an undecodable value: CBOR tag 24, then the header of a byte string with a 32-bit
length."""
_Type: Final = descriptor_pb2.FieldDescriptorProto


class Holder(Protocol):
    """The part of a session that encoding a response needs: it registers the grants in the response."""

    def hold(self, held: Held) -> dict[str, Any]:
        """Registers a grant with the session. Returns the values of the response fields ``held``, ``until``
        and ``ticket``."""


Read = Callable[[Any], Any]
Write = Callable[[Any, Holder], Any]


def describe(*, is_raw: bool = False) -> Any:
    """Returns the API's schema as a protobuf file descriptor. With ``is_raw``, a request's target stays
    undecoded bytes, which sessions use as the key of their handle cache. A union then also keeps all its
    fields, whereas a `oneof` would silently drop all but the last."""
    file = descriptor_pb2.FileDescriptorProto(
        name="quorate/v1/quorate_generated.proto", package=PACKAGE, syntax="proto3"
    )
    for message in SCHEMA.messages.values():
        made = file.message_type.add(name=message.name)
        if is_oneof := message.role == "union" and not is_raw:
            made.oneof_decl.add(name="kind")
        for field in message.fields:
            label = _Type.LABEL_REPEATED if field.label in ("list", "dict") else _Type.LABEL_OPTIONAL
            one = made.field.add(name=field.name, number=field.number, label=label)
            if field.type in SCALARS or (is_raw and SCHEMA.messages[field.type].role == "target"):
                one.type = _Type.Type.Value(f"TYPE_{SCALARS.get(field.type, 'bytes').upper()}")
            else:
                one.type, one.type_name = _Type.TYPE_MESSAGE, f".{PACKAGE}.{field.type}"
            if field.label == "optional":
                if not is_oneof:
                    one.proto3_optional = True
                    made.oneof_decl.add(name=f"_{field.name}")
                one.oneof_index = len(made.oneof_decl) - 1
    for service in SCHEMA.services:
        made = file.service.add(name=f"{service.name}Service")
        for method in service.methods:
            takes, returns = streams(method.kind)
            made.method.add(
                name=camel(method.name),
                client_streaming=takes or None,
                server_streaming=returns or None,
                input_type=f".{PACKAGE}.{method.request}",
                output_type=f".{PACKAGE}.{method.response}",
            )
    return file


_POOL: Final = descriptor_pool.DescriptorPool()
_POOL.Add(describe(is_raw=True))


@cache
def class_of(name: str) -> Any:
    """Returns the protobuf class of the API message called ``name``."""
    return message_factory.GetMessageClass(_POOL.FindMessageTypeByName(f"{PACKAGE}.{name}"))


def encode(name: str, /, **fields: Any) -> bytes:
    """Serializes the API message called ``name`` with the given fields."""
    data: bytes = class_of(name)(**fields).SerializeToString()
    return data


def _lazily(make: Callable[[str], Callable[..., Any]], name: str) -> Callable[..., Any]:
    """Returns a converter for the message ``name`` that is only built when it is first called, because a
    message may contain itself."""

    def convert(*arguments: Any) -> Any:
        return make(name)(*arguments)

    return convert


# --- From messages ------------------------------------------------------------------------------------


def fields_reader(fields: Sequence[Field]) -> Callable[[Any], dict[str, Any]]:
    """Returns a function that converts these fields of a message to keyword arguments."""
    steps = [
        (one.name, "from_" if one.name == "from" else one.name, one.label == "optional", _field_reader(one))
        for one in fields
    ]

    def read(message: Any) -> dict[str, Any]:
        found = {}
        for name, keyword, is_optional, convert in steps:
            if not is_optional or message.HasField(name):
                try:
                    found[keyword] = convert(getattr(message, name))
                except ValueError as error:
                    raise ValueError(f"{name}: {error}") from None
        return found

    return read


def _field_reader(field: Field) -> Read:
    one = _SCALAR_READERS.get(field.type) or _lazily(_message_reader, field.type)
    if field.label in ("one", "optional"):
        return one

    def read(members: Sequence[Any]) -> Any:
        if len(members) > MEMBERS_MAX:
            raise TooLarge(f"{field.name} has {len(members)} members; send at most {MEMBERS_MAX} in a call")
        return (dict if field.label == "dict" else tuple)(map(one, members))

    return read


@cache
def _message_reader(name: str) -> Read:
    described = SCHEMA.messages[name]
    read = fields_reader(described.fields)
    if name == "ReadLevel":
        return lambda message: _level(**read(message))
    if described.role == "pair":
        return lambda message: tuple(read(message).values())
    if described.role == "union":
        return lambda message: _only(name, read(message))
    if described.role == "session":
        return read
    kind = getattr(import_module("quorate"), name)
    return lambda message: kind(**read(message))


def _only(name: str, given: dict[str, Any]) -> Any:
    if len(given) != 1:
        raise ValueError(f"a {name} needs exactly one of its fields, but has {' and '.join(given) or 'none'}")
    return given.popitem()[1]


def position_of(text: str) -> Position | None:
    """Parses a watch position. Returns None if ``text`` is empty or ``CREATION``. Raises BadPosition."""
    return None if text in ("", CREATION) else Position.parse(text)


def _level(
    linearizable: bool = True, sequential: bool = False, causal: str | None = None, stale: Any = ABSENT
) -> ReadLevel:
    if causal is not None:
        return Causal(position_of(causal.partition("+")[0]))
    if stale is not ABSENT:
        return SEQUENTIAL if stale is None else Stale(stale)
    return SEQUENTIAL if sequential else LINEARIZABLE


def _key(data: bytes) -> Any:
    # Lets a program remove an entry with an undecodable key.
    if data[0:1] == b"\xd8" and data.startswith(_UNREADABLE):
        return Unreadable("the key", data[len(_UNREADABLE) + 4 :], "")
    key = decode_foreign(data)
    if type(key) not in (str, bytes, int):  # None would mean "no limit" to a range.
        raise ValueError(f"a key is a text, bytes or an integer, not {key!r:.50}")
    return key


_SCALAR_READERS: Final[dict[str, Read]] = {
    "bool": bool,
    "int": int,
    "held": int,
    "str": str,
    "position": str,
    "bytes": bytes,
    "key": _key,
    "value": decode_foreign,
    "seconds": lambda seconds: None if seconds == math.inf else seconds,
}


# --- To messages --------------------------------------------------------------------------------------


def field_writer(field: Field) -> Write:
    """Returns a function that converts an object to the value that ``protobuf`` expects for ``field``."""
    one = _SCALAR_WRITERS.get(field.type) or _lazily(_message_writer, field.type)
    if field.label == "one":
        return one
    if field.label == "optional":
        absent = ABSENT if field.type == "value" else None
        return lambda it, holder: None if it is absent else one(it, holder)
    return lambda it, holder: [one(each, holder) for each in (it.items() if field.label == "dict" else it)]


@cache
def _message_writer(name: str) -> Write:
    message = SCHEMA.messages[name]
    parts = {field.name: field_writer(field) for field in message.fields}
    if message.role == "session":
        return _same
    if message.role == "pair":
        return lambda it, holder: {"key": parts["key"](it[0], holder), "value": parts["value"](it[1], holder)}
    if message.role in ("union", "event"):
        present = _of_union if message.role == "union" else _of_event
        return lambda it, holder: {
            part: parts[part](one, holder) for part, one in present(message, it).items() if part in parts
        }

    def write(it: Any, holder: Holder) -> dict[str, Any]:
        kept = holder.hold(it) if message.role == "held" else {}
        return kept | {key: one(getattr(it, key), holder) for key, one in parts.items() if key not in kept}

    return write


def _of_union(message: Message, it: object) -> dict[str, Any]:
    return {field.name: it for field in message.fields if field.type == type(it).__name__}


def _of_event(message: Message, event: Any) -> dict[str, Any]:
    """Returns the message fields for a watch event. A Python event has None both for a null value and for no
    value, so its kind decides whether the value is included."""
    found = {"kind": event.kind, "revision": event.revision, "partition": event.partition, "key": event.key}
    if event.value is not None or event.kind in ("put", "listed", "inserted"):
        found["range" if event.kind == "range_removed" else "value"] = event.value
    if event.previous is not None:
        found["previous"] = event.previous
    return found


def _same(it: Any, holder: Holder) -> Any:
    return it


def _cbor(it: Any, holder: Holder) -> bytes:
    if type(it) is Unreadable:
        return _UNREADABLE + len(it.data).to_bytes(4) + it.data
    return encode_value(it)


_SCALAR_WRITERS: Final[dict[str, Write]] = {
    **dict.fromkeys(SCALARS, _same),
    "key": _cbor,
    "value": _cbor,
    "position": lambda it, _: str(it),
}
