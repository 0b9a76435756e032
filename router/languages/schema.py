"""The API ``quorate.v1`` as data: its services, methods and messages."""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal

import msgspec

PACKAGE: Final = "quorate.v1"
SCHEMA_FILE: Final = Path(__file__).with_name("schema.generated.json")
SCALARS: Final = {
    "bool": "bool",
    "int": "int64",
    "str": "string",
    "bytes": "bytes",
    "seconds": "double",
    "key": "bytes",
    "value": "bytes",
    "position": "string",
    "held": "int64",
}
"""The types of fields that are not messages, each with its type in Protocol Buffers. Keys and values are
CBOR. Infinite seconds mean "never". ``held`` is the id of something that the session holds."""

Label = Literal["one", "optional", "list", "dict"]
"""The cardinality of a field. A ``dict`` is encoded as a list of pairs."""
Kind = Literal["plain", "taking", "listing", "pulling", "watching", "session"]
"""How a method is called; ``docs/use/languages.md`` describes each kind."""


class Field(msgspec.Struct, omit_defaults=True):
    """A field of a message. The first field of a request is ``target``, and the first field of a response is
    ``result``."""

    name: str
    type: str
    """The field's type: one of ``SCALARS``, or the name of a message."""
    label: Label = "one"
    number: int = 0
    doc: str = ""
    since: int = 0
    """The API version that added this field to an existing request. An older service would silently ignore
    the field."""


class Message(msgspec.Struct, omit_defaults=True):
    """A message type of the gRPC API."""

    name: str
    role: Literal["request", "response", "target", "record", "pair", "union", "held", "event", "session"]
    """What the message is used for. A ``union`` has at most one of its fields set. A ``held`` message
    describes a grant, and has a service of the same name. ``session`` messages are internal, so programs that
    use a client never see them."""
    fields: list[Field]
    doc: str = ""


class Method(msgspec.Struct, omit_defaults=True):
    """A method of a service."""

    name: str
    """The method's name in the Python API."""
    kind: Kind
    request: str
    response: str
    splits: str = ""
    """The name of a list argument that clients may split across several calls, whose results they then add up
    or concatenate. Empty if there is none."""
    doc: str = ""


class Service(msgspec.Struct, omit_defaults=True):
    """A gRPC service, which has the methods of one Python class."""

    name: str
    target: str
    """The message that says which object a call is for."""
    methods: list[Method]
    parent: str = ""
    opener: str = ""
    """The method of the service ``parent`` that returns such an object without I/O. The target has the
    fields of the parent's target, by name, and this method's arguments. Empty for grants and the client."""
    doc: str = ""

    def path(self, method: Method) -> str:
        """Returns the full gRPC path of a method of this service."""
        return f"/{PACKAGE}.{self.name}Service/{to_pascal_case(method.name)}"


class Schema(msgspec.Struct, omit_defaults=True):
    """The whole API."""

    services: list[Service]
    messages: dict[str, Message]
    errors: dict[str, str]
    """Maps each kind of error to the more general kind that it belongs to, or to an empty string if there is
    none."""
    error_docs: dict[str, str] = {}

    def api_version(self) -> int:
        """Returns the API version that a service reports, so that clients know which request fields it
        understands."""
        return max(field.since for message in self.messages.values() for field in message.fields)


def to_pascal_case(name: str) -> str:
    """Converts a snake_case name to PascalCase: ``put_if_absent`` becomes ``PutIfAbsent``."""
    return "".join(part[:1].upper() + part[1:] for part in name.split("_"))


def get_streaming_flags(kind: Kind) -> tuple[bool, bool]:
    """Returns whether a method of this kind takes a request stream, and whether it returns a response
    stream."""
    return kind in ("taking", "pulling", "session"), kind != "plain"


def load() -> Schema:
    """Loads the schema from the committed file ``schema.generated.json``, which has no doc texts."""
    return msgspec.json.decode(SCHEMA_FILE.read_bytes(), type=Schema)
