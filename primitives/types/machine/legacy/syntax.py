"""Reads syntax trees for ``seals.py``. No result may differ between Python versions or releases."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator, Mapping
from copy import deepcopy
from itertools import groupby
from typing import Final

Dotted = tuple[str, ...]
"""A name with its attributes, such as ``("rules", "LIMIT")``."""

_FUNCTIONS: Final = (ast.AsyncFunctionDef, ast.FunctionDef, ast.Lambda)
_COMPREHENSIONS: Final = (ast.DictComp, ast.GeneratorExp, ast.ListComp, ast.SetComp)
_NEVER: Final = re.compile(r"__name__ == '__main__'|'__main__' == __name__|(\w+\.)?TYPE_CHECKING")
_NAME: Final = re.compile(r"[A-Za-z_]\w*(?:\.\w+)*")


def essence(tree: ast.Module, machines: set[str]) -> list[ast.stmt]:
    """Returns a module's statements without docstrings, annotations, and blocks that never run in a Quorate
    node, such as ``if TYPE_CHECKING:``. The annotations of a class's fields are kept, because libraries read
    them. The classes named in ``machines`` lose those annotations too."""
    tree = deepcopy(tree)
    to_visit: list[ast.AST] = [tree]
    while to_visit:
        node = to_visit.pop()
        has_fields = False
        if isinstance(node, ast.ClassDef) and node.name not in machines:
            has_fields = bool(node.bases or node.decorator_list or node.keywords)
        for field, value in ast.iter_fields(node):
            if field in ("returns", "type_params") or (field == "annotation" and isinstance(node, ast.arg)):
                setattr(node, field, None)
            elif field in ("body", "finalbody", "orelse") and isinstance(value, list):
                setattr(node, field, list(_effective(value, has_fields=has_fields)))
        to_visit += ast.iter_child_nodes(node)
    return tree.body


def _effective(body: list[ast.stmt], *, has_fields: bool) -> Iterator[ast.stmt]:
    """Yields the statements of ``body`` that have an effect when a Quorate node runs the module. Annotations
    are kept only if ``has_fields`` is true."""
    for statement in body:
        match statement:
            case ast.Pass() | ast.Expr(value=ast.Constant()):
                pass
            case ast.If() if _NEVER.fullmatch(ast.unparse(statement.test)):
                yield from _effective(statement.orelse, has_fields=has_fields)
            case ast.AnnAssign() if has_fields:
                yield statement
            case ast.AnnAssign():
                if statement.value is not None:
                    yield ast.copy_location(ast.Assign([statement.target], statement.value), statement)
            case _:
                yield statement


def form(node: object) -> str:
    """Serializes a syntax tree as text, without positions, and without the empty fields that a new Python may
    add."""
    if isinstance(node, list):
        return f"[{','.join(map(form, node))}]"
    if isinstance(node, (ast.Constant, ast.MatchSingleton)):
        return ascii(node.value)
    if isinstance(node, ast.JoinedStr):  # Python versions split the text of an f-string differently.
        parts: list[object] = []
        values = [one.value if isinstance(one, ast.Constant) else one for one in node.values]
        for is_text, run in groupby(filter(None, values), lambda one: isinstance(one, str)):
            items = list(run)
            parts += ["".join(map(str, items))] if is_text else items
        return form(parts[0]) if len(parts) == 1 else form(parts or "")
    if isinstance(node, ast.AST):
        fields = sorted(f"{name}={form(one)}" for name, one in ast.iter_fields(node) if one)
        return f"{type(node).__name__}({','.join(fields)})"
    return ascii(node)


def has_line(statement: ast.stmt, line: int) -> bool:
    """Whether a line belongs to a statement or to its decorators."""
    first: int = min(one.lineno for one in (statement, *getattr(statement, "decorator_list", ())))
    return first <= line <= (statement.end_lineno or first)


def is_optimized_away(node: ast.AST) -> bool:
    """Whether ``python -O`` changes what a node does."""
    return isinstance(node, ast.Assert) or (isinstance(node, ast.Name) and node.id == "__debug__")


def _in_scope(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """Yields ``nodes`` and their descendants, but does not descend into functions and classes."""
    for node in nodes:
        yield node
        if isinstance(node, ast.comprehension):
            yield from _in_scope([node.iter, *node.ifs])
        elif not isinstance(node, (ast.ClassDef, *_FUNCTIONS)):
            yield from _in_scope(ast.iter_child_nodes(node))


def bound(nodes: Iterable[ast.AST]) -> set[str]:
    """Returns the names that these nodes bind in their own scope."""
    names = set()
    for node in _in_scope(nodes):
        if isinstance(node, ast.alias):
            names.add(node.asname or node.name.partition(".")[0])
        elif isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
            names.add(node.id)
        elif isinstance(node, ast.arg):
            names.add(node.arg)
        elif isinstance(name := getattr(node, "name", getattr(node, "rest", None)), str):
            names.add(name)
    return names


def changed(statement: ast.stmt, functions: Mapping[str, ast.FunctionDef], modules: set[str]) -> set[str]:
    """Returns the names whose values a top-level statement may change, as ``RATES.update(…)`` does.
    ``functions`` holds the module's functions. If the statement calls one of them, or uses it as a decorator,
    the result also includes the names that this function changes."""
    nodes = list(_in_scope([statement]))
    names = _changed_by(nodes, modules)
    for call in _calls(nodes):
        function = functions.get(_root(call))
        if function is not None:
            function_nodes = list(ast.walk(function))
            global_names = {name[0] for name, is_global in used(function) if is_global}
            names |= _changed_by(function_nodes, modules) & global_names
            names.update(name for one in function_nodes if isinstance(one, ast.Global) for name in one.names)
    for node in nodes:
        match node:
            case ast.Expr(ast.Call(ast.Name(name), arguments)) if name in functions or name == "setattr":
                names.update(one.id for one in arguments if isinstance(one, ast.Name))
    return names - {""}


def _changed_by(nodes: list[ast.AST], modules: set[str]) -> set[str]:
    """Returns the names of the objects that ``nodes`` may mutate. An object counts if an attribute or item of
    it is assigned, or if one of its methods is called for a side effect. Calls on the names in ``modules`` do
    not count."""
    parts = (one for one in nodes if isinstance(one, (ast.Attribute, ast.Subscript)))
    receivers = {_root(one) for one in _calls(nodes) if isinstance(getattr(one, "func", one), ast.Attribute)}
    return {_root(one) for one in parts if not isinstance(one.ctx, ast.Load)} | (receivers - modules)


def _calls(nodes: list[ast.AST]) -> Iterator[ast.expr]:
    """Yields the decorators, and the calls that are made only for their effect."""
    for node in nodes:
        yield from getattr(node, "decorator_list", ())
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
            yield node.value


def _root(node: ast.expr) -> str:
    """Returns the leftmost name of an expression, such as ``a`` for ``a.b(c)[0]``, or an empty string."""
    while isinstance(node, (ast.Attribute, ast.Call, ast.Subscript)):
        node = node.func if isinstance(node, ast.Call) else node.value
    return node.id if isinstance(node, ast.Name) else ""


def used(node: ast.AST, local: frozenset[str] = frozenset()) -> Iterator[tuple[Dotted, bool]]:
    """Yields each dotted name that ``node`` reads, and whether it may refer to a module-level name rather
    than a local variable."""
    if name := _dotted(node):
        yield name, name[0] not in local
        return
    inner_locals, body_nodes = local, list[ast.AST]()
    if isinstance(node, _FUNCTIONS):
        body_nodes += [node.body] if isinstance(node, ast.Lambda) else node.body
        global_names = {
            name for one in _in_scope(body_nodes) if isinstance(one, ast.Global) for name in one.names
        }
        inner_locals = (local | bound([node.args, *body_nodes])) - global_names
    elif isinstance(node, _COMPREHENSIONS):
        yield from used(node.generators[0].iter, local)
        local |= bound(one.target for one in node.generators)
    elif isinstance(node, ast.AnnAssign):  # A type may be in quotes.
        texts = (str(one.value) for one in ast.walk(node.annotation) if isinstance(one, ast.Constant))
        yield from ((tuple(one.split(".")), True) for one in _NAME.findall(" ".join(texts)))
    for part in ast.iter_child_nodes(node):
        yield from used(part, inner_locals if part in body_nodes else local)


def _dotted(node: ast.AST) -> Dotted:
    """Returns the parts of a dotted name that is read, or an empty tuple for any other node."""
    if isinstance(node, ast.Attribute) and (left := _dotted(node.value)):
        return (*left, node.attr)
    return (node.id,) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) else ()


def imported(statement: ast.stmt, package: str) -> Iterator[tuple[str, Dotted]]:
    """Yields (name, dotted target) for each name that an import within ``statement`` binds."""
    for node in ast.walk(statement):
        if isinstance(node, ast.Import):
            for alias in node.names:
                parts = tuple(alias.name.split("."))
                yield (alias.asname, parts) if alias.asname else (parts[0], parts[:1])
        elif isinstance(node, ast.ImportFrom):
            parent_parts = package.split(".")[: package.count(".") + 2 - node.level] if node.level else []
            module = node.module.split(".") if node.module else []
            for alias in node.names:
                yield alias.asname or alias.name, (*parent_parts, *module, alias.name)
