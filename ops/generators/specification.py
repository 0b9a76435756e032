"""Numbers the fields of the schema, and writes the schema as JSON for the service and as a ``.proto``
file."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from quorate.ops.generators.grpc_rules import SESSION_MOVE_FIELDS
from quorate.ops.generators.model import Unsupported
from quorate.router.languages.schema import (
    PACKAGE,
    REMOVED_FIELDS,
    RETIRED_METHODS,
    SCALARS,
    SCHEMA_FILE,
    Field,
    Message,
    Schema,
    Service,
    get_streaming_flags,
    to_pascal_case,
)

PROTO: Final = SCHEMA_FILE.parent / "proto" / "quorate" / "v1" / "quorate_generated.proto"
HEAD: Final = f"""\
// Quorate's primitives over gRPC. docs/reference/grpc.md describes sessions and errors.
// Do not edit: `make generated` writes this file from the Python handles.
syntax = "proto3";

package {PACKAGE};

option java_multiple_files = true;
"""
_METHOD_KIND_DOCS: Final = {
    "taking": (
        "Send one request, and read one response. To give up, send a second, empty request: the response then"
        " comes after all, or the call ends as CANCELLED. A gRPC deadline may lose what the call took."
    ),
    "pulling": (
        "The first request asks for the first item. Each further one asks for the next. It is empty, or has"
        " only `from`: the first entry that is not done yet."
    ),
    "watching": "The first response has no event: the watch has begun. Later ones may have only a position.",
}
_UNITS: Final = {"key": "CBOR: a text, bytes or an integer.", "value": "CBOR.", "seconds": "In seconds."}
_DOC_KEYS: Final = ("doc", "error_docs")
_LABELS: Final = {"one": "", "optional": "optional ", "list": "repeated ", "dict": "repeated "}


def with_retired_methods(schema: Schema, committed: Schema) -> Schema:
    """Returns a schema that shares all messages with ``schema``, and also has the ``RETIRED_METHODS`` as they
    are in ``committed``."""
    services, messages = {service.name: service for service in schema.services}, dict(schema.messages)
    for service in committed.services:
        for method in service.methods:
            if successor := RETIRED_METHODS.get(f"{service.name}.{method.name}"):
                retired = replace(
                    method, doc=f"The same as `{to_pascal_case(successor)}`. Call that instead."
                )
                current = services[service.name]
                services[service.name] = replace(current, methods=[*current.methods, retired])
                messages |= {name: committed.messages[name] for name in (method.request, method.response)}
    return replace(schema, services=list(services.values()), messages=messages)


def number_fields(schema: Schema, committed: Schema) -> None:
    """Assigns the protobuf field numbers in ``schema``. A field keeps the number that it has in
    ``committed``, the schema in the repository. A new field gets the next free number. Raises Unsupported if
    a change would break existing clients."""
    if lost := sorted(set(_client_contracts(committed)) - set(_client_contracts(schema))):
        raise Unsupported(
            f"clients rely on {'; '.join(lost[:5])}. Keep that, or if it is new: git restore {SCHEMA_FILE}"
        )
    for name, message in schema.messages.items():
        committed_message = committed.messages.get(name)
        numbers = (
            {}
            if committed_message is None
            else {field.name: field.number for field in committed_message.fields}
        )
        for field in message.fields:
            field.number = numbers.setdefault(field.name, max(numbers.values(), default=0) + 1)


def mark_new_fields(schema: Schema, committed: Schema) -> None:
    """Sets ``since`` to the next API version for each field that was added to an existing request message.

    Go and Java refuse to send such a field to an older service. But they make this check only for the
    optional arguments of non-streaming calls. So this function raises Unsupported for a new field anywhere
    else."""
    methods = [method for service in committed.services for method in service.methods]
    checked = {method.request for method in methods if method.kind in ("plain", "taking")}
    sent = Dependencies(committed).of(*(method.request for method in methods))
    next_version = committed.api_version() + 1
    for name in sorted(sent & schema.messages.keys()):
        versions = {field.name: field.since for field in committed.messages[name].fields}
        for field in schema.messages[name].fields:
            if field.name in versions:
                field.since = versions[field.name]
            elif name == "SessionServiceOpenRequest" and field.name in SESSION_MOVE_FIELDS:
                continue
            elif name not in checked or field.label != "optional":
                raise Unsupported(
                    f"an older service would silently ignore {name}.{field.name}. Add a method instead, or "
                    f"make Go and Java check `api_version` there. If {name} is new: git restore {SCHEMA_FILE}"
                )
            else:
                field.since = next_version


def _client_contracts(schema: Schema) -> Iterator[str]:
    yield from (f"the error {kind}" for kind in schema.errors)
    for service in schema.services:
        yield from (f"{service.path(method)} ({method.kind})" for method in service.methods)
    for message in schema.messages.values():
        for field in message.fields:
            if (message.name, field.name) not in REMOVED_FIELDS:
                yield f"{message.name}.{field.name} ({field.label} {field.type})"


def files(schema: Schema) -> dict[Path, str]:
    parts = [
        HEAD,
        _errors(schema),
        *map(_format_service, schema.services),
        *map(_format_message, schema.messages.values()),
    ]
    without_docs = json.loads(
        msgspec.json.encode(schema),
        object_hook=lambda mapping: {k: v for k, v in mapping.items() if k not in _DOC_KEYS},
    )
    return {
        PROTO: "\n".join(parts),
        SCHEMA_FILE: json.dumps(without_docs).replace('}, {"name', '},\n{"name') + "\n",
    }


def format_comment(text: str, prefix: str, width: int = 110) -> str:
    """Wraps ``text`` into comment lines that begin with ``prefix``, with an empty comment line between
    paragraphs."""
    paragraphs = (
        textwrap.fill(part, width, initial_indent=prefix, subsequent_indent=prefix, break_on_hyphens=False)
        for part in text.split("\n\n")
        if part.strip()
    )
    return f"{prefix.rstrip()}\n".join(f"{part}\n" for part in paragraphs)


class Dependencies:
    """Finds the types that a service or message uses. The Go and Java generators need them to decide which
    type parameters to declare."""

    def __init__(self, schema: Schema) -> None:
        messages = schema.messages
        self._parts: Final = {name: {field.type for field in one.fields} for name, one in messages.items()}
        for service in schema.services:
            parts = self._parts.setdefault(service.name, set())  # A grant is both a message and a service.
            for method in service.methods:
                arguments = messages[method.request].fields[1:]  # The first field is the target.
                parts.update(field.type for field in arguments + messages[method.response].fields)
        self.sent: Final = self.of(*(name for name, one in messages.items() if one.role == "request"))
        self.received: Final = self.of(*(name for name, one in messages.items() if one.role == "response"))

    def of(self, *names: str) -> set[str]:
        """Returns the named types, and all types that they use directly or indirectly."""
        reachable, added = set(names), set(names)
        while added:
            added = {part for name in added for part in self._parts.get(name, ())} - reachable
            reachable |= added
        return reachable


def _errors(schema: Schema) -> str:
    kinds = (
        f"{kind}{f' (a kind of {parent})' if parent else ''}: {schema.error_docs[kind]}"
        for kind, parent in sorted(schema.errors.items())
    )
    return format_comment("\n\n".join(("The kinds of the message Error:", *kinds)), "// ")


def _format_service(service: Service) -> str:
    methods = []
    for method in service.methods:
        takes, returns = ("stream " * is_stream for is_stream in get_streaming_flags(method.kind))
        methods.append(
            format_comment(f"{method.doc}\n\n{_METHOD_KIND_DOCS.get(method.kind, '')}", "  // ")
            + f"  rpc {to_pascal_case(method.name)}({takes}{method.request}) "
            f"returns ({returns}{method.response});\n"
        )
    return (
        format_comment(service.doc, "// ")
        + f"service {service.name}Service {{\n"
        + "\n".join(methods)
        + "}\n"
    )


def _field_comment(field: Field) -> str:
    needs = f"Needs `api_version` {field.since}: release 1.3 ignores it." if field.since else ""
    return " ".join(filter(None, (field.doc, _UNITS.get(field.type), needs)))


def _format_message(message: Message) -> str:
    is_union = message.role == "union"
    body = "".join(
        format_comment(_field_comment(field), "  // ")
        + f"  {'' if is_union else _LABELS[field.label]}{SCALARS.get(field.type, field.type)} {field.name}"
        + f" = {field.number};\n"
        for field in message.fields
    )
    if is_union:
        body = f"  oneof kind {{\n{textwrap.indent(body, '  ')}  }}\n"
    body += "".join(
        f"  reserved {number};\n" for (name, _), number in REMOVED_FIELDS.items() if name == message.name
    )
    return format_comment(message.doc, "// ") + f"message {message.name} {{\n{body}}}\n"
