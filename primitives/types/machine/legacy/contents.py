"""Renders run-time values as text, for use in a class's seal. A seal is a fingerprint of the class's code;
see ``seals.py``. For each name in the seal, the text covers the data that the name's containers hold after
the import. It also covers the code that this data refers to. It does not matter which module filled the
containers.

Data outside containers is left out. The seal already covers that data through the statement that binds the
name, and an object may also hold host-specific settings. No result may depend on ids, hash seeds, or the
version of Python.
"""

from __future__ import annotations

import hashlib
import re
import sys
from collections import ChainMap, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import cached_property, partial
from inspect import getattr_static
from types import (
    BuiltinFunctionType,
    FunctionType,
    MappingProxyType,
    MethodDescriptorType,
    MethodType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any, Final
from uuid import UUID
from weakref import WeakValueDictionary

_MAPPINGS: Final = (ChainMap, dict, MappingProxyType, WeakValueDictionary)
_CONTAINERS: Final = (*_MAPPINGS, deque, frozenset, list, set, tuple)
_NAMED: Final = (BuiltinFunctionType, FunctionType, MethodDescriptorType, type)
_SCALARS: Final = (bool, bytes, Decimal, float, int, str, timedelta, type(None))
_PRINTED: Final = (complex, date, Fraction, range, time, UUID)
_PLAIN_BASES: Final = frozenset(("abc", "builtins", "collections", "collections.abc", "typing"))
"""Modules whose classes add no private attributes to the instances of a subclass."""
_CACHE: Final = re.compile(r"(cache|memo)$", re.IGNORECASE)
_DEPTH_MAX: Final = 24
"""The depth limit of the walk, which stops it in a cycle. A set of visited objects would stop it too, but at
a point that depends on the order of the walk."""
_TEXT_MAX: Final = 1000


class Contents:
    """Renders values as stable text, and collects the project code that they refer to. ``home`` is the name
    of the state machine's module."""

    def __init__(self, home: str, is_project: Callable[[str], bool]) -> None:
        self.names: Final[set[tuple[str, tuple[str, ...]]]] = set()
        """The project classes and modules found so far, each as (module name, dotted path within the
        module)."""
        self.lines: Final[set[tuple[str, int]]] = set()
        """The project functions found so far, each as (module name, first line). Lines are used because a
        lambda has no name."""
        self._home: Final = home
        self._is_project: Final = is_project
        self._written: Final[dict[tuple[int, int], tuple[object, str]]] = {}

    def held(self, name: str, value: object, attributes: tuple[str, ...] = ()) -> Iterator[str]:
        """Yields a text for each outermost container within ``value``, which is the value of ``name``. If
        ``attributes`` is given, only the part of ``value`` at that attribute path is searched."""
        to_visit = deque([] if _CACHE.search(name) else [("", value, attributes)])
        seen: dict[int, object] = {}
        while to_visit:
            path, current, remaining_attributes = to_visit.popleft()
            if issubclass(type(current), _CONTAINERS):
                yield path + self._text(current, 0)
            elif id(current) not in seen and not issubclass(type(current), (Enum, ModuleType)):
                seen[id(current)] = current
                parts = self._parts(current)
                keys = (
                    remaining_attributes[:1]
                    if remaining_attributes and remaining_attributes[0] in parts
                    else sorted(parts)
                )
                to_visit += [
                    (
                        f"{path}.{key}",
                        parts[key],
                        remaining_attributes[1:] if key in remaining_attributes[:1] else (),
                    )
                    for key in keys
                ]

    def _text(self, value: Any, depth: int) -> str:
        """Renders a value with its elements and attributes as stable text. A long text is replaced by its
        hash."""
        kind = type(value)
        if kind in _SCALARS:
            return ascii(value)
        if depth == _DEPTH_MAX:
            return "?"
        if (id(value), depth) not in self._written:
            text = self._label(value)
            if issubclass(kind, _CONTAINERS):
                # The order does not count: it may come from a set, or from the order of imports.
                items = value.items() if issubclass(kind, _MAPPINGS) else [(one,) for one in value]
                texts = [":".join([self._text(one, depth + 1) for one in item]) for item in items]
                text += f"[{','.join(sorted(texts))}]"
            for name, part in sorted(self._parts(value).items()):
                text += f"({name}={self._text(part, depth + 1)})"
            if len(text) > _TEXT_MAX:
                text = hashlib.sha256(ascii(text).encode()).hexdigest()
            # Keep a reference to the value, so that its id is not reused.
            self._written[id(value), depth] = value, text or "?"
        return self._written[id(value), depth][1]

    def _label(self, value: Any) -> str:
        """Returns a text that identifies a value, without its elements and attributes."""
        kind = type(value)
        if issubclass(kind, _NAMED):
            return self._name(value.__module__ if hasattr(value, "__module__") else "", value.__qualname__)
        if issubclass(kind, ModuleType):
            if self._is_project(value.__name__):
                self.names.add((value.__name__, ()))
            return self._name(value.__name__, "")
        label = self._label(kind) if self._is_project(kind.__module__) else ""
        # Use the plain type's repr, since a library's int may become an IntEnum in a later Python.
        for plain_type in (bytes, float, int, str):
            if issubclass(kind, plain_type):
                return label + plain_type.__repr__(value).encode("ascii", "backslashreplace").decode()
        if issubclass(kind, Enum):
            return f"{label}.{value.name}"
        if kind is re.Pattern:
            return ascii((value.pattern, value.flags))
        return str(value) if issubclass(kind, _PRINTED) and not label else label

    def _name(self, module: object, qualname: str) -> str:
        """Returns a name for a function, class or module, without the parts that vary between library or
        Python versions, such as ``<listcomp>``."""
        top_package = str(module or "builtins").partition(".")[0]
        names = [one for one in qualname.split(".") if not one.startswith("<")]
        if top_package in sys.stdlib_module_names:
            return "".join(names[-1:])
        module_label = str(module) if top_package == self._home.partition(".")[0] else top_package
        return ".".join(["" if module == self._home else module_label, *names])

    def _parts(self, value: Any) -> dict[str, object]:
        """Returns the named parts of a value, such as its attributes and default arguments, but not its
        container elements. Also records the project code that the value refers to."""
        kind = type(value)
        parts: dict[str, object] = {}
        owner = value if issubclass(kind, type) else kind
        if is_project_type := self._is_project(owner.__module__):
            self.names.add((owner.__module__, (owner.__qualname__.partition(".")[0],)))
        if issubclass(kind, (Enum, ModuleType, type)):
            return parts
        if kind is FunctionType:
            parts = self._function_parts(value)
        elif kind is MethodType:
            parts = {"function": value.__func__, "self": value.__self__}
        elif kind is BuiltinFunctionType and issubclass(
            type(value.__self__), (*_CONTAINERS, re.Pattern, str)
        ):
            parts = {"self": value.__self__}
        elif kind in (classmethod, staticmethod):
            parts = {"function": value.__func__}
        elif issubclass(kind, partial):
            parts = {"function": value.func, **{str(at): one for at, one in enumerate(value.args)}}
            parts |= {f"{name}=": one for name, one in value.keywords.items()}
        elif issubclass(kind, tuple):
            parts = dict(zip(getattr(kind, "_fields", ()), value, strict=False))
        elif is_project_type or kind is SimpleNamespace:
            parts = self._attributes(value)
        elif (wrapped := getattr_static(value, "__wrapped__", None)) is not None:
            parts = {"__wrapped__": wrapped}
        return {name: one for name, one in parts.items() if not _CACHE.search(name)}

    def _function_parts(self, function: FunctionType) -> dict[str, object]:
        """Records a project function, and returns its defaults, closure variables and attributes by name."""
        # A decorator copies __module__ to its wrapper, so only the globals tell where the code is.
        module, code, function_attributes = (
            function.__globals__.get("__name__", ""),
            function.__code__,
            vars(function),
        )
        if not self._is_project(module) or code.co_filename != function.__globals__.get("__file__"):
            # ``registry`` holds the overloads of a singledispatch function.
            return {
                name: function_attributes[name]
                for name in ("__wrapped__", "registry")
                if name in function_attributes
            }
        self.lines.add((module, code.co_firstlineno))
        arguments = reversed(code.co_varnames[: code.co_argcount])
        parts = dict(zip(arguments, reversed(function.__defaults__ or ()), strict=False))
        parts |= function.__kwdefaults__ or {}
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            with suppress(ValueError):  # The closure cell is empty.
                parts[name] = cell.cell_contents
        return parts | self._attributes(function)

    def _attributes(self, value: object) -> dict[str, object]:
        """Returns an object's attributes by name. Omits the attributes that Python or a library has added."""
        kind = type(value)
        state: Any = object.__getstate__(value)
        instance_dict, slots = state if isinstance(state, tuple) else (state, None)
        is_plain = kind is not FunctionType and all(
            base.__module__ in _PLAIN_BASES or self._is_project(base.__module__) for base in kind.__mro__
        )
        return {
            name: attribute
            for name, attribute in {**(instance_dict or {}), **(slots or {})}.items()
            if name == "__wrapped__" or not name.startswith("__" if is_plain else "_")
            if not isinstance(getattr_static(kind, name, None), cached_property)
        }
