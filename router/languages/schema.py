"""The API ``quorate.v1`` as data: its services, methods and messages."""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal

import msgspec

PACKAGE: Final = "quorate.v1"
FILE: Final = Path(__file__).with_name("schema.generated.json")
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
"""The types of fields that are no messages, each with its type in Protocol Buffers. Keys and values are
CBOR. Infinite seconds mean "never". ``held`` is the id of something that the session holds."""

Label = Literal["one", "optional", "list", "dict"]
"""A ``dict`` is a list of pairs."""
Kind = Literal["plain", "taking", "listing", "pulling", "watching", "session"]
"""How a method is called; ``docs/use/languages.md`` describes each kind."""


class Field(msgspec.Struct, omit_defaults=True):
    """A field of a message. A request's first one is ``target``, and a response's is ``result``."""

    name: str
    type: str
    """One of ``SCALARS``, or the name of a message."""
    label: Label = "one"
    number: int = 0
    doc: str = ""
    since: int = 0
    """The API version that added it to an existing request. An older service would silently ignore it."""


class Message(msgspec.Struct, omit_defaults=True):
    """A message."""

    name: str
    role: Literal["request", "response", "target", "record", "pair", "union", "held", "event", "session"]
    """A ``union`` has at most one of its fields. ``held`` describes a grant, and has a service of its name.
    Programs that use a client never see those of the ``session``."""
    fields: list[Field]
    doc: str = ""


class Method(msgspec.Struct, omit_defaults=True):
    """A method of a service."""

    name: str
    """As in Python."""
    kind: Kind
    request: str
    response: str
    splits: str = ""
    """A list that clients may divide among several calls. They add up or join the results."""
    doc: str = ""


class Service(msgspec.Struct, omit_defaults=True):
    """The methods of one Python class."""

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
        """The name of a method in gRPC."""
        return f"/{PACKAGE}.{self.name}Service/{camel(method.name)}"


class Schema(msgspec.Struct, omit_defaults=True):
    """The whole API."""

    services: list[Service]
    messages: dict[str, Message]
    errors: dict[str, str]
    """Each kind of error, with the more general kind that it belongs to; empty if there is none."""
    error_docs: dict[str, str] = {}

    def api_version(self) -> int:
        """The number that a service reports, so that clients know which request fields it understands."""
        return max(field.since for message in self.messages.values() for field in message.fields)


def camel(name: str) -> str:
    """``PutIfAbsent`` for ``put_if_absent``."""
    return "".join(part[:1].upper() + part[1:] for part in name.split("_"))


def streams(kind: Kind) -> tuple[bool, bool]:
    """Whether a method takes a stream, and whether it returns one."""
    return kind in ("taking", "pulling", "session"), kind != "plain"


def load() -> Schema:
    """The committed schema. It has no comments."""
    return msgspec.json.decode(FILE.read_bytes(), type=Schema)
