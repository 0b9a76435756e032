"""Runs each version's conversion once and in order, from feature level 14 on. A version's conversion is its
method ``upgraded``.

An upgrade takes a state machine through each version in turn. A later class may inherit a conversion, or call
it through ``super()``. So each conversion gets a wrapper, which skips it if it has already converted the
rows.

A method that branches on its argument ``former`` may serve several versions; ``branches.py`` finds
out which. If the method has a branch for an older version, the method replaces the conversions in between. If
it has a branch for a later version, it runs again for that version. These rules decide what log entries do,
so they cannot change without a feature level.
"""

from __future__ import annotations

import ast
import inspect
import warnings
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from functools import cached_property, wraps
from typing import Any, Final

from quorate.primitives.types.machine.unversioned.branches import definition, reached, sources_of

KIND: Final = "quorate_kind"
"""The attribute that marks commands and queries."""
_CONVERSION: Final = "quorate_conversion"
_is_upgrading: Final = ContextVar("is_upgrading", default=False)


class _Conversion:
    """Wraps a user's ``upgraded`` method, together with the class whose version it converts to."""

    def __init__(self, method: Callable[..., Any], kind: Any) -> None:
        self.method: Final = method
        self._kind: Final = kind
        self._sources: Final = sources_of(kind)
        """The class's source files. They are read when the class is defined, since a deployment may replace
        them before an upgrade."""

    @cached_property
    def attributes(self) -> set[str]:
        """The names of the attributes of ``self`` (tables and methods) that the conversion method uses."""
        nodes = ast.walk(definition(self.method, self._sources) or ast.Pass())
        return {
            node.attr
            for node in nodes
            if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "self"
        }

    def only_calls(self, kind: type) -> bool:
        """Whether the conversion method uses ``self`` only to call methods that the class ``kind``
        overrides."""
        used = self.attributes - {"after"}
        return bool(used) and all(callable(vars(kind).get(name)) for name in used)

    def delegates_to(self, kind: type) -> bool:
        """Whether the conversion method only calls helpers that ``kind`` overrides and that no other code
        uses. If other code uses the helpers too, returns False and warns, because the author of ``kind`` may
        still have meant the overrides as its conversion."""
        if not self.only_calls(kind):
            return False
        sources = sources_of(kind)
        other_members = [
            member for base in kind.__mro__ for name, member in vars(base).items() if name != "upgraded"
        ]
        trees = (definition(one, sources) for one in other_members if inspect.isfunction(one))
        used = {getattr(node, "attr", "") for tree in trees if tree for node in ast.walk(tree)} | {"after"}
        used |= {one.__name__ for one in other_members if hasattr(one, KIND)}
        if used.isdisjoint(self.attributes):
            return True
        text = (
            f"{kind.__name__} overrides what {self._kind.__name__}.upgraded calls, which does not run again"
        )
        warnings.warn(f"{text}: define upgraded in {kind.__name__}, even if it does nothing", stacklevel=4)
        return False

    def reached(self, kind: type, former: int) -> set[object]:
        """Returns identifiers of the statements that the method may run in the class ``kind`` when it
        converts from version ``former``."""
        return reached(self.method, kind, former, self._sources)

    def is_done(self, kind: type, former: int) -> bool:
        """Whether the method has nothing left to do for rows of version ``former``, because all its code for
        that version ran in an earlier upgrade. Always false for a method that version 1 defines. Version 1
        needs no conversion, so such a method must be meant for all later versions."""
        version: int = self._kind.VERSION
        if not 1 < version <= former:
            return False
        earlier_versions = {version - 1} | {getattr(one, "VERSION", 1) for one in self._kind.__mro__} - {
            version
        }
        return not self.reached(kind, former).difference(
            *(self.reached(self._kind, one) for one in earlier_versions)
        )


def _conversion(kind: Any) -> _Conversion | None:
    """Returns the wrapper record of a class's ``upgraded`` method, or None if the method is not wrapped."""
    conversion: _Conversion | None = getattr(kind.upgraded, _CONVERSION, None)
    return conversion


def unwrapped(method: Any) -> Any:
    """Returns a method as the user wrote it, without the wrapper that :func:`adopt` puts around
    ``upgraded``."""
    conversion = getattr(method, _CONVERSION, None)
    return method if conversion is None else conversion.method


def adopt(kind: Any) -> None:
    """Wraps a new class's ``upgraded`` method as the conversion to that class's version. Does nothing if the
    method is just an earlier version's inherited conversion."""
    inherited = None if "upgraded" in vars(kind) else _conversion(kind)
    if inherited is not None and not inherited.delegates_to(kind):
        return
    if not inspect.isfunction(inspect.getattr_static(kind, "upgraded")):
        return
    conversion = _Conversion(unwrapped(kind.upgraded), kind)

    @wraps(conversion.method)
    def upgraded(self: object, *arguments: Any, **named: Any) -> Any:
        if _is_upgrading.get() and conversion.is_done(type(self), (*arguments, *named.values(), 0)[0]):
            return None
        return conversion.method(self, *arguments, **named)

    setattr(upgraded, _CONVERSION, conversion)
    kind.upgraded = upgraded


def next_version(former: int, classes: Mapping[int, type]) -> int:
    """Returns the version whose class converts the rows of the version ``former``. ``classes`` maps each
    version, up to the target version, to its class."""
    following, *later = sorted(version for version in classes if version > former)
    for version in reversed(later):
        kind = classes[version]
        conversion = _conversion(kind)
        if conversion is not None and conversion.reached(kind, former) - conversion.reached(kind, following):
            return version
    return following


def is_redone_in_parts(version: int, classes: Mapping[int, type]) -> bool:
    """Whether the next version redoes the conversion of ``version`` in parts. That means that the next
    version overrides the conversion's helper, and calls the helper from a timer. The error message for too
    many rows recommends this fix. So the next version then replaces a conversion that has failed with that
    error."""
    following = classes[min((one for one in classes if one > version), default=version)]
    failed, redone = _conversion(classes[version]), _conversion(following)
    if failed is None or redone is None or "after" in failed.attributes:
        return False
    return failed.only_calls(following) and redone.attributes == failed.attributes | {"after"}


def convert(machine: Any, former: int) -> None:
    """Calls a state machine's ``upgraded`` to convert rows of version ``former``. Skips the inherited
    conversions that have already run on those rows."""
    token = _is_upgrading.set(True)
    try:
        machine.upgraded(former)
    finally:
        _is_upgrading.reset(token)
