"""Derives the schema of the gRPC API from the handles."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from copy import deepcopy
from pathlib import Path
from typing import Any, Final

from quorate.ops.generators import go, java, model, specification
from quorate.ops.generators import grpc_rules as rules
from quorate.ops.generators.model import Unsupported, class_of, is_private, lineage
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.holding import Held
from quorate.primitives.public import defining_module_of
from quorate.primitives.registry import TYPES, load_handle_class
from quorate.router.client.catalog import Listing
from quorate.router.client.client import Client
from quorate.router.client.namespaces import Namespace
from quorate.router.languages.schema import (
    REMOVED_FIELDS,
    Field,
    Kind,
    Label,
    Message,
    Method,
    Schema,
    Service,
    load,
    to_pascal_case,
)

Variables = dict[str, str]
"""Maps names, such as type variables, to the types that they stand for in one class."""
_ABOUT_PYTHON: Final = re.compile(
    r"async |await |\bblocks?\b(?!`)|entered|reentrant|closing|isinstance|`if |buffer_bytes|another default|"
    r"[Tt]asks may (use|share)|`work`|`campaign`|^Use it for `Causal|^In Python"
)
_CONTAINERS: Final = ("list", "Iterable", "AsyncIterator", "Final")
_DOC_REPLACEMENTS: Final = (
    (r"(?s)(<!-- runnable -->\n)?```.*?```|\n\n    [^\n]*(\n    [^\n]*)*", ""),
    (r":\w+:`~?(?:[\w.]+\.)?(\w+)`", r"`\1`"),
    ("``", "`"),
    (r"`quorate\.(?=[A-Z])", "`"),
    (r",?\s+(with|for)\s+`async for`|:\s+`async [^`]*`|;\s+see\s+`Watch`", ""),
    (r"TypeError or ValueError|TypeError|ValueError", "InvalidArgument"),
    ("KeyError|IndexError", "NotFound"),
    # Depending on its context, None becomes null, infinity, absent, or nothing.
    (r"([Vv]alues?(?:\s+is|\s+are)?|where|reply,)\s+None\b", r"\1 null"),
    (r"(never\s+with|dead\s+letter\s+if\s+that\s+is|from\s+now;)\s+None\b", r"\1 infinity"),
    (r"\bNone(?=:\s+only\s+`compact`)", "With infinity"),
    (r"\b0\s+or\s+None\b", "0"),
    (r"`from_`\s+None\b", "Without `from_`"),
    (r"(^|\.\s+)None(?=:|\s+(is|if|without)\b)", r"\1Absent"),
    (r"\bNone(?=:)|(?<=` is )None\b", "absent"),
    (r"`default`|\bNone\b", "nothing"),
    (r"\bTrue\b", "true"),
    (r"\bFalse\b", "false"),
    ("`math.inf`", "infinity"),
    (r"\bRaises(?=\s+(`?[A-Z]|what))", "Fails with"),
    (r"\braises(?=\s+(`?[A-Z]|what))", "fails with"),
    ("`from_`", "`from`"),
)


def files() -> dict[Path, str]:
    """Returns the text of each file that is generated from the schema, by path."""
    schema = SchemaReader().read()
    committed = load()
    served = specification.with_retired_methods(schema, committed)
    specification.number_fields(served, committed)
    specification.mark_new_fields(served, committed)
    return specification.files(served) | go.files(schema) | java.files(schema)


def to_api_comment(text: str) -> str:
    """Converts a docstring to a comment for the gRPC API by removing what is specific to Python. Each
    paragraph becomes one line."""
    for pattern, replacement in _DOC_REPLACEMENTS:
        text = re.sub(pattern, replacement, text)
    parts = [re.split(r"(?<=\.) ", " ".join(part.split())) for part in re.split(r"\n\n|\n(?=- )", text)]
    # Drop a whole paragraph if its first sentence is specific to Python.
    kept = [parts[0], *(part for part in parts[1:] if not _ABOUT_PYTHON.search(part[0]))]
    lines = (" ".join(one for one in part if not _ABOUT_PYTHON.search(one)) for part in kept)
    return "\n\n".join(filter(None, lines))


class _ValueTypeEraser(ast.NodeTransformer):
    """Erases the type variables of values from an annotation. ``Entry[V]`` becomes ``Entry``. Both ``V`` and
    ``V | None`` become ``Value``, which already includes None."""

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        is_ours = ast.unparse(node.value) not in _CONTAINERS
        if is_ours and re.fullmatch(rf"[(, )]*({rules.VALUE_TYPES}[, )]*)+", ast.unparse(node.slice)):
            return node.value
        return self.generic_visit(node)

    def visit(self, node: ast.AST) -> Any:
        is_type = isinstance(node, ast.Name | ast.BinOp)
        if is_type and re.fullmatch(rf"{rules.VALUE_TYPES}( \| None)?", ast.unparse(node)):
            return ast.Name("Value")
        return super().visit(node)


def _erase_value_types(annotation: ast.expr) -> ast.expr:
    erased: ast.expr = _ValueTypeEraser().visit(deepcopy(annotation))
    return erased


def _methods(kind: type) -> dict[str, model.Method]:
    """Returns the public methods of a class by name. The class's own methods come first, then the inherited
    ones. For an overloaded method, returns the implementation, which is the last definition."""
    methods: dict[str, model.Method] = {}
    for base in lineage(kind):
        declared = {one.name: one for one in base.methods}
        methods |= {
            name: method
            for name, method in declared.items()
            if name not in methods and not is_private(method.doc)
        }
    return methods


def _parse_expression(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body


class SchemaReader:
    """Builds the schema from the methods of the client and of each handle. It also adds every type that those
    methods take or return."""

    def __init__(self) -> None:
        self._classes: Final = model.public_objects() | {"Listing": Listing, "Namespace": Namespace}
        self._messages: Final = {message.name: message for message in deepcopy(rules.MESSAGES)}
        self._services: Final = [rules.SESSIONS]

    def read(self) -> Schema:
        """Builds the schema, whose fields have no numbers yet. Raises Unsupported."""
        self._add_service(Client, "ClientTarget")
        for type_info in TYPES:
            kind = load_handle_class(type_info.name)
            # Skips self, and the port, namespace and name that every handle takes.
            options = self._argument_fields(type_info.handle, model.constructor(kind), {}, skip=4)
            self._add_handle_service(
                kind,
                "Client",
                type_info.name,
                [
                    Field("name", "str"),
                    Field("namespace", "str", "optional", doc="Default: the session's."),
                    Field(
                        "together", "str", "optional", doc="A transaction can change all names of this key."
                    ),
                    *options,
                ],
            )
        errors = {
            name: kind.__bases__[0].__name__.removeprefix("QuorateError")
            for name, kind in sorted(self._classes.items())
            if isinstance(kind, type)
            and QuorateError in kind.__mro__[1:]
            and ".primitives." in defining_module_of(kind)
            if name not in rules.PYTHON_ERRORS
        }
        docs = {name: to_api_comment(class_of(self._classes[name]).doc) for name in errors}
        return Schema(self._services, self._messages, errors | rules.ERRORS, docs | rules.ERROR_DOCS)

    # --- Services -------------------------------------------------------------------------------------

    def _add_handle_service(self, kind: type, parent: str, opener: str, arguments: list[Field]) -> None:
        name = kind.__name__
        # Several parent services have this child, so add the parent's name to make the name unique.
        if f"{name}Target" in self._messages:
            name = parent + name
        fields = deepcopy(self._messages[f"{parent}Target"].fields) + arguments
        self._add(Message(f"{name}Target", "target", fields, f"Which {name} a call is for."))
        self._add_service(kind, f"{name}Target", name, parent, opener)

    def _add_service(
        self, kind: type, target: str, name: str = "", parent: str = "", opener: str = ""
    ) -> None:
        name = name or kind.__name__
        text = rules.DOC_OVERRIDES.get(name) or to_api_comment(class_of(kind).doc)
        service = Service(name, target, methods=[], parent=parent, opener=opener, doc=text)
        self._services.append(service)
        variables = {"str | bytes": "bytes"} if name == "Etcd" else {}
        for base in map(_erase_value_types, class_of(kind).bases):
            if isinstance(base, ast.Subscript):  # Acquirer[H]
                variables["H"] = ast.unparse(base.slice)
        for function in _methods(kind).values():
            names = {function.name, *(f"{base.name}.{function.name}" for base in lineage(kind))}
            if (
                function.name.startswith("_")
                or function.decorators
                or names & rules.OMITTED_METHODS.keys()
                or (kind is Client and function.name not in rules.CLIENT_METHODS)
            ):
                continue
            try:
                self._add_method(service, function, variables)
            except Unsupported as error:
                raise Unsupported(f"{name}.{function.name}: {error}; see {rules.__name__}") from None

    def _add_method(self, service: Service, function: model.Method, variables: Variables) -> None:
        qualified_name = f"{service.name}.{function.name}"
        arguments = self._argument_fields(qualified_name, function, variables)
        returns, extra_results = _erase_value_types(function.returns), []
        kind: Kind = "plain"
        if isinstance(returns, ast.Subscript) and ast.unparse(returns.value).startswith("Async"):
            kind = "pulling" if function.name == "consume" else "listing"
            returns = returns.slice.elts[0] if isinstance(returns.slice, ast.Tuple) else returns.slice
        elif ast.unparse(returns) == "Watch":
            kind, returns = "watching", _parse_expression(f"{self._add_event(service.name)} | None")
            extra_results = [
                Field("position", "position", "optional", doc="A new watch can continue from here.")
            ]
        elif not function.is_async:
            self._add_handle_service(
                self._find_class(ast.unparse(returns)), service.name, function.name, arguments
            )
            return
        results = (
            []
            if ast.unparse(returns) == "None"
            else [self._make_field(qualified_name, "result", returns, variables)]
        )
        if any(one.name == "default" and one.kind == "positional" for one in function.parameters):
            results[0].label = "optional"
        returns_grant = any(
            result.type in self._messages and self._messages[result.type].role == "held" for result in results
        )
        # The cluster withdraws a deferred command if its caller gives up.
        is_deferred = re.search(r"deferred=(True|not )", ast.unparse(function.node))
        if returns_grant or is_deferred or qualified_name == "Client.transact":
            kind = "taking"
        stem = f"{service.name}Service{to_pascal_case(function.name)}"
        self._add(Message(f"{stem}Request", "request", [Field("target", service.target), *arguments]))
        self._add(Message(f"{stem}Response", "response", results + extra_results))
        splits = function.name in rules.SPLITTABLE_METHODS and arguments[0].label in ("list", "dict")
        service.methods.append(
            Method(
                function.name,
                kind,
                f"{stem}Request",
                f"{stem}Response",
                splits=arguments[0].name if splits else "",
                doc=rules.DOC_OVERRIDES.get(qualified_name) or to_api_comment(function.doc),
            )
        )

    def _argument_fields(
        self, qualified_name: str, function: model.Method, variables: Variables, skip: int = 1
    ) -> list[Field]:
        fields = []
        for parameter in function.parameters[skip:]:
            if (
                parameter.kind == "**"
                or {parameter.name, f"{function.name}.{parameter.name}"} & rules.PYTHON_ONLY_ARGUMENTS
            ):
                continue
            if parameter.name in rules.RESERVED_NAMES:
                raise Unsupported(
                    f"{parameter.name} has a meaning in the API, Go or Java: rename this argument"
                )
            field = self._make_field(
                qualified_name, parameter.name.rstrip("_"), parameter.annotation, variables
            )
            if field.type in self._messages and self._messages[field.type].role == "held":
                field.type, field.doc = "held", f"The field `held` of each {field.type}."
            if field.type == "seconds" and field.label == "optional":
                field.doc = "Infinite: never."
            if parameter.kind == "*":
                field.label = "list"
            elif field.label in ("one", "optional"):
                field.label = "one" if parameter.default is None else "optional"
            default = "" if parameter.default is None else ast.unparse(parameter.default)
            if re.fullmatch(r"-?[1-9][\d.]*|True|'.+'", default):
                field.doc = f"{field.doc} Default: {to_api_comment(default)}.".lstrip()
            fields.append(field)
        return fields

    # --- Types ----------------------------------------------------------------------------------------

    def _make_field(self, owner: str, name: str, node: ast.expr | None, variables: Variables) -> Field:
        text = rules.TYPE_OVERRIDES.get(f"{owner}.{name}") or (node and ast.unparse(_erase_value_types(node)))
        if not text:
            raise Unsupported(f"{name} has no annotation")
        return Field(name, *self._translate_type(text, variables))

    def _translate_type(self, text: str, variables: Variables) -> tuple[str, Label]:
        if text.endswith(" | None"):
            return self._translate_type(text.removesuffix(" | None"), variables)[0], "optional"
        text = variables.get(text, text)
        node = _parse_expression(text)
        if not isinstance(node, ast.Subscript):
            return self._resolve_type_name(text), "one"
        outer = ast.unparse(node.value)
        inner = [*map(ast.unparse, node.slice.elts if isinstance(node.slice, ast.Tuple) else [node.slice])]
        if outer in ("list", "Iterable", "Collection", "Sequence") or inner[1:] == ["..."]:
            return self._translate_type(inner[0], variables)[0], "list"
        if outer in ("tuple", "dict", "Mapping") and len(inner) == 2:
            key, value = (self._translate_type(one, variables) for one in inner)
            name = f"{to_pascal_case(key[0])}{to_pascal_case(value[0])}Pair"
            self._add(Message(name, "pair", [Field("key", *key), Field("value", *value)], "A key's value."))
            return name, "one" if outer == "tuple" else "dict"
        name = to_pascal_case(self._translate_type(inner[0], variables)[0]).removesuffix("Pair") + outer
        return self._add_record(name, self._find_class(outer), {"T": inner[0]}), "one"

    def _resolve_type_name(self, text: str) -> str:
        name = rules.API_TYPE_NAMES.get(text, text)
        if name in rules.UNIONS and name not in self._messages:
            union = self._add(Message(name, "union", [], "One of several kinds."))
            union.fields += [
                Field(k, self._resolve_type_name(type_name), "optional")
                for k, type_name in rules.UNIONS[name].items()
            ]
        if name in self._messages or text in rules.API_TYPE_NAMES:
            return name
        kind = self._find_class(name)
        return self._add_grant(kind) if issubclass(kind, Held) else self._add_record(name, kind, {})

    def _find_class(self, name: str) -> type:
        if not isinstance(kind := self._classes.get(name), type):
            raise Unsupported(f"{name} is no type that the API knows, and no public class")
        return kind

    def _add_record(self, name: str, kind: type, variables: Variables) -> str:
        message = self._add(Message(name, "record", [], to_api_comment(class_of(kind).doc)))
        for class_field in class_of(kind).fields:
            if class_field.annotation is not None:
                field = self._make_field(kind.__name__, class_field.name, class_field.annotation, variables)
                # A non-zero default needs an optional field, to tell "absent" from zero.
                if class_field.value is not None and ast.literal_eval(class_field.value):
                    field.label = "optional"
                field.doc = rules.DOC_OVERRIDES.get(f"{name}.{field.name}") or to_api_comment(class_field.doc)
                message.fields.append(field)
        return name

    def _add_grant(self, kind: type) -> str:
        name = kind.__name__
        fields = [
            Field("held", "int", doc=f"Names it in pings, and in calls of {name}Service."),
            Field("until", "int", doc=rules.UNTIL_DOC),
            Field("ticket", "bytes", doc="Lets another node take it over; empty without a `secret`."),
            *(field for field in self._attributes(kind) if (name, field.name) not in REMOVED_FIELDS),
        ]
        self._add(Message(name, "held", fields, to_api_comment(class_of(kind).doc)))
        self._add_service(kind, "HeldTarget")
        return name

    def _attributes(self, kind: type) -> Iterator[Field]:
        for base in reversed(lineage(kind)):
            for attribute in base.attributes:
                field = self._make_field(base.name, attribute.name, attribute.annotation, {})
                field.doc = to_api_comment(attribute.doc)
                yield field

    def _add_event(self, service: str) -> str:
        key, value = rules.EVENT_TYPES.get(service, ("Key", "Value"))
        parts = (
            ("key", key, "Absent if the event concerns all keys."),
            ("value", value, "The new value."),
            ("previous", value, "The value before, if the watch asked for it."),
            ("range", "KeyRange" if service == "Kv" else "", "The keys of a `range_removed`."),
        )
        return self._add(
            Message(
                f"{service}Event",
                "event",
                [
                    Field(
                        "kind",
                        "str",
                        doc=(
                            "`put`, `removed`, `expired`, `cleared`, `listed`, `progress`, or a "
                            "kind of this type."
                        ),
                    ),
                    Field("revision", "int", doc="It grows within a partition."),
                    Field("partition", "int"),
                    *(
                        Field(name, self._resolve_type_name(text), "optional", doc=doc)
                        for name, text, doc in parts
                        if text
                    ),
                ],
                "A change that a watch reports.",
            )
        ).name

    def _add(self, message: Message) -> Message:
        self._messages[message.name] = message
        return message
