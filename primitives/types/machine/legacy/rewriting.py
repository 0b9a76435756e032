"""Instruments the source of users' state machines with step counters and with the checks in ``steps.py``."""

from __future__ import annotations

import ast
from typing import Final

from quorate.primitives.types.machine.legacy.checks import imports, meaning_of, name_of
from quorate.primitives.types.machine.legacy.numbers import GUARDED

_CHECKS: Final = {
    **dict.fromkeys(("enumerate", "iter", "map", "reversed", "zip"), "ordered"),
    **dict.fromkeys(("frozenset", "list", "max", "min", "set", "sorted", "sum", "tuple"), "whole"),
    **dict.fromkeys(("all", "any", "dict"), "gathered"),
    **dict.fromkeys(("ascii", "repr", "str"), "shown"),
    "bytearray": "sized",
    "bytes": "sized",
    "filter": "settled",
}
"""Maps each built-in function to the function in ``steps.py`` that wraps its arguments."""
_READERS: Final = frozenset(
    (
        "array.array",
        "collections.Counter",
        "collections.OrderedDict",
        "collections.deque",
        "collections.namedtuple",
        "functools.reduce",
        "heapq.merge",
        "heapq.nlargest",
        "heapq.nsmallest",
        "itertools.accumulate",
        "itertools.batched",
        "itertools.chain",
        "itertools.combinations",
        "itertools.combinations_with_replacement",
        "itertools.compress",
        "itertools.cycle",
        "itertools.dropwhile",
        "itertools.filterfalse",
        "itertools.groupby",
        "itertools.islice",
        "itertools.pairwise",
        "itertools.permutations",
        "itertools.product",
        "itertools.starmap",
        "itertools.takewhile",
        "itertools.tee",
        "itertools.zip_longest",
    )
)
"""Library functions whose result exposes the iteration order of a set."""
_SHOWING: Final = frozenset(
    (
        "center",
        "expandtabs",
        "extend",
        "extendleft",
        "fromkeys",
        "join",
        "ljust",
        "replace",
        "rjust",
        "to_bytes",
        "update",
        "zfill",
    )
)
"""Methods that expose the iteration order of a set argument, or whose result size depends on an argument."""
_OPERATORS: Final[dict[type[ast.operator], str]] = {ast.LShift: "lshift", ast.Mult: "mul", ast.Pow: "pow"}
"""Operators that can produce a huge result from small operands."""


def _steps(name: str) -> ast.expr:
    """Builds the expression ``__steps__.<name>``."""
    return ast.Attribute(ast.Name("__steps__", ast.Load()), name, ast.Load())


def _call(name: str, *arguments: ast.expr) -> ast.expr:
    """Builds a call of the function ``name`` in ``steps.py``."""
    return ast.Call(_steps(name), list(arguments), [])


def _operation(name: str, *operands: ast.expr) -> ast.expr:
    """Builds a size-checked call of the operator ``name``, such as ``mul`` or ``ipow``."""
    return _call("power" if name.endswith("pow") else "operate", ast.Constant(name), *operands)


def _has_stars(node: ast.Call) -> bool:
    """Whether a call uses ``*`` or ``**`` arguments. Python's errors about them name the function, so
    wrapping such a call would change its error text."""
    return any(isinstance(one, ast.Starred) for one in node.args) or not all(one.arg for one in node.keywords)


def _is_number(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) and isinstance(node.value, (int, float))


def _is_constant(node: ast.expr) -> bool:
    """Whether an expression is a literal, or an f-string without placeholders."""
    return isinstance(node, ast.Constant) or (
        isinstance(node, ast.JoinedStr) and all(map(_is_constant, node.values))
    )


def _is_unpacking(node: ast.expr) -> bool:
    return isinstance(node, (ast.List, ast.Tuple))


def counting(tree: ast.Module) -> ast.Module:
    """Adds a step counter to each loop and function of ``tree``, in place, and returns the tree."""
    insert_index = int(ast.get_docstring(tree) is not None)
    insert_index += sum(isinstance(one, ast.ImportFrom) and one.module == "__future__" for one in tree.body)
    # Bind the portable `sum` at the top, so that a `sum` defined by the module overrides it.
    tree.body.insert(insert_index, ast.Assign([ast.Name("sum", ast.Store())], _steps("portable_sum")))
    instrumented: ast.Module = ast.fix_missing_locations(_Counting(imports(tree)).visit(tree))
    return instrumented


class _Counting(ast.NodeTransformer):
    """Inserts a step counter into each loop and function. Also sorts each set whose iteration order could
    affect a result."""

    def __init__(self, imported: dict[str, str]) -> None:
        self._imported: Final = imported

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        self.generic_visit(node)
        has_docstring = ast.get_docstring(node, clean=False) is not None
        docstring, body = node.body[:has_docstring], node.body[has_docstring:]
        try_finally = ast.Try(body or [ast.Pass()], [], [], [ast.Expr(_call("leave"))])
        node.body = [*docstring, ast.Expr(_call("enter")), try_finally]
        return node

    def visit_For(self, node: ast.For) -> ast.AST:
        self.generic_visit(node)
        node.iter = _call("pairs" if _is_unpacking(node.target) else "each", node.iter)
        return node

    def visit_comprehension(self, node: ast.comprehension) -> ast.AST:
        self.generic_visit(node)
        node.iter = _call("pairs" if _is_unpacking(node.target) else "each", node.iter)
        return node

    def visit_YieldFrom(self, node: ast.YieldFrom) -> ast.AST:
        self.generic_visit(node)
        node.value = _call("settled", node.value)
        return node

    def visit_FormattedValue(self, node: ast.FormattedValue) -> ast.AST:
        self.generic_visit(node)
        node.value = _call("shown", node.value)
        if isinstance(node.format_spec, ast.JoinedStr) and not _is_constant(node.format_spec):
            spec = ast.FormattedValue(_call("spec", node.format_spec), -1)
            node.format_spec = ast.JoinedStr([spec])
        return node

    def visit_While(self, node: ast.While) -> ast.AST:
        self.generic_visit(node)
        node.body = [ast.Expr(_call("step")), *node.body]
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        function = node.func
        name = name_of(function)
        check = _CHECKS.get(name, "")
        full_name = meaning_of(self._imported, function)
        if full_name in _READERS:
            check = "gathered" if full_name.startswith("collections.") else "settled"
        elif full_name == "itertools.chain.from_iterable":
            check = "each_settled"
        if check:
            node.args = [one if isinstance(one, ast.Starred) else _call(check, one) for one in node.args]
        elif name == "format" and len(node.args) == 2:
            node.args = [_call("shown", node.args[0]), _call("spec", node.args[1])]
        elif name == "pow" and len(node.args) == 2 and not node.keywords:
            return ast.copy_location(_operation("pow", *node.args), node)
        elif (full_name.rpartition(".")[2] or name) in GUARDED and not _has_stars(node):
            node.func = _call("guarded", function)
        elif isinstance(function, ast.Attribute) and function.attr == "format":
            node.func, node.args = _steps("formatted"), [function.value, *node.args]
        elif isinstance(function, ast.Attribute) and not node.keywords:
            needs_check = function.attr in _SHOWING and node.args
            if needs_check or (function.attr == "pop" and not node.args):
                method = ast.Constant(function.attr)
                return ast.copy_location(_call("method", function.value, method, *node.args), node)
            if function.attr in ("count", "index") and not _has_stars(node):
                function.value = _call("searched", function.value)
        return node

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        self.generic_visit(node)
        items = node.comparators[-1]
        if isinstance(node.ops[-1], (ast.In, ast.NotIn)) and not isinstance(items, (ast.List, ast.Set)):
            node.comparators[-1] = _call("searched", items)
        return node

    def visit_BinOp(self, node: ast.BinOp) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node.op, ast.Mod) and not any(map(_is_number, (node.left, node.right))):
            return ast.copy_location(_call("remainder", node.left, node.right), node)
        name = _OPERATORS.get(type(node.op))
        if name is None:
            return node
        return ast.copy_location(_operation(name, node.left, node.right), node)

    def visit_AugAssign(self, node: ast.AugAssign) -> ast.AST | list[ast.stmt]:
        self.generic_visit(node)
        name = _OPERATORS.get(type(node.op))
        if isinstance(node.op, ast.Add) and not _is_constant(node.value):
            node.value = _call("settled", node.value)
        if name is None or isinstance(getattr(node.target, "slice", None), ast.Slice):
            return node
        # The parts of the target are computed once, as in the original statement.
        setup_statements: list[ast.stmt] = []

        def evaluate_once(part: ast.expr, name: str) -> ast.expr:
            setup_statements.append(ast.Assign([ast.Name(name, ast.Store())], part))
            return ast.Name(name, ast.Load())

        def build_target(context: ast.expr_context) -> ast.expr:
            if isinstance(node.target, ast.Attribute):
                return ast.Attribute(owner, node.target.attr, context)
            if isinstance(node.target, ast.Subscript):
                return ast.Subscript(owner, key, context)
            return ast.Name(node.target.id, context)

        if not isinstance(node.target, ast.Name):
            owner = evaluate_once(node.target.value, "steps_owner")
        if isinstance(node.target, ast.Subscript):
            key = evaluate_once(node.target.slice, "steps_key")
        value = _operation(f"i{name}", build_target(ast.Load()), node.value)
        return [
            ast.copy_location(one, node)
            for one in (*setup_statements, ast.Assign([build_target(ast.Store())], value))
        ]

    def visit_Starred(self, node: ast.Starred) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node.ctx, ast.Load):
            node.value = _call("whole", node.value)
        return node

    def visit_Assign(self, node: ast.Assign) -> ast.AST:
        self.generic_visit(node)
        unpacking_targets = [one for one in node.targets if isinstance(one, (ast.List, ast.Tuple))]
        if unpacking_targets:
            node.value = _call("ordered", node.value)
            if any(_is_unpacking(part) for one in unpacking_targets for part in one.elts):
                node.value = _call("each_settled", node.value)
        elif any(isinstance(getattr(one, "slice", None), ast.Slice) for one in node.targets):
            node.value = _call("settled", node.value)
        return node
