"""The description of a kind of object."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.moves import Model, revision


class Shape(NamedTuple):
    """How an operation is called."""

    least: int
    """The fewest arguments it takes."""
    most: int
    is_query: bool = False
    """It changes nothing, and may have a read level."""


def first_argument(call: Call) -> Any:
    """The key of a call on a map or set."""
    return call.args[0]


@dataclass(frozen=True, slots=True)
class Kind:
    """The checker's description of one type of primitive."""

    name: str
    """The name in histories."""
    operations: Mapping[str, Shape]
    """Named like the methods of the handle."""
    model: Callable[[list[Call]], Model]
    """Judges an object; it is given all calls on it."""
    key_model: Callable[[], Model] | None = None
    """Judges one key. If a history has no ``whole`` operation, each key is judged by itself, which is much
    faster."""
    key: Callable[[Call], Any] = first_argument
    """The key that a call is about, for ``key_model``; None: any or none, so that the call needs no place."""
    whole: frozenset[str] = frozenset()
    """Operations on all keys at once."""
    revisions: frozenset[str] = frozenset()
    """Changes whose result is their revision."""
    grants: frozenset[str] = frozenset()
    """Operations whose result is a fencing token."""
    unordered: frozenset[str] = frozenset()
    """Changes whose revision does not tell their order."""
    plain: frozenset[str] = frozenset()
    """Operations that only ``plain_model`` knows."""
    plain_model: Model | None = None
    """Judges an object if a call on it is ``plain``."""

    def place(self, call: Call) -> int | None:
        """The revision of a known change, or the token of a grant: both grow in the order of the changes."""
        if call.outcome != "ok" or self.operations[call.op].is_query:
            return None
        if self.grants:
            return call.result if call.op in self.grants and type(call.result) is int else None
        if call.result is False or call.op in self.unordered:
            return None
        return revision(call, result=call.op in self.revisions)
