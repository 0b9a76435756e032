"""The model of a value, which histories call a register.

Operations: ``get()``, ``entry()``, ``set(v)`` → revision, ``get_and_set(v)``, ``compare_and_set(old, new)``,
``replace(v, revision)``, ``unset([revision])``, ``check(revision)``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.cells import CellModel
from quorate.bench.verify.checker.kind import Kind, Shape

KIND: Final = Kind(
    name="register",
    operations={
        "get": Shape(0, 0, True),
        "entry": Shape(0, 0, True),
        "check": Shape(1, 1, True),
        "set": Shape(1, 1),
        "get_and_set": Shape(1, 1),
        "compare_and_set": Shape(2, 2),
        "replace": Shape(2, 2),
        "unset": Shape(0, 1),
    },
    model=lambda calls: CellModel(is_register=True),
    revisions=frozenset({"set"}),
)
