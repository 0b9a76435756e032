"""The Python API as the generators see it: classes, with their fields, attributes and methods.

The model comes from the sources. Run-time objects are not enough: they lack the docstrings of attributes,
and compiled classes lose their annotations. Each module is parsed once. Types and default values are kept as
syntax trees, so the output does not depend on line breaks in the source. Generators share the trees and must
not change them.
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
from quorate.primitives.public import defining_module_of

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
    """The method's decorators. The list omits ``single_request``, because that decorator changes neither the
    signature nor the behaviour."""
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
        """Returns the module that ``name`` is imported from, and the original name there. If ``name`` is not
        imported, returns this module and ``name``."""
        return self.imports.get(name, (self.name, name))

    def resolve(self, name: str) -> Any:
        """Returns the Quorate object that ``name`` refers to in this module, even if it is imported only for
        type checkers. Returns None for names from outside Quorate."""
        module, original = self.origin(name)
        return getattr(import_module(module), original, None) if module.startswith("quorate.") else None


class Class(NamedTuple):
    """A parsed class definition. It has only the class's own members, not the inherited ones."""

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


def public_objects() -> dict[str, Any]:
    """Returns the public names of ``quorate``, with their objects."""
    return {name: getattr(quorate, name) for name in quorate.__all__}


def is_quorate_class(kind: type) -> bool:
    """Whether Quorate defines the class."""
    return defining_module_of(kind).startswith("quorate.")


def lineage(kind: type) -> list[Class]:
    """Returns the class and those of its bases that Quorate defines, in method resolution order."""
    return [class_of(base) for base in kind.__mro__ if is_quorate_class(base)]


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
    module = read_module(defining_module_of(kind))
    node = next(one for one in module.body if isinstance(one, ast.ClassDef) and one.name == kind.__name__)
    methods = [
        _read_method(child)
        for child in node.body
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    return Class(
        node.name,
        module,
        node.bases,
        doc=ast.get_docstring(node) or "",
        fields=[*read_variables(node.body)],
        attributes=[
            attribute
            for method in methods
            if method.name == "__init__"
            for attribute in _read_attributes(method)
        ],
        methods=methods,
    )


def read_variables(body: list[ast.stmt]) -> Iterator[Variable]:
    """Yields a Variable for each assignment in ``body``, with the docstring that follows the assignment."""
    for statement, next_statement in pairwise([*body, None]):
        if isinstance(statement, ast.Assign | ast.AnnAssign):
            target = statement.target if isinstance(statement, ast.AnnAssign) else statement.targets[0]
            text = next_statement.value if isinstance(next_statement, ast.Expr) else None
            doc = text.value if isinstance(text, ast.Constant) and isinstance(text.value, str) else ""
            yield Variable(
                ast.unparse(target), getattr(statement, "annotation", None), statement.value, doc, statement
            )


def _read_attributes(init: Method) -> Iterator[Variable]:
    parameter_types = {one.name: one.annotation for one in init.parameters}
    for variable in read_variables(init.node.body):
        if not variable.doc or not variable.name.startswith("self.") or variable.name.startswith("self._"):
            continue
        annotation = variable.annotation
        if isinstance(annotation, ast.Subscript) and ast.unparse(annotation.value) == "Final":
            annotation = annotation.slice
        elif variable.value is not None and (annotation is None or ast.unparse(annotation) == "Final"):
            # Infer the type from the class that is called, or from the argument that is assigned.
            value = variable.value
            annotation = (
                value.func if isinstance(value, ast.Call) else parameter_types.get(ast.unparse(value))
            )
        yield variable._replace(name=variable.name.removeprefix("self."), annotation=annotation)


def _read_method(node: ast.FunctionDef | ast.AsyncFunctionDef) -> Method:
    return Method(
        node.name,
        [*_read_parameters(node.args)],
        returns=node.returns or ast.Constant(None),
        decorators=[
            text for text in map(ast.unparse, node.decorator_list) if not text.startswith("single_request(")
        ],
        doc=ast.get_docstring(node) or "",
        node=node,
    )


def _read_parameters(arguments: ast.arguments) -> Iterator[Parameter]:
    positional = [*arguments.posonlyargs, *arguments.args]
    no_defaults: list[ast.expr | None] = [None] * (len(positional) - len(arguments.defaults))
    for argument, default in zip(positional, [*no_defaults, *arguments.defaults], strict=True):
        yield Parameter(argument.arg, "positional", argument.annotation, default)
    if arguments.vararg is not None:
        yield Parameter(arguments.vararg.arg, "*", arguments.vararg.annotation, None)
    for argument, default in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True):
        yield Parameter(argument.arg, "keyword", argument.annotation, default)
    if arguments.kwarg is not None:
        yield Parameter(arguments.kwarg.arg, "**", arguments.kwarg.annotation, None)
