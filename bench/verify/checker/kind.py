"""Describes a kind of object, such as a map or a lock, to the checker."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.moves import Model, revision


class Shape(NamedTuple):
    """The signature of an operation: how many arguments it takes, and whether it is a query."""

    least: int
    """The minimum number of arguments."""
    most: int
    is_query: bool = False
    """Whether the operation changes nothing. Only queries may have a consistency level."""


def first_argument(call: Call) -> Any:
    """The key of a call on a map or set."""
    return call.args[0]


@dataclass(frozen=True, slots=True)
class Kind:
    """The checker's description of one type of primitive."""

    name: str
    """The name of this kind in histories."""
    operations: Mapping[str, Shape]
    """The signature of each operation, by the name of the handle's method."""
    model: Callable[[list[Call]], Model]
    """Builds the model that checks a whole object. Its argument is the list of all calls on that object."""
    key_model: Callable[[], Model] | None = None
    """Builds the model that checks a single key. If a history uses none of the operations in ``whole``, each
    key is checked separately, which is much faster."""
    key: Callable[[Call], Any] = first_argument
    """A function that returns the key that a call affects. It is used with ``key_model``. It returns None if
    the call may affect any key, or no key. Such a call need not be placed in any key's order."""
    whole: frozenset[str] = frozenset()
    """The operations that act on all keys at once."""
    revisions: frozenset[str] = frozenset()
    """The modifying operations whose result is the revision of their change."""
    grants: frozenset[str] = frozenset()
    """Operations whose result is a fencing token."""
    unordered: frozenset[str] = frozenset()
    """The modifying operations whose revision does not reveal their order."""
    plain: frozenset[str] = frozenset()
    """The operations that only ``plain_model`` supports."""
    plain_model: Model | None = None
    """The alternative to ``model``. It checks an object if the object's history uses any operation in
    ``plain``."""

    def place(self, call: Call) -> int | None:
        """Returns the number that gives a successful change its position among all changes. This is the
        change's revision, or for a grant its fencing token. Both increase with every change. Returns None if
        the call has no such number."""
        if call.outcome != "ok" or self.operations[call.op].is_query:
            return None
        if self.grants:
            return call.result if call.op in self.grants and type(call.result) is int else None
        if call.result is False or call.op in self.unordered:
            return None
        return revision(call, result=call.op in self.revisions)
