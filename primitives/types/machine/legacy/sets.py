"""Gives the sets of users' machines an order that all replicas share. A set's own order depends on the
process, since Python hashes texts and bytes differently in each. Even the order of numbers depends on whether
Python read their module from its cache.

``loading.py`` puts these functions into the source of a machine's module.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from quorate.primitives.types.machine.legacy.sizes import check_format

_PLAIN: Final = frozenset((str, int, bool, float, bytes, type(None)))


def ordered(items: Any) -> Any:
    """Sorts ``items`` if it is a set."""
    if not isinstance(items, (set, frozenset)):
        return items
    try:
        if not any(map(_has_set, items)):
            return sorted(items)
    except TypeError:
        pass
    return sorted(items, key=lambda item: (type(item).__name__, repr(shown(item))))


def _has_set(item: object) -> bool:
    """Whether an element of a set is or has a set. Comparing these does not order them."""
    if isinstance(item, frozenset):
        return True
    return type(item) is tuple and any(map(_has_set, item))


def settled(items: Any) -> Any:
    """Returns an equal set in sorted order for a set, and anything else as it is."""
    if not isinstance(items, (set, frozenset)):
        return items
    return _FrozenSet(items) if isinstance(items, frozenset) else _Set(items)


def each_settled(items: Iterable[Any]) -> Iterator[Any]:
    """Iterates over ``items``, some of which may be sets."""
    return map(settled, items)


class _Set(set[Any]):
    """A set in sorted order."""

    def __iter__(self) -> Iterator[Any]:
        return iter(ordered(frozenset(set.__iter__(self))))

    def __repr__(self) -> str:
        return f"{{{', '.join(repr(shown(item)) for item in self)}}}"


class _FrozenSet(frozenset[Any]):
    """The same, unchangeable."""

    def __iter__(self) -> Iterator[Any]:
        return iter(ordered(frozenset(frozenset.__iter__(self))))

    def __repr__(self) -> str:
        return f"frozenset({{{', '.join(repr(shown(item)) for item in self)}}})"


_Set.__name__, _FrozenSet.__name__ = "set", "frozenset"


_DEPTH_MAX: Final = 20


def shown(value: Any, depth: int = _DEPTH_MAX) -> Any:
    """Returns what has the same text as ``value``, with the sets in its lists and dicts in sorted order."""
    if type(value) in _PLAIN or not _shows_set(value, depth):
        return value
    if type(value) is dict:
        return {shown(key, depth - 1): shown(part, depth - 1) for key, part in value.items()}
    if type(value) in (list, tuple):
        return type(value)(shown(part, depth - 1) for part in value)
    return settled(value)


def _shows_set(value: Any, depth: int) -> bool:
    """Whether the text of ``value`` has that of a set. A list may be in itself, so there is a limit."""
    kind = type(value)
    if kind in _PLAIN or not depth:
        return False
    if kind is dict:
        return any(_shows_set(key, depth - 1) or _shows_set(part, depth - 1) for key, part in value.items())
    if kind in (list, tuple):
        return any(_shows_set(part, depth - 1) for part in value)
    return isinstance(value, (set, frozenset))


def formatted(owner: Any, /, *arguments: Any, **named: Any) -> Any:
    """Calls a method ``format``. Its named arguments may have any name, which mypyc would not allow."""
    if not isinstance(owner, str):
        return owner.format(*arguments, **named)
    check_format(owner, arguments, named)
    return owner.format(*map(shown, arguments), **{name: shown(value) for name, value in named.items()})
