"""Derives the schema from the sources of the handles. Compiled classes have lost their annotations."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from copy import deepcopy
from functools import cache
from importlib import import_module
from itertools import pairwise
from typing import Any, Final

from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.holding import Held
from quorate.primitives.public import home
from quorate.primitives.registry import TYPES, handle
from quorate.router.blocking.generator import Unsupported, attributes, is_private, module_of
from quorate.router.client.catalog import Listing
from quorate.router.client.client import Client
from quorate.router.client.namespaces import Namespace
from quorate.router.languages.generator import rules
from quorate.router.languages.schema import Field, Kind, Label, Message, Method, Schema, Service, camel

Function = ast.FunctionDef | ast.AsyncFunctionDef
Variables = dict[str, str]
"""What names stand for in one class, such as its type variable."""
_ABOUT_PYTHON: Final = re.compile(
    r"async |await |\bblocks?\b(?!`)|entered|reentrant|closing|isinstance|`if |buffer_bytes|another default|"
    r"[Tt]asks may (use|share)|`work`|`campaign`|^Use it for `Causal|^In Python"
)
_CONTAINERS: Final = ("list", "Iterable", "AsyncIterator", "Final")
_WORDS: Final = (
    (r"(?s)(<!-- runnable -->\n)?```.*?```|\n\n    [^\n]*(\n    [^\n]*)*", ""),
    (r":\w+:`~?(?:[\w.]+\.)?(\w+)`", r"`\1`"), ("``", "`"), (r"`quorate\.(?=[A-Z])", "`"),
    (r",?\s+(with|for)\s+`async for`|:\s+`async [^`]*`|;\s+see\s+`Watch`", ""),
    (r"TypeError or ValueError|TypeError|ValueError", "InvalidArgument"), ("KeyError|IndexError", "NotFound"),
    (r"`default`|\bNone\b", "nothing"), (r"\bTrue\b", "true"), (r"\bFalse\b", "false"),
    ("`math.inf`", "infinity"), (r"\bRaises(?=\s+(`?[A-Z]|what))", "Fails with"),
    (r"\braises(?=\s+(`?[A-Z]|what))", "fails with"), ("`from_`", "`from`"),
)


def comment(docstring: str | None) -> str:
    """A docstring without what concerns only Python. Each paragraph is one line."""
    text = docstring or ""
    for pattern, word in _WORDS:
        text = re.sub(pattern, word, text)
    parts = [re.split(r"(?<=\.) ", " ".join(part.split())) for part in re.split(r"\n\n|\n(?=- )", text)]
    # A paragraph that begins with Python is about it.
    kept = [parts[0], *(part for part in parts[1:] if not _ABOUT_PYTHON.search(part[0]))]
    lines = (" ".join(one for one in part if not _ABOUT_PYTHON.search(one)) for part in kept)
    return "\n\n".join(filter(None, lines))


class _Untyped(ast.NodeTransformer):
    """Turns ``Entry[V]`` into ``Entry``, and ``V`` and ``V | None`` into ``Value``, which includes None."""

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


@cache
def _node(kind: type) -> ast.ClassDef:
    node: ast.ClassDef = _Untyped().visit(deepcopy(module_of(kind).node(kind)))
    return node


def _bases(kind: type) -> list[type]:
    return [base for base in kind.__mro__ if home(base).startswith("quorate.")]


def _functions(kind: type) -> dict[str, Function]:
    """The methods of a class, its own first. Of overloads, the last is the real one."""
    found: dict[str, Function] = {}
    for base in _bases(kind):
        own = {one.name: one for one in _node(base).body if isinstance(one, Function)}
        found |= {name: one for name, one in own.items() if name not in found and not _is_hidden(one)}
    return found


def _is_hidden(function: Function) -> bool:
    return is_private(ast.get_docstring(function))


def _parsed(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body


class Reader:
    """Follows what the methods of the client and of each type take and return."""

    def __init__(self) -> None:
        package = import_module("quorate")
        self._classes: Final[dict[str, Any]] = {name: getattr(package, name) for name in package.__all__}
        self._classes.update(Listing=Listing, Namespace=Namespace)
        self._messages: Final = {message.name: message for message in deepcopy(rules.MESSAGES)}
        self._services: Final = [rules.SESSIONS]

    def read(self) -> Schema:
        """The schema, without the numbers of its fields. Raises Unsupported."""
        self._service(Client, "ClientTarget")
        for found in TYPES:
            kind = handle(found.name)
            options = self._arguments(found.handle, _functions(kind)["__init__"], {}, skip=4)
            self._opened(kind, "Client", found.name, [
                Field("name", "str"), Field("namespace", "str", "optional", doc="Default: the session's."),
                Field("together", "str", "optional", doc="A transaction can change all names of this key."),
                *options,
            ])
        errors = {
            name: kind.__bases__[0].__name__.removeprefix("QuorateError")
            for name, kind in sorted(self._classes.items())
            if isinstance(kind, type) and QuorateError in kind.__mro__[1:] and ".primitives." in home(kind)
        }
        docs = {name: comment(ast.get_docstring(_node(self._classes[name]))) for name in errors}
        return Schema(self._services, self._messages, errors | rules.ERRORS, docs | rules.ERROR_DOCS)

    # --- Services -------------------------------------------------------------------------------------

    def _opened(self, kind: type, parent: str, opener: str, arguments: list[Field]) -> None:
        name = kind.__name__
        if f"{name}Target" in self._messages:  # A subclass has inherited the opener.
            name = parent + name
        fields = deepcopy(self._messages[f"{parent}Target"].fields) + arguments
        self._add(Message(f"{name}Target", "target", fields, f"Which {name} a call is for."))
        self._service(kind, f"{name}Target", name, parent, opener)

    def _service(self, kind: type, target: str, name: str = "", parent: str = "", opener: str = "") -> None:
        name = name or kind.__name__
        text = rules.DOCS.get(name) or comment(ast.get_docstring(_node(kind)))
        service = Service(name, target, [], parent, opener, text)
        self._services.append(service)
        variables = {"str | bytes": "bytes"} if name == "Etcd" else {}
        for base in _node(kind).bases:
            if isinstance(base, ast.Subscript):  # Acquirer[H]
                variables["H"] = ast.unparse(base.slice)
        for function in _functions(kind).values():
            names = {function.name, *(f"{base.__name__}.{function.name}" for base in _bases(kind))}
            if (
                function.name.startswith("_") or function.decorator_list or names & rules.LEFT_OUT.keys()
                or (kind is Client and function.name not in rules.OF_CLIENT)
            ):
                continue
            try:
                self._method(service, function, variables)
            except Unsupported as error:
                raise Unsupported(f"{name}.{function.name}: {error}; see {rules.__name__}") from None

    def _method(self, service: Service, function: Function, variables: Variables) -> None:
        place = f"{service.name}.{function.name}"
        arguments = self._arguments(place, function, variables)
        returns, more = function.returns or _parsed("None"), []
        kind: Kind = "plain"
        if isinstance(returns, ast.Subscript) and ast.unparse(returns.value).startswith("Async"):
            kind = "pulling" if function.name == "consume" else "listing"
            returns = returns.slice.elts[0] if isinstance(returns.slice, ast.Tuple) else returns.slice
        elif ast.unparse(returns) == "Watch":
            kind, returns = "watching", _parsed(f"{self._event(service.name)} | None")
            more = [Field("position", "position", "optional", doc="A new watch can continue from here.")]
        elif isinstance(function, ast.FunctionDef):
            self._opened(self._class(ast.unparse(returns)), service.name, function.name, arguments)
            return
        results = [] if ast.unparse(returns) == "None" else [self._field(place, "result", returns, variables)]
        if any(one.arg == "default" for one in function.args.args):
            results[0].label = "optional"
        holds = any(one.type in self._messages and self._messages[one.type].role == "held" for one in results)
        # The cluster withdraws a deferred command if its caller gives up.
        if holds or place == "Client.transact" or re.search(r"deferred=(True|not )", ast.unparse(function)):
            kind = "taking"
        stem = f"{service.name}Service{camel(function.name)}"
        self._add(Message(f"{stem}Request", "request", [Field("target", service.target), *arguments]))
        self._add(Message(f"{stem}Response", "response", results + more))
        splits = function.name in rules.SPLITS and arguments[0].label in ("list", "dict")
        service.methods.append(Method(
            function.name, kind, f"{stem}Request", f"{stem}Response", arguments[0].name if splits else "",
            rules.DOCS.get(place) or comment(ast.get_docstring(function)),
        ))

    def _arguments(self, place: str, function: Function, variables: Variables, skip: int = 1) -> list[Field]:
        given, fields = function.args, []
        defaults = [None] * (len(given.args) - len(given.defaults)) + [*given.defaults]
        pairs = [*zip(given.args, defaults, strict=True)][skip:]
        pairs += [(given.vararg, None)] if given.vararg else []
        for one, default in (*pairs, *zip(given.kwonlyargs, given.kw_defaults, strict=True)):
            if {one.arg, f"{function.name}.{one.arg}"} & rules.DROPPED:
                continue
            if one.arg in rules.RESERVED:
                raise Unsupported(f"{one.arg} has a meaning in the API, Go or Java: rename this argument")
            field = self._field(place, one.arg.rstrip("_"), one.annotation, variables)
            if field.type in self._messages and self._messages[field.type].role == "held":
                field.type, field.doc = "held", f"The field `held` of each {field.type}."
            if field.type == "seconds" and field.label == "optional":
                field.doc = "Infinite: never."
            if one is given.vararg:
                field.label = "list"
            elif field.label in ("one", "optional"):
                field.label = "one" if default is None else "optional"
            if default is not None and re.fullmatch(r"-?[1-9][\d.]*|True|'.+'", ast.unparse(default)):
                field.doc = f"{field.doc} Default: {comment(ast.unparse(default))}.".lstrip()
            fields.append(field)
        return fields

    # --- Types ----------------------------------------------------------------------------------------

    def _field(self, place: str, name: str, node: ast.expr | None, variables: Variables) -> Field:
        text = rules.RETYPED.get(f"{place}.{name}") or (node and ast.unparse(node))
        if not text:
            raise Unsupported(f"{name} has no annotation")
        return Field(name, *self._type(text, variables))

    def _type(self, text: str, variables: Variables) -> tuple[str, Label]:
        if text.endswith(" | None"):
            return self._type(text.removesuffix(" | None"), variables)[0], "optional"
        text = variables.get(text, text)
        node = _parsed(text)
        if not isinstance(node, ast.Subscript):
            return self._named(text), "one"
        outer = ast.unparse(node.value)
        inner = [*map(ast.unparse, node.slice.elts if isinstance(node.slice, ast.Tuple) else [node.slice])]
        if outer in ("list", "Iterable", "Collection", "Sequence") or inner[1:] == ["..."]:
            return self._type(inner[0], variables)[0], "list"
        if outer in ("tuple", "dict", "Mapping") and len(inner) == 2:
            key, value = (self._type(one, variables) for one in inner)
            name = f"{camel(key[0])}{camel(value[0])}Pair"
            self._add(Message(name, "pair", [Field("key", *key), Field("value", *value)], "A key's value."))
            return name, "one" if outer == "tuple" else "dict"
        name = camel(self._type(inner[0], variables)[0]).removesuffix("Pair") + outer
        return self._record(name, self._class(outer), {"T": inner[0]}), "one"

    def _named(self, text: str) -> str:
        name = rules.NAMES.get(text, text)
        if name in rules.UNIONS and name not in self._messages:
            union = self._add(Message(name, "union", [], "One of several kinds."))
            union.fields += [Field(k, self._named(one), "optional") for k, one in rules.UNIONS[name].items()]
        if name in self._messages or text in rules.NAMES:
            return name
        kind = self._class(name)
        return self._held(kind) if issubclass(kind, Held) else self._record(name, kind, {})

    def _class(self, name: str) -> type:
        if not isinstance(kind := self._classes.get(name), type):
            raise Unsupported(f"{name} is no type that the API knows, and no public class")
        return kind

    def _record(self, name: str, kind: type, variables: Variables) -> str:
        node = _node(kind)
        message = self._add(Message(name, "record", [], comment(ast.get_docstring(node))))
        for one, below in pairwise([*node.body, None]):
            if isinstance(one, ast.AnnAssign):
                field = self._field(kind.__name__, ast.unparse(one.target), one.annotation, variables)
                if one.value is not None and ast.literal_eval(one.value):  # Absent is not the same as zero.
                    field.label = "optional"
                text = ast.literal_eval(below.value) if isinstance(below, ast.Expr) else ""
                field.doc = rules.DOCS.get(f"{name}.{field.name}") or comment(text)
                message.fields.append(field)
        return name

    def _held(self, kind: type) -> str:
        name = kind.__name__
        fields = [
            Field("held", "int", doc=f"Names it in pings, and in calls of {name}Service."),
            Field("until", "int", doc=rules.UNTIL),
            *(field for base in reversed(_bases(kind)) for field in self._attributes(base)),
        ]
        self._add(Message(name, "held", fields, comment(ast.get_docstring(_node(kind)))))
        self._service(kind, "HeldTarget")
        return name

    def _attributes(self, kind: type) -> Iterator[Field]:
        """Those that ``__init__`` sets, as ``Final[type]`` or from its argument of the same name."""
        for one, text in attributes(_node(kind)):
            assert isinstance(one, ast.AnnAssign)
            name = ast.unparse(one.target).removeprefix("self.")
            given = {each.arg: each.annotation for each in _functions(kind)["__init__"].args.args}
            node = one.annotation.slice if isinstance(one.annotation, ast.Subscript) else given.get(name)
            field = self._field(kind.__name__, name, node, {})
            field.doc = comment(text)
            yield field

    def _event(self, service: str) -> str:
        key, value = rules.EVENTS.get(service, ("Key", "Value"))
        parts = (
            ("key", key, "Absent if the event concerns all keys."), ("value", value, "The new value."),
            ("previous", value, "The value before, if the watch asked for it."),
            ("range", "KeyRange" if service == "Kv" else "", "The keys of a `range_removed`."),
        )
        return self._add(Message(f"{service}Event", "event", [
            Field("kind", "str", doc=(
                "`put`, `removed`, `expired`, `cleared`, `listed`, `progress`, or a kind of this type."
            )),
            Field("revision", "int", doc="It grows within a partition."), Field("partition", "int"),
            *(Field(name, self._named(text), "optional", doc=doc) for name, text, doc in parts if text),
        ], "A change that a watch reports.")).name

    def _add(self, message: Message) -> Message:
        self._messages[message.name] = message
        return message
