"""Builds the API's message classes with Google's ``protobuf``, and converts messages to and from Python
objects."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import cache
from importlib import import_module
from typing import Any, Final, Protocol

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.unknown_fields import UnknownFieldSet

from quorate.primitives.errors import TooLarge, UpgradeNeeded
from quorate.primitives.handles.handle import LINEARIZABLE, SEQUENTIAL, Causal, ReadLevel, Stale
from quorate.primitives.handles.holding import Held
from quorate.primitives.wire.codec import decode_foreign, encode_value
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.unreadable import Unreadable
from quorate.router.languages.schema import (
    PACKAGE,
    SCALARS,
    Field,
    Message,
    get_streaming_flags,
    load,
    to_pascal_case,
)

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


def build_file_descriptor(*, is_raw: bool = False) -> Any:
    """Returns the API's schema as a protobuf file descriptor. ``is_raw`` changes two things. A request's
    target stays undecoded bytes, which sessions use as the key of their handle cache. And a union is not
    declared as a `oneof`, which would silently drop all but the last field that a client has set."""
    file = descriptor_pb2.FileDescriptorProto(
        name="quorate/v1/quorate_generated.proto", package=PACKAGE, syntax="proto3"
    )
    for message in SCHEMA.messages.values():
        descriptor = file.message_type.add(name=message.name)
        if is_oneof := message.role == "union" and not is_raw:
            descriptor.oneof_decl.add(name="kind")
        for field in message.fields:
            label = _Type.LABEL_REPEATED if field.label in ("list", "dict") else _Type.LABEL_OPTIONAL
            field_proto = descriptor.field.add(name=field.name, number=field.number, label=label)
            if field.type in SCALARS or (is_raw and SCHEMA.messages[field.type].role == "target"):
                field_proto.type = _Type.Type.Value(f"TYPE_{SCALARS.get(field.type, 'bytes').upper()}")
            else:
                field_proto.type, field_proto.type_name = _Type.TYPE_MESSAGE, f".{PACKAGE}.{field.type}"
            if field.label == "optional":
                if not is_oneof:
                    field_proto.proto3_optional = True
                    descriptor.oneof_decl.add(name=f"_{field.name}")
                field_proto.oneof_index = len(descriptor.oneof_decl) - 1
    for service in SCHEMA.services:
        descriptor = file.service.add(name=f"{service.name}Service")
        for method in service.methods:
            streams_requests, streams_responses = get_streaming_flags(method.kind)
            descriptor.method.add(
                name=to_pascal_case(method.name),
                client_streaming=streams_requests or None,
                server_streaming=streams_responses or None,
                input_type=f".{PACKAGE}.{method.request}",
                output_type=f".{PACKAGE}.{method.response}",
            )
    return file


_POOL: Final = descriptor_pool.DescriptorPool()
_POOL.Add(build_file_descriptor(is_raw=True))


@cache
def class_of(name: str) -> Any:
    """Returns the protobuf class of the API message called ``name``."""
    return message_factory.GetMessageClass(_POOL.FindMessageTypeByName(f"{PACKAGE}.{name}"))


def encode(name: str, /, **fields: Any) -> bytes:
    """Serializes the API message called ``name`` with the given fields."""
    data: bytes = class_of(name)(**fields).SerializeToString()
    return data


def _lazy_converter(make: Callable[[str], Callable[..., Any]], name: str) -> Callable[..., Any]:
    """Returns a lazy converter for the message ``name``. The real converter is built on the first call,
    because a message type may contain itself."""

    def convert(*arguments: Any) -> Any:
        return make(name)(*arguments)

    return convert


# --- From messages ------------------------------------------------------------------------------------


def check_fields(message: Any) -> Any:
    """Returns ``message``, or raises UpgradeNeeded if it has a field that this release lacks. Such a field
    may change what the call means. Nested messages need a check of their own."""
    if unknown := UnknownFieldSet(message):
        raise UpgradeNeeded(
            f"this proxy or node does not know field {unknown[0].field_number} of {message.DESCRIPTOR.name}, "
            "so it did not run the call: upgrade it, or leave the field out"
        )
    return message


def parser_of(name: str) -> Callable[[bytes], Any]:
    """Returns a function that parses the API message called ``name``, and refuses unknown fields in it."""
    parse = class_of(name).FromString
    return lambda data: check_fields(parse(data))


def fields_reader(fields: Sequence[Field]) -> Callable[[Any], dict[str, Any]]:
    """Returns a function that converts these fields of a message to keyword arguments."""
    steps = [
        (
            field.name,
            "from_" if field.name == "from" else field.name,
            field.label == "optional",
            _field_reader(field),
        )
        for field in fields
    ]

    def read(message: Any) -> dict[str, Any]:
        arguments = {}
        for name, keyword, is_optional, convert in steps:
            if not is_optional or message.HasField(name):
                try:
                    arguments[keyword] = convert(getattr(message, name))
                except ValueError as error:
                    raise ValueError(f"{name}: {error}") from None
        return arguments

    return read


def _field_reader(field: Field) -> Read:
    read_item = _SCALAR_READERS.get(field.type) or _lazy_converter(_message_reader, field.type)
    if field.label in ("one", "optional"):
        return read_item

    def read(members: Sequence[Any]) -> Any:
        if len(members) > MEMBERS_MAX:
            raise TooLarge(f"{field.name} has {len(members)} members; send at most {MEMBERS_MAX} in a call")
        return (dict if field.label == "dict" else tuple)(map(read_item, members))

    return read


@cache
def _message_reader(name: str) -> Read:
    definition = SCHEMA.messages[name]
    read_fields = fields_reader(definition.fields)

    def read(message: Any) -> dict[str, Any]:
        return read_fields(check_fields(message))

    if name == "ReadLevel":
        return lambda message: _make_read_level(**read(message))
    if definition.role == "pair":
        return lambda message: tuple(read(message).values())
    if definition.role == "union":
        return lambda message: _only_field(name, read(message))
    if definition.role == "session":
        return read
    python_class = getattr(import_module("quorate"), name)
    return lambda message: python_class(**read(message))


def _only_field(name: str, fields: dict[str, Any]) -> Any:
    if len(fields) != 1:
        raise ValueError(
            f"a {name} needs exactly one of its fields, but has {' and '.join(fields) or 'none'}"
        )
    return fields.popitem()[1]


def position_of(text: str) -> Position | None:
    """Parses a watch position. Returns None if ``text`` is empty or ``CREATION``. Raises BadPosition."""
    return None if text in ("", CREATION) else Position.parse(text)


def _make_read_level(
    linearizable: bool = True, sequential: bool = False, causal: str | None = None, stale: Any = ABSENT
) -> ReadLevel:
    if causal is not None:
        return Causal(position_of(causal.partition("+")[0]))
    if stale is not ABSENT:
        return SEQUENTIAL if stale is None else Stale(stale)
    return SEQUENTIAL if sequential else LINEARIZABLE


def _decode_key(data: bytes) -> Any:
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
    "key": _decode_key,
    "value": decode_foreign,
    "seconds": lambda seconds: None if seconds == math.inf else seconds,
}


# --- To messages --------------------------------------------------------------------------------------


def field_writer(field: Field) -> Write:
    """Returns a function that converts an object to the value that ``protobuf`` expects for ``field``."""
    write_item = _SCALAR_WRITERS.get(field.type) or _lazy_converter(_message_writer, field.type)
    if field.label == "one":
        return write_item
    if field.label == "optional":
        absent = ABSENT if field.type == "value" else None
        return lambda value, holder: None if value is absent else write_item(value, holder)
    return lambda value, holder: [
        write_item(item, holder) for item in (value.items() if field.label == "dict" else value)
    ]


@cache
def _message_writer(name: str) -> Write:
    message = SCHEMA.messages[name]
    writers = {field.name: field_writer(field) for field in message.fields}
    if message.role == "session":
        return _write_unchanged
    if message.role == "pair":
        return lambda pair, holder: {
            "key": writers["key"](pair[0], holder),
            "value": writers["value"](pair[1], holder),
        }
    if message.role in ("union", "event"):
        fields_of = _union_fields if message.role == "union" else _event_fields
        return lambda value, holder: {
            part: writers[part](item, holder)
            for part, item in fields_of(message, value).items()
            if part in writers
        }

    def write(value: Any, holder: Holder) -> dict[str, Any]:
        grant_fields = holder.hold(value) if message.role == "held" else {}
        return grant_fields | {
            key: writer(getattr(value, key), holder)
            for key, writer in writers.items()
            if key not in grant_fields
        }

    return write


def _union_fields(message: Message, value: object) -> dict[str, Any]:
    return {field.name: value for field in message.fields if field.type == type(value).__name__}


def _event_fields(message: Message, event: Any) -> dict[str, Any]:
    """Returns the message fields for a watch event. In a Python event, None may mean a null value or no
    value. So the event's kind decides whether the value is included."""
    fields = {"kind": event.kind, "revision": event.revision, "partition": event.partition, "key": event.key}
    if event.value is not None or event.kind in ("put", "listed", "inserted"):
        fields["range" if event.kind == "range_removed" else "value"] = event.value
    if event.previous is not None:
        fields["previous"] = event.previous
    return fields


def _write_unchanged(value: Any, holder: Holder) -> Any:
    return value


def _write_cbor(value: Any, holder: Holder) -> bytes:
    if type(value) is Unreadable:
        return _UNREADABLE + len(value.data).to_bytes(4) + value.data
    return encode_value(value)


_SCALAR_WRITERS: Final[dict[str, Write]] = {
    **dict.fromkeys(SCALARS, _write_unchanged),
    "key": _write_cbor,
    "value": _write_cbor,
    "position": lambda position, _: str(position),
}
