"""Counts the steps of a tested machine where a node would, so that an endless loop ends in a test, too.

A node runs a copy of the machine's module that counts; see ``machine_loading.py``. A test has the class
itself, often in its own module. So the functions of the machine get the counting code for the time of each
call, and their module gets the ``sum`` of ``machine_sums.py``.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, Final

from quorate.primitives.types.machine import machine_steps
from quorate.primitives.types.machine.machine_base import StateMachine
from quorate.primitives.types.machine.machine_rewriting import counting

_STEPS: Final = "__steps__"
"""The name under which the counting code finds ``machine_steps``."""


class Counted:
    """The functions of machines, with code that counts their steps."""

    def __init__(self) -> None:
        self._codes: Final[dict[FunctionType, CodeType]] = {}
        self._globals: Final[dict[int, dict[str, Any]]] = {}
        """The variables of their modules, by identity."""

    def add(self, kind: type[StateMachine]) -> None:
        """Adds the methods of a machine, and what they use of its module, if their source can be found."""
        files: dict[str, dict[tuple[str, int], CodeType]] = {}
        for function in _functions(kind):
            self._globals[id(function.__globals__)] = function.__globals__
            present = function.__code__
            path = present.co_filename
            if _STEPS in present.co_names or not Path(path).is_file():
                continue
            if path not in files:
                files[path] = {_place(code): code for code in _nested(_counting(path))}
            code = files[path].get(_place(present))
            if code is not None and code.co_freevars == present.co_freevars:
                function.__globals__[_STEPS] = machine_steps
                self._codes[function] = code

    @contextmanager
    def counting(self) -> Iterator[None]:
        """Makes the functions count in this block. Outside of it, tests may call them as they are."""
        original = {function: function.__code__ for function in self._codes}
        without_sum = [names for names in self._globals.values() if "sum" not in names]
        try:
            for names in without_sum:
                names["sum"] = machine_steps.portable_sum
            for function, code in self._codes.items():
                function.__code__ = code
            yield
        finally:
            for names in without_sum:
                names.pop("sum", None)
            for function, code in original.items():
                function.__code__ = code


def _counting(path: str) -> CodeType:
    return compile(counting(ast.parse(Path(path).read_bytes(), path)), path, "exec", dont_inherit=True)


def _nested(code: CodeType) -> Iterator[CodeType]:
    """``code``, and that of all functions in it."""
    yield code
    for one in code.co_consts:
        if isinstance(one, CodeType):
            yield from _nested(one)


def _place(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno


def _functions(kind: type[StateMachine]) -> set[FunctionType]:
    """The methods of a machine, and the functions and classes that they name, as far as they are in its
    module."""
    found: set[FunctionType] = set()
    seen: set[type] = set()
    waiting: list[object] = [kind]
    while waiting:
        one = waiting.pop()
        if isinstance(one, type):
            if one not in seen and one.__module__ == kind.__module__:
                seen.add(one)
                waiting += [*one.__bases__, *vars(one).values()]
            continue
        if isinstance(one, property):
            waiting.append(one.fget)
        elif isinstance(one, (staticmethod, classmethod)):
            waiting.append(one.__func__)
        elif isinstance(one, FunctionType) and one not in found:
            waiting.append(getattr(one, "__wrapped__", None))
            if _is_of(one, kind.__module__):
                found.add(one)
                names = {name for code in _nested(one.__code__) for name in code.co_names}
                waiting += [one.__globals__[name] for name in names if name in one.__globals__]
    return found


def _is_of(function: FunctionType, module: str) -> bool:
    """Whether a function was defined in ``module``. Those without a name cannot be told apart in a line."""
    return function.__globals__.get("__name__") == module and function.__code__.co_name != "<lambda>"
