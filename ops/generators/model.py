"""The Python API as the generators see it: classes, with their fields, attributes and methods.

The model comes from the sources. Run-time objects are not enough: they lack the docstrings of attributes,
and compiled classes lose their annotations. Each module is parsed once, and types and defaults stay syntax
trees, so no output depends on how the source is wrapped. Generators share the trees and must not change them.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from inspect import getsource
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

import quorate
from quorate.primitives.public import home

ROOT: Final = Path(__file__).resolve().parents[2]
"""The root directory of the repository."""
REFERENCE: Final = ROOT / "docs" / "reference"


class Unsupported(Exception):
    """A generator cannot translate a part of the API. The text says which part, and why."""


class Parameter(NamedTuple):
    """A parameter of a method."""

    name: str
    kind: Literal["positional", "*", "keyword", "**"]
    annotation: ast.expr | None
    default: ast.expr | None


class Method(NamedTuple):
    """A method, a property, or one overload of a method."""

    name: str
    parameters: list[Parameter]
    """The method's parameters, starting with ``self``."""
    returns: ast.expr
    decorators: list[str]
    """The method's decorators, except ``single_request``, which changes neither the signature nor the
    behaviour."""
    doc: str
    node: ast.FunctionDef | ast.AsyncFunctionDef

    @property
    def is_async(self) -> bool:
        """Whether the method is declared with ``async def``."""
        return isinstance(self.node, ast.AsyncFunctionDef)


class Variable(NamedTuple):
    """A constant of a module, a field of a class, or an attribute that ``__init__`` sets."""

    name: str
    annotation: ast.expr | None
    value: ast.expr | None
    doc: str
    node: ast.Assign | ast.AnnAssign


class Module(NamedTuple):
    """A module of Quorate."""

    name: str
    body: list[ast.stmt]
    imports: dict[str, tuple[str, str]]
    """Maps each imported name to the module that it comes from, and its name in that module."""

    def origin(self, name: str) -> tuple[str, str]:
        """Returns the module from which this module gets ``name``, and the name that it has in that
        module."""
        return self.imports.get(name, (self.name, name))

    def resolve(self, name: str) -> Any:
        """Returns the Quorate object that ``name`` refers to in this module, even if it is imported only for
        type checkers. Returns None for names from outside Quorate."""
        module, original = self.origin(name)
        return getattr(import_module(module), original, None) if module.startswith("quorate.") else None


class Class(NamedTuple):
    """The body of one class, without what it inherits."""

    name: str
    module: Module
    bases: list[ast.expr]
    doc: str
    fields: list[Variable]
    attributes: list[Variable]
    """The public attributes that ``__init__`` sets and documents. ``Final`` is stripped from their
    annotations."""
    methods: list[Method]


def is_private(docstring: str | None) -> bool:
    """Whether a docstring ends with Sphinx's field that hides a name from users."""
    return docstring is not None and docstring.rstrip().endswith(":meta private:")


def exported() -> dict[str, Any]:
    """Returns the public names of ``quorate``, with their objects."""
    return {name: getattr(quorate, name) for name in quorate.__all__}


def is_ours(kind: type) -> bool:
    """Whether Quorate defines the class."""
    return home(kind).startswith("quorate.")


def lineage(kind: type) -> list[Class]:
    """Returns the class and those of its bases that Quorate defines, in method resolution order."""
    return [class_of(base) for base in kind.__mro__ if is_ours(base)]


def constructor(kind: type) -> Method:
    """Returns the ``__init__`` that a class defines or inherits."""
    return next(one for base in lineage(kind) for one in base.methods if one.name == "__init__")


@cache
def read_module(name: str) -> Module:
    tree = ast.parse(getsource(import_module(name)))
    imports = {
        alias.asname or alias.name: (node.module or "", alias.name)
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    return Module(name, tree.body, imports)


@cache
def class_of(kind: type) -> Class:
    """Reads a class from its source."""
    module = read_module(home(kind))
    node = next(one for one in module.body if isinstance(one, ast.ClassDef) and one.name == kind.__name__)
    methods = [_method(one) for one in node.body if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)]
    return Class(
        node.name,
        module,
        node.bases,
        doc=ast.get_docstring(node) or "",
        fields=[*variables(node.body)],
        attributes=[found for one in methods if one.name == "__init__" for found in _attributes(one)],
        methods=methods,
    )


def variables(body: list[ast.stmt]) -> Iterator[Variable]:
    """Yields the assignments among statements, each with the docstring below it."""
    for one, below in pairwise([*body, None]):
        if isinstance(one, ast.Assign | ast.AnnAssign):
            target = one.target if isinstance(one, ast.AnnAssign) else one.targets[0]
            text = below.value if isinstance(below, ast.Expr) else None
            doc = text.value if isinstance(text, ast.Constant) and isinstance(text.value, str) else ""
            yield Variable(ast.unparse(target), getattr(one, "annotation", None), one.value, doc, one)


def _attributes(init: Method) -> Iterator[Variable]:
    given = {one.name: one.annotation for one in init.parameters}
    for one in variables(init.node.body):
        if not one.doc or not one.name.startswith("self.") or one.name.startswith("self._"):
            continue
        annotation = one.annotation
        if isinstance(annotation, ast.Subscript) and ast.unparse(annotation.value) == "Final":
            annotation = annotation.slice
        elif one.value is not None and (annotation is None or ast.unparse(annotation) == "Final"):
            # Infer the type from the class that is called, or from the argument that is assigned.
            value = one.value
            annotation = value.func if isinstance(value, ast.Call) else given.get(ast.unparse(value))
        yield one._replace(name=one.name.removeprefix("self."), annotation=annotation)


def _method(node: ast.FunctionDef | ast.AsyncFunctionDef) -> Method:
    return Method(
        node.name,
        [*_parameters(node.args)],
        returns=node.returns or ast.Constant(None),
        decorators=[
            text for text in map(ast.unparse, node.decorator_list) if not text.startswith("single_request(")
        ],
        doc=ast.get_docstring(node) or "",
        node=node,
    )


def _parameters(given: ast.arguments) -> Iterator[Parameter]:
    positional = [*given.posonlyargs, *given.args]
    missing: list[ast.expr | None] = [None] * (len(positional) - len(given.defaults))
    for one, default in zip(positional, [*missing, *given.defaults], strict=True):
        yield Parameter(one.arg, "positional", one.annotation, default)
    if given.vararg is not None:
        yield Parameter(given.vararg.arg, "*", given.vararg.annotation, None)
    for one, default in zip(given.kwonlyargs, given.kw_defaults, strict=True):
        yield Parameter(one.arg, "keyword", one.annotation, default)
    if given.kwarg is not None:
        yield Parameter(given.kwarg.arg, "**", given.kwarg.annotation, None)
