"""The API ``quorate.v1`` as data: its services, methods and messages."""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal

import msgspec

PACKAGE: Final = "quorate.v1"
SCHEMA_FILE: Final = Path(__file__).with_name("schema.generated.json")
API_VERSION_MIN: Final = 4
"""The API version of release 1.3. The Go and Java clients refuse a service with a lower one."""
REMOVED_FIELDS: Final = {("HeldLocks", "token"): 3}
"""The numbers of fields that earlier releases had, by message and name. The service never sets them."""
RETIRED_METHODS: Final = {"Semaphore.resize": "configure"}
"""Maps each method that only the gRPC API still has to the Python method that serves it. Generated gRPC
clients may call these methods, so they stay in ``quorate.v1``."""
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
"""Maps each scalar field type to its type in Protocol Buffers. Keys and values are encoded as CBOR. In a
``seconds`` field, infinity means "never". A ``held`` field has the id of a grant, such as a lock, that the
session holds."""

Label = Literal["one", "optional", "list", "dict"]
"""The cardinality of a field. A ``dict`` is encoded as a list of pairs."""
Kind = Literal["plain", "taking", "listing", "pulling", "watching", "session"]
"""How a method is called; ``docs/reference/grpc.md`` describes each kind."""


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
    the field. It is 0 if every service that clients accept knows the field."""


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
    """The name of a list argument that a client may split across several calls. The client then adds up or
    concatenates the results. Empty if the method has no such argument."""
    doc: str = ""


class Service(msgspec.Struct, omit_defaults=True):
    """A gRPC service, which has the methods of one Python class."""

    name: str
    target: str
    """The name of the message that identifies the object, such as a map, on which the methods are called."""
    methods: list[Method]
    parent: str = ""
    opener: str = ""
    """The method of the ``parent`` service that returns an object of this service, without I/O. This
    service's target message has the fields of the parent's target, under the same names, plus the arguments
    of that method. Empty for the services of grants and of the client."""
    doc: str = ""

    def path(self, method: Method) -> str:
        """Returns the full gRPC path of a method of this service."""
        return f"/{PACKAGE}.{self.name}Service/{to_pascal_case(method.name)}"


class Schema(msgspec.Struct, omit_defaults=True):
    """The whole API."""

    services: list[Service]
    messages: dict[str, Message]
    errors: dict[str, str]
    """Maps each error kind to its parent kind, like a subclass to its base class. The value is an empty
    string if the kind has no parent."""
    error_docs: dict[str, str] = {}

    def api_version(self) -> int:
        """Returns the API version that a service reports, so that clients know which request fields it
        understands."""
        return max(
            API_VERSION_MIN, *(one.since for message in self.messages.values() for one in message.fields)
        )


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
