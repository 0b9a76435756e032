"""The model of a sorted set."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.order import CHANGES, QUERIES, OrderModel

KIND: Final = Kind(
    name="sorted_set",
    operations={**QUERIES, **CHANGES, "add": Shape(1, 1), "retain_all": Shape(1, 1), "append": Shape(1, 1)},
    model=lambda calls: OrderModel(calls, has_values=False),
)
