"""Finds the fixtures that an async test awaits, from the source text of the test and of its fixtures.

A call cannot tell whether its caller will await the result. So the plugin has to know that in advance. It
counts only awaits that would fail on a blocking handle, since code that merely receives a handle may want
either kind.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)
_AWAITING: Final = ("create_task", "ensure_future", "gather", "shield", "start_soon", "wait_for")
"""Functions that await their first argument."""


def awaited_fixtures(test: Callable[..., Any], scopes: Sequence[Mapping[str, Any]]) -> set[str]:
    """Returns the names of the fixtures that return ``quorate_client``, or one of its handles, to code that
    awaits it. ``scopes`` maps names to fixture functions, with the innermost scope first."""
    seen: set[tuple[str, bool]] = set()
    returning: set[str] = set()

    def visit(function: Callable[..., Any], own_name: str, is_awaited: bool) -> None:
        awaited = _awaited_names(function, is_awaited)
        if is_awaited and "quorate_client" in awaited:
            returning.add(own_name)
        for name in inspect.signature(function).parameters:
            use = name, name in awaited
            if use not in seen:
                seen.add(use)
                found = (inspect.unwrap(scope[name]) for scope in scopes if name in scope)
                if fixture := next(filter(inspect.isfunction, found), None):
                    visit(fixture, *use)

    visit(test, "", False)
    return returning


def _awaited_names(function: Callable[..., Any], is_result_awaited: bool) -> set[str]:
    try:
        source = inspect.getsource(function)
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except (OSError, SyntaxError, TypeError):  # The function's source is not available.
        return set()
    awaited: list[ast.expr] = []
    assignments: list[tuple[ast.expr, ast.expr]] = []
    inner = [node for node in ast.walk(tree) if isinstance(node, _FUNCTIONS)][1:]
    own = set(ast.walk(tree)).difference(*map(ast.walk, inner))
    for node in ast.walk(tree):
        match node:
            case ast.Await(value) | ast.AsyncFor(iter=value) | ast.comprehension(iter=value, is_async=1):
                awaited.append(value)
            case ast.AsyncWith(items):
                awaited += [item.context_expr for item in items]
            case ast.Call(ast.Name(called) | ast.Attribute(attr=called), given) if called in _AWAITING:
                awaited += given if called == "gather" else given[:1]
            case ast.Return() | ast.Yield() if is_result_awaited and node in own and node.value:
                if len(set(_roots(node.value))) == 1:
                    awaited.append(node.value)
            case ast.Assign([target, *_], value) | ast.For(target, value) | ast.comprehension(target, value):
                assignments.append((target, value))
            case ast.AnnAssign() if node.value is not None:
                assignments.append((node.target, node.value))
    names: set[str] = set()
    while awaited:
        expression = awaited.pop()
        new = set(_roots(expression)) - names
        names |= new
        awaited += [origin for variable, origin in assignments if new.intersection(_roots(variable))]
    return names


def _roots(node: ast.expr) -> Iterator[str]:
    """Yields the variables that an expression starts from: ``users`` for ``users.get(key)``."""
    match node:
        case ast.Name(name):
            yield name
        case ast.Attribute(inner) | ast.Subscript(inner) | ast.Starred(inner):
            yield from _roots(inner)
        case ast.ListComp(inner) | ast.GeneratorExp(inner):
            yield from _roots(inner)
        case ast.Tuple(parts) | ast.List(parts):
            for part in parts:
                yield from _roots(part)
        case ast.Call(called):
            yield from _roots(called)
