"""Finds out which fixture values an async test awaits, by analysing the source code of the test and of its
fixtures.

The pytest plugin must decide in advance whether a fixture returns a blocking or an async handle, because a
call cannot detect whether its result will be awaited. The analysis counts only uses that would fail on a
blocking handle. Code that merely receives a handle may want either kind.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)
_AWAITING_FUNCTIONS: Final = ("create_task", "ensure_future", "gather", "shield", "start_soon", "wait_for")
"""Functions that await their first argument."""


def find_awaited_fixtures(test: Callable[..., Any], scopes: Sequence[Mapping[str, Any]]) -> set[str]:
    """Returns the names of the fixtures whose value is awaited, and is ``quorate_client`` or one of its
    handles. Each mapping in ``scopes`` maps names to fixture functions. The innermost scope comes first."""
    visited: set[tuple[str, bool]] = set()
    fixture_names: set[str] = set()

    def visit(function: Callable[..., Any], own_name: str, is_awaited: bool) -> None:
        awaited_names = _awaited_names(function, is_awaited)
        if is_awaited and "quorate_client" in awaited_names:
            fixture_names.add(own_name)
        for name in inspect.signature(function).parameters:
            use = name, name in awaited_names
            if use not in visited:
                visited.add(use)
                candidates = (inspect.unwrap(scope[name]) for scope in scopes if name in scope)
                if fixture := next(filter(inspect.isfunction, candidates), None):
                    visit(fixture, *use)

    visit(test, "", False)
    return fixture_names


def _awaited_names(function: Callable[..., Any], is_result_awaited: bool) -> set[str]:
    try:
        source = inspect.getsource(function)
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except OSError, SyntaxError, TypeError:  # The function's source is not available.
        return set()
    awaited_expressions: list[ast.expr] = []
    assignments: list[tuple[ast.expr, ast.expr]] = []
    nested_functions = [node for node in ast.walk(tree) if isinstance(node, _FUNCTIONS)][1:]
    own_nodes = set(ast.walk(tree)).difference(*map(ast.walk, nested_functions))
    for node in ast.walk(tree):
        match node:
            case ast.Await(value) | ast.AsyncFor(iter=value) | ast.comprehension(iter=value, is_async=1):
                awaited_expressions.append(value)
            case ast.AsyncWith(items):
                awaited_expressions += [item.context_expr for item in items]
            case ast.Call(ast.Name(function_name) | ast.Attribute(attr=function_name), arguments) if (
                function_name in _AWAITING_FUNCTIONS
            ):
                awaited_expressions += arguments if function_name == "gather" else arguments[:1]
            case ast.Return() | ast.Yield() if is_result_awaited and node in own_nodes and node.value:
                if len(set(_root_names(node.value))) == 1:
                    awaited_expressions.append(node.value)
            case ast.Assign([target, *_], value) | ast.For(target, value) | ast.comprehension(target, value):
                assignments.append((target, value))
            case ast.AnnAssign() if node.value is not None:
                assignments.append((node.target, node.value))
    names: set[str] = set()
    while awaited_expressions:
        expression = awaited_expressions.pop()
        new_names = set(_root_names(expression)) - names
        names |= new_names
        awaited_expressions += [
            origin for variable, origin in assignments if new_names.intersection(_root_names(variable))
        ]
    return names


def _root_names(node: ast.expr) -> Iterator[str]:
    """Yields the variable names at the root of an expression. For example, yields ``users`` for
    ``users.get(key)``."""
    match node:
        case ast.Name(name):
            yield name
        case ast.Attribute(inner) | ast.Subscript(inner) | ast.Starred(inner):
            yield from _root_names(inner)
        case ast.ListComp(inner) | ast.GeneratorExp(inner):
            yield from _root_names(inner)
        case ast.Tuple(parts) | ast.List(parts):
            for part in parts:
                yield from _root_names(part)
        case ast.Call(callee):
            yield from _root_names(callee)
