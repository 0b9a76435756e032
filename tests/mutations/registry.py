"""The registry of planted bugs, which are mutations of the product.

A mutation patches functions and attributes in memory, through an object with the ``setattr`` and ``setitem``
of :class:`pytest.MonkeyPatch`, which can undo them. Each is defined once, in the module for the part that it
breaks. Tests, the command and the pytest plugin find it by its name.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Protocol

import pytest

from quorate.primitives.registry import machines

PRODUCT: Final = ("quorate.raftgroup.", "quorate.primitives.", "quorate.shards.", "quorate.router.")
"""Prefixes of the modules that mutations may patch."""


class Patch(Protocol):
    """Makes a mutation's changes, and can undo them."""

    def setattr(self, target: Any, name: str, value: Any) -> None:
        """Sets an existing attribute."""

    def setitem(self, dic: Any, name: Any, value: Any) -> None:
        """Sets an item."""


Plant = Callable[[Patch], None]


@dataclass(frozen=True, slots=True)
class Mutation:
    """A planted bug."""

    name: str
    breaks: str
    """The fault in the product, in one sentence."""
    rule: str
    """The rule that it violates, in a few words."""
    suites: tuple[str, ...]
    """The suites that could notice it, in the order in which they are tried; see ``suites``."""
    plant: Plant


MUTATIONS: Final[dict[str, Mutation]] = {}
"""By name."""


def mutation(name: str, breaks: str, *, rule: str, suites: tuple[str, ...]) -> Callable[[Plant], Plant]:
    """Registers the function below it, which plants a bug."""

    def register(plant: Plant) -> Plant:
        if name in MUTATIONS:
            raise ValueError(f"two mutations are named {name}")
        MUTATIONS[name] = Mutation(name, breaks, rule, suites, plant)
        return plant

    return register


@contextmanager
def planted(name: str) -> Iterator[Mutation]:
    """Plants the bug for the duration of the context."""
    found = MUTATIONS[name]
    with pytest.MonkeyPatch.context() as patch:
        found.plant(patch)
        yield found


def swap(patch: Patch, module: Any, name: str, replacement: Any) -> None:
    """Replaces a function everywhere in the product: also where other modules imported it by name, and in
    tables, such as the types' tables of operations."""
    original = getattr(module, name)
    for found in [found for key, found in sorted(sys.modules.items()) if key.startswith(PRODUCT)]:
        for at, value in list(vars(found).items()):
            if value is original:
                patch.setattr(found, at, replacement)
            elif type(value) is dict and not at.startswith("__"):
                for key in [key for key, item in value.items() if item is original]:
                    patch.setitem(value, key, replacement)
    for machine in machines().values():
        for row in (*machine.OPERATIONS.command_rows.values(), *machine.OPERATIONS.query_rows.values()):
            if row.run is original:
                patch.setattr(row, "run", replacement)
            elif isinstance(row.run, partial) and row.run.func is original:
                patch.setattr(row, "run", partial(replacement, *row.run.args, **row.run.keywords))
