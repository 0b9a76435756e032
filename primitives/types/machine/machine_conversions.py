"""Runs each version's conversion, its method ``upgraded``, once and in order; from feature level 14 on.

An upgrade takes a state machine through each version in turn. A later class inherits a conversion, or calls
it through ``super()``, so each conversion is wrapped, and does nothing for rows that it has converted.

A method that branches on its argument ``former`` may serve several versions. So one question decides both
exceptions to that rule: does the method's source treat two values of ``former`` differently? If it has a
branch for an older version, it replaces the conversions in between. If it has one for a later version, it
runs again. The answers decide what log entries do, so they cannot change without a feature level.
"""

from __future__ import annotations

import ast
import inspect
import operator
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final

_CONVERSION: Final = "quorate_conversion"
_COMPARISONS: Final[dict[type[ast.cmpop], Callable[[Any, Any], bool]]] = {
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
    ast.In: lambda item, items: item in items,
    ast.NotIn: lambda item, items: item not in items,
}
_RECORDING: Final = frozenset(
    ("upgraded", "emit", "append", "update", "dict", "str", "format", "print", "debug", "info", "warning")
)
"""Calls that take ``former`` without branching on it. Another ``upgraded`` is judged by its own source."""
_is_upgrading: Final = ContextVar("is_upgrading", default=False)


class _Conversion:
    """A method ``upgraded``, and the version to which it converts. Its source is read when its class is
    defined, since a deployment may replace the file later."""

    def __init__(self, method: Callable[..., Any], kind: Any) -> None:
        self.method: Final = method
        self.version: Final[int] = kind.VERSION
        self._kind: Final = kind
        tree = _parsed(method)
        names = [one.arg for one in ast.walk(tree) if isinstance(one, ast.arg)]
        self._self, self._former = (*names, "", "")[:2]
        self._branches: Final = list(self._find_branches(tree))
        self.attributes: Final = {
            one.attr
            for one in ast.walk(tree)
            if isinstance(one, ast.Attribute) and ast.unparse(one.value) == self._self
        }
        """The tables and methods that it uses."""
        self.called: Final = (
            _conversion(super(kind, kind)) if "super().upgraded" in ast.unparse(tree) else None
        )

    def _names_version(self, node: ast.AST) -> bool:
        names = (self._former, f"{self._self}.VERSION")
        return any(isinstance(one, ast.expr) and ast.unparse(one) in names for one in ast.walk(node))

    def _find_branches(self, node: ast.AST) -> Iterator[ast.AST]:
        """Yields the code that depends on the version, other than by storing or reporting its number."""
        if not self._names_version(node):
            return
        match node:
            case ast.Compare() | ast.Match() | ast.Subscript(ctx=ast.Load()):
                yield node
            case ast.Assign(targets=[ast.Name()], value=ast.Name() | ast.BinOp()):
                yield node
            case ast.Call() if not self._only_records(node):
                yield node
            case ast.Raise():
                pass
            case _:
                for part in ast.iter_child_nodes(node):
                    yield from self._find_branches(part)

    def _only_records(self, call: ast.Call) -> bool:
        """Whether a call cannot branch on its arguments, like that of a helper which stores them."""
        owner, _, name = ast.unparse(call.func).rpartition(".")
        if owner != self._self or name == "emit":
            return name in _RECORDING
        helper = list(ast.walk(_parsed(getattr(self._kind, name, None))))
        calls = {ast.unparse(one.func).rpartition(".")[2] for one in helper if isinstance(one, ast.Call)}
        branches = any(isinstance(one, (ast.Compare, ast.Match, ast.For, ast.Pass)) for one in helper)
        return not branches and calls <= _RECORDING | {"get", "len", "setdefault"}

    def singles_out(self, former: int, usual: int) -> bool:
        """Whether the method has a branch for ``former`` that it does not take for ``usual``. True if the
        source does not show it, as when ``former`` goes to another function."""
        try:
            return any(self._differs(branch, former, usual) for branch in self._branches)
        except (ValueError, TypeError, KeyError):
            return True

    def _differs(self, branch: ast.AST, former: int, usual: int) -> bool:
        if not isinstance(branch, ast.Compare):
            return True
        first, second = self._holds(branch, former), self._holds(branch, usual)
        if isinstance(branch.ops[0], (ast.Eq, ast.NotEq)):  # `former == 2` is no branch for version 1.
            return first != second and first == isinstance(branch.ops[0], ast.Eq)
        return first != second

    def _holds(self, comparison: ast.Compare, former: int) -> bool:
        parts = (comparison.left, *comparison.comparators)
        values = [former if ast.unparse(one) == self._former else ast.literal_eval(one) for one in parts]
        return all(_COMPARISONS[type(op)](*values[at : at + 2]) for at, op in enumerate(comparison.ops))

    def only_calls(self, kind: type) -> bool:
        """Whether the method does nothing with the state machine but call methods that ``kind`` overrides."""
        used = self.attributes - {"after"}
        return bool(used) and all(callable(vars(kind).get(name)) for name in used)

    def is_done(self, former: int) -> bool:
        """Whether the rows of the version ``former`` have had this conversion. The first version has none of
        its own, so its method is meant for all later ones."""
        return 1 < self.version <= former and not self.singles_out(former, self.version - 1)


def _parsed(method: Any) -> ast.AST:
    try:
        source = inspect.getsource(method)
        return ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except (OSError, TypeError, SyntaxError):  # As at Python's prompt. Nodes load only modules with source.
        return ast.Pass()


def _conversion(kind: Any) -> _Conversion | None:
    found: _Conversion | None = getattr(kind.upgraded, _CONVERSION, None)
    return found


def unwrapped(method: Any) -> Any:
    """Returns a method as the user wrote it."""
    conversion = getattr(method, _CONVERSION, None)
    return method if conversion is None else conversion.method


def adopt(kind: Any) -> None:
    """Makes the method ``upgraded`` of a new class the conversion of its version, unless it belongs to an
    earlier one."""
    inherited = None if "upgraded" in vars(kind) else _conversion(kind)
    # An inherited method that only calls what this class overrides does this version's work.
    if inherited is not None and not inherited.only_calls(kind):
        return
    if not inspect.isfunction(inspect.getattr_static(kind, "upgraded")):
        return
    conversion = _Conversion(unwrapped(kind.upgraded), kind)

    @wraps(conversion.method)
    def upgraded(self: object, *arguments: Any, **named: Any) -> Any:
        if _is_upgrading.get() and conversion.is_done((*arguments, *named.values(), 0)[0]):
            return None
        return conversion.method(self, *arguments, **named)

    setattr(upgraded, _CONVERSION, conversion)
    kind.upgraded = upgraded


def next_version(former: int, classes: Mapping[int, type]) -> int:
    """Returns the version whose class converts the rows of the version ``former``. ``classes`` has the
    versions up to the wanted one."""
    following, *later = sorted(version for version in classes if version > former)
    for version in reversed(later):
        conversion = _conversion(classes[version])
        while conversion is not None:
            if conversion.singles_out(former, following):
                return version
            conversion = conversion.called
    return following


def is_redone_in_parts(version: int, classes: Mapping[int, type]) -> bool:
    """Whether the next version converts with timers, although this one does not. The error about too many
    rows advises just that, so such a version replaces a conversion that has failed with this error."""
    pair = [_conversion(classes[one]) for one in sorted(classes) if one >= version][:2]
    return [one is not None and "after" in one.attributes for one in pair] == [False, True]


def convert(machine: Any, former: int) -> None:
    """Calls a state machine's ``upgraded``, without the conversions that ``former`` has had."""
    token = _is_upgrading.set(True)
    try:
        machine.upgraded(former)
    finally:
        _is_upgrading.reset(token)
