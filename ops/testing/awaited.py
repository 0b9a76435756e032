"""Finds the fixtures that an async test awaits, from the source text of the test and of its fixtures.

A call cannot tell whether its caller will await the result. So the plugin has to know that in advance.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

_AWAITING: Final = ("create_task", "ensure_future", "gather", "shield", "start_soon", "step", "wait_for")
"""Functions whose arguments count as awaited."""


def awaited_fixtures(test: Callable[..., Any], scopes: Sequence[Mapping[str, Any]]) -> set[str]:
    """Returns the fixtures that the test or one of its fixtures awaits, and those that they are built from.
    ``scopes`` has the fixtures' functions by name, the nearest first."""
    seen: set[tuple[str, bool]] = set()

    def visit(function: Callable[..., Any], is_awaited: bool) -> None:
        awaited = _awaited_names(function)
        for name in inspect.signature(function).parameters:
            use = name, is_awaited or name in awaited
            if use not in seen:
                seen.add(use)
                found = (inspect.unwrap(scope[name]) for scope in scopes if name in scope)
                if fixture := next(filter(inspect.isfunction, found), None):
                    visit(fixture, use[1])

    visit(test, False)
    return {name for name, is_awaited in seen if is_awaited}


def _awaited_names(function: Callable[..., Any]) -> set[str]:
    try:
        source = inspect.getsource(function)
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except (OSError, SyntaxError, TypeError):  # It has no source text of its own.
        return set()
    awaited: list[ast.expr] = []
    assignments: list[tuple[ast.expr, ast.expr]] = []
    for node in ast.walk(tree):
        match node:
            case ast.Await(value) | ast.AsyncFor(iter=value) | ast.comprehension(iter=value, is_async=1):
                awaited.append(value)
            case ast.AsyncWith(items):
                awaited += [item.context_expr for item in items]
            case ast.Call(ast.Name(called) | ast.Attribute(attr=called), given) if called in _AWAITING:
                awaited += given
            case ast.Assign([target, *_], value) | ast.For(target, value) | ast.comprehension(target, value):
                assignments.append((target, value))
            case ast.AnnAssign() if node.value is not None:
                assignments.append((node.target, node.value))
    names: set[str] = set()
    passed: set[str] = set()  # Often plain data, so the calls that made them may well be blocking.
    while awaited:
        expression = awaited.pop()
        new = set(_roots(expression)) - names
        names |= new
        passed.update(_passed(expression))
        awaited += [origin for variable, origin in assignments if new.intersection(_roots(variable))]
    return names | passed


def _roots(node: ast.expr) -> Iterator[str]:
    """The variables behind an expression: ``users`` for ``users.get(key)``."""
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


def _passed(node: ast.expr) -> Iterator[str]:
    """The variables that an expression passes to calls: ``users`` for ``register(users)``."""
    for call in ast.walk(node):
        if isinstance(call, ast.Call):
            given = *call.args, *(keyword.value for keyword in call.keywords)
            yield from (one.id for one in given if isinstance(one, ast.Name))
