"""Gives the sets in users' state machines the same iteration order on all replicas. A set's own order depends
on the process, since Python hashes strings and bytes differently in each process. Even the order of a set of
numbers depends on whether Python loaded the module from its bytecode cache.

``rewriting.py`` puts these functions into the source of a machine's module.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from quorate.primitives.types.machine.legacy.sizes import check_format

_PLAIN: Final = frozenset((str, int, bool, float, bytes, type(None)))


def ordered(items: Any) -> Any:
    """Returns a sorted list if ``items`` is a set, and otherwise ``items`` unchanged."""
    if not isinstance(items, (set, frozenset)):
        return items
    try:
        if not any(map(_has_set, items)):
            return sorted(items)
    except TypeError:
        pass
    return sorted(items, key=lambda item: (type(item).__name__, repr(shown(item))))


def _has_set(item: object) -> bool:
    """Whether a set element is a frozenset, or a tuple that contains one. ``<`` on sets tests for subsets, so
    it cannot sort such elements."""
    if isinstance(item, frozenset):
        return True
    return type(item) is tuple and any(map(_has_set, item))


def settled(items: Any) -> Any:
    """Converts a set to an equal set that iterates in sorted order. Returns anything else unchanged."""
    if not isinstance(items, (set, frozenset)):
        return items
    return _FrozenSet(items) if isinstance(items, frozenset) else _Set(items)


def each_settled(items: Iterable[Any]) -> Iterator[Any]:
    """Iterates over ``items``, replacing each set with an equal set that iterates in sorted order."""
    return map(settled, items)


class _Set(set[Any]):
    """A set that iterates and prints in sorted order."""

    def __iter__(self) -> Iterator[Any]:
        return iter(ordered(frozenset(set.__iter__(self))))

    def __repr__(self) -> str:
        return f"{{{', '.join(repr(shown(item)) for item in self)}}}"


class _FrozenSet(frozenset[Any]):
    """A frozenset that iterates and prints in sorted order."""

    def __iter__(self) -> Iterator[Any]:
        return iter(ordered(frozenset(frozenset.__iter__(self))))

    def __repr__(self) -> str:
        return f"frozenset({{{', '.join(repr(shown(item)) for item in self)}}})"


_Set.__name__, _FrozenSet.__name__ = "set", "frozenset"


_DEPTH_MAX: Final = 20


def shown(value: Any, depth: int = _DEPTH_MAX) -> Any:
    """Returns a value that prints like ``value``, except that all sets in it print in sorted order."""
    if type(value) in _PLAIN or not _shows_set(value, depth):
        return value
    if type(value) is dict:
        return {shown(key, depth - 1): shown(part, depth - 1) for key, part in value.items()}
    if type(value) in (list, tuple):
        return type(value)(shown(part, depth - 1) for part in value)
    return settled(value)


def _shows_set(value: Any, depth: int) -> bool:
    """Whether ``value`` is or contains a set, at most ``depth`` levels down. The limit is needed because a
    list can contain itself."""
    kind = type(value)
    if kind in _PLAIN or not depth:
        return False
    if kind is dict:
        return any(_shows_set(key, depth - 1) or _shows_set(part, depth - 1) for key, part in value.items())
    if kind in (list, tuple):
        return any(_shows_set(part, depth - 1) for part in value)
    return isinstance(value, (set, frozenset))


def formatted(owner: Any, /, *arguments: Any, **named: Any) -> Any:
    """Calls ``owner.format(...)``. If ``owner`` is a string, first checks the field widths and sorts any sets
    among the arguments. The caller may pass a keyword argument of any name, even ``owner``. mypyc would not
    allow that in compiled code."""
    if not isinstance(owner, str):
        return owner.format(*arguments, **named)
    check_format(owner, arguments, named)
    return owner.format(*map(shown, arguments), **{name: shown(value) for name, value in named.items()})
