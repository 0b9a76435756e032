"""Finds the code that a method ``upgraded`` runs for one value of ``former``, without running it.

``former`` is the version that the rows are converted from. The analysis walks the source, and evaluates each
condition that depends on that version. For any other condition, it follows both branches. It also enters each
helper that receives the version as an argument. Sometimes the analysis cannot tell which code the version
selects, as in a loop or a dict of functions. It then assumes that each version runs different code.
"""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

_UNKNOWN: Final = object()
_DEPTH_MAX: Final = 8
_LIBRARIES: Final = sys.stdlib_module_names | {"quorate"}
"""Packages that the analysis does not enter, because their source may differ between replicas."""
Sources = Mapping[str, bytes]
"""The contents of source files, by path."""


def sources_of(kind: type) -> Sources:
    """Reads the source files in which the methods of the user's class ``kind`` are defined. Also reads the
    files of the functions and modules that those methods refer to."""
    classes = (one for one in kind.__mro__ if one.__module__ != "quorate")
    members = (inspect.unwrap(one) for base in classes for one in vars(base).values() if callable(one))
    methods = [one for one in members if inspect.isfunction(one)]
    paths = set(map(inspect.getfile, methods))
    for referenced in (one.__globals__.get(name) for one in methods for name in one.__code__.co_names):
        module = inspect.getmodule(referenced) if inspect.isfunction(referenced) else referenced
        if inspect.ismodule(module) and module.__name__.partition(".")[0] not in _LIBRARIES:
            paths.add(getattr(module, "__file__", None) or "")
    return {path: Path(path).read_bytes() for path in paths if Path(path).is_file()}


@lru_cache(16)
def _definitions(source: bytes) -> dict[int, ast.FunctionDef]:
    """Maps the first line of each function in ``source``, including its decorators, to the function's syntax
    tree."""
    functions = (one for one in ast.walk(ast.parse(source)) if isinstance(one, ast.FunctionDef))
    return {(one.decorator_list[0] if one.decorator_list else one).lineno: one for one in functions}


def definition(function: Any, sources: Sources) -> ast.FunctionDef | None:
    """Returns the syntax tree of a function, or None if its file is not in ``sources``."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    return None if code is None else _definitions(sources.get(code.co_filename, b"")).get(code.co_firstlineno)


def reached(method: Any, kind: type, former: int, sources: Sources) -> set[object]:
    """Returns identifiers of the statements that ``method`` may run in the class ``kind`` when it converts
    from version ``former``."""
    statements: set[object] = set()
    _Walk(kind, sources, statements, 0).enter(method, [kind, former], {})
    return statements


class _Walk:
    """Statically traces one function call, and records the statements that it may run for a given version."""

    def __init__(self, kind: type, sources: Sources, statements: set[object], depth: int) -> None:
        self._kind: Final = kind
        self._sources: Final = sources
        self._found: Final = statements
        self._depth: Final = depth
        self._names: dict[str, Any] = {}
        """The variables whose values are known. ``self`` is represented by the class."""
        self._versions: dict[str, int] = {}
        """The variables that are derived from the version argument ``former``, with their values."""
        self._place = ""

    def enter(self, function: Any, arguments: list[Any], named: dict[str, Any]) -> None:
        """Traces a call of ``function`` with these arguments. Does nothing if its source is unavailable or
        the calls nest too deeply."""
        tree = definition(function, self._sources)
        if tree is None or self._depth > _DEPTH_MAX:
            return
        function = inspect.unwrap(function)
        parameters = [one.arg for one in (*tree.args.posonlyargs, *tree.args.args)]
        bound_arguments = dict(zip(parameters, arguments, strict=False)) | named
        self._versions = {name: value for name, value in bound_arguments.items() if type(value) is int}
        self._names = {**function.__globals__, **inspect.getclosurevars(function).nonlocals}
        self._names |= {name: value for name, value in bound_arguments.items() if value is self._kind}
        self._place = function.__qualname__
        self._follow(tree.body)

    def _depends(self, node: ast.AST) -> bool:
        """Whether ``node`` uses a variable derived from the version, or a ``VERSION`` attribute."""
        return any(
            getattr(child, "id", "") in self._versions or getattr(child, "attr", "") == "VERSION"
            for child in ast.walk(node)
        )

    def _value(self, node: ast.expr) -> Any:
        """Evaluates an expression from the known variables. Returns ``_UNKNOWN`` if it contains a call or
        cannot be evaluated."""
        if any(isinstance(one, ast.Call) for one in ast.walk(node)):
            return _UNKNOWN
        try:
            return eval(ast.unparse(node), {**self._names, **self._versions, "__builtins__": {}})
        except (NameError, AttributeError, TypeError, LookupError, ArithmeticError, SyntaxError):
            return _UNKNOWN  # The expression depends on a row or on an unknown variable.

    def _mark(self, node: ast.stmt | ast.expr, variant: object = None) -> None:
        """Records that ``node`` may run. Different ``variant`` values count as different code."""
        self._found.add((self._place, node.lineno, node.col_offset, variant))

    def _mark_each_version(self, node: ast.expr) -> None:
        """If ``node`` depends on the version, records it as different code for each version."""
        if self._depends(node):
            self._mark(node, tuple(self._versions.values()))

    def _decide(self, test: ast.expr) -> bool | None:
        """Evaluates a condition. Returns None if the version alone does not decide it."""
        if isinstance(test, ast.BoolOp):
            results, decisive = {self._decide(one) for one in test.values}, isinstance(test.op, ast.Or)
            return decisive if decisive in results else None if None in results else not decisive
        value = self._value(test) if self._depends(test) else _UNKNOWN
        if value is _UNKNOWN:
            self._mark_each_version(test)
            return None
        if value and isinstance(test, ast.Compare) and isinstance(test.ops[0], (ast.Eq, ast.In)):
            # A branch that tests for this exact version is recorded even if its body is empty.
            self._mark(test)
        return bool(value)

    def _follow(self, body: list[ast.stmt]) -> bool:
        """Traces these statements, and returns whether execution may continue after them."""
        return all(self._step(node) for node in body)

    def _step(self, node: ast.stmt) -> bool:
        """Traces one statement, and returns whether execution may continue after it."""
        match node:
            case ast.If():
                result = self._decide(node.test)
                after_body = result is not False and self._follow(node.body)
                return (result is not True and self._follow(node.orelse)) or after_body
            case ast.Match() if self._depends(node.subject):
                return self._follow(_as_conditions(node))
            case ast.Raise() | ast.Return(value=None | ast.Constant()):
                return False
            case ast.Pass() | ast.Assert():
                return True
            case ast.For(iter=loop) | ast.While(test=loop):
                self._mark_each_version(loop)
            case ast.Assign(targets=[ast.Name(id=name)]) if self._depends(node.value):
                if type(value := self._value(node.value)) is int:
                    self._versions[name] = value
        self._mark(node)
        self._look_into(node)
        return not isinstance(node, ast.Return)

    def _look_into(self, node: ast.AST) -> None:
        """Traces the nested statements of ``node``, and its subexpressions that depend on the version."""
        for part in ast.iter_child_nodes(node):
            if isinstance(part, ast.stmt):
                self._step(part)
            elif self._depends(part):
                self._use(part)
                self._look_into(part)

    def _use(self, node: ast.AST) -> None:
        """Records the code that an expression selects based on the version."""
        match node:
            case ast.Compare():
                self._mark(node, self._decide(node))
            case ast.Call(func=ast.Name(id="getattr")):
                self._mark_each_version(node)
            case ast.Subscript(value=choices) | ast.Call(func=ast.Attribute(value=choices, attr="get")):
                index = node.slice if isinstance(node, ast.Subscript) else (*node.args, node)[0]
                if self._has_choice(choices, self._value(index)):
                    self._mark_each_version(node)
            case ast.Call():
                self._call(node)

    def _has_choice(self, node: ast.expr, index: Any) -> bool:
        """Whether an expression is a constant dict or list that may have this index."""
        if isinstance(node, ast.Dict):
            return index in (_UNKNOWN, *(self._value(key) for key in node.keys if key))
        choices = node.elts if isinstance(node, (ast.List, ast.Tuple)) else self._value(node)
        if isinstance(choices, (list, tuple)):
            choices = range(len(choices))
        return isinstance(choices, (dict, range)) and index in (_UNKNOWN, *choices)

    def _call(self, node: ast.Call) -> None:
        """Traces into a called function. Passes on only those arguments that are ``self`` or depend on the
        version."""

        def evaluate_argument(argument: ast.expr) -> Any:
            value = self._value(argument)
            return value if value is self._kind or self._depends(argument) else _UNKNOWN

        function, arguments = self._value(node.func), [evaluate_argument(one) for one in node.args]
        if isinstance(node.func, ast.Attribute) and not any(one is self._kind for one in arguments):
            is_super = ast.unparse(node.func.value).startswith("super(")
            if is_super:
                function = getattr(super(self._names["__class__"], self._kind), node.func.attr, _UNKNOWN)
            if is_super or self._value(node.func.value) is self._kind:
                arguments.insert(0, self._kind)
        keyword_arguments = {one.arg or "": evaluate_argument(one.value) for one in node.keywords}
        _Walk(self._kind, self._sources, self._found, self._depth + 1).enter(
            function, arguments, keyword_arguments
        )


def _as_conditions(node: ast.Match) -> list[ast.stmt]:
    """Rewrites a ``match`` on a number as ``if`` and ``elif``."""
    rest: list[ast.stmt] = []
    for case in reversed(node.cases):
        values = [one.value for one in ast.walk(case.pattern) if isinstance(one, ast.MatchValue)]
        test = ast.Compare(
            node.subject, [ast.In() if values else ast.NotIn()], [ast.List(values, ast.Load())]
        )
        condition = ast.BoolOp(
            ast.And(), [ast.copy_location(test, case.pattern), *filter(None, [case.guard])]
        )
        rest = [ast.If(condition, case.body, rest)]
    return rest
