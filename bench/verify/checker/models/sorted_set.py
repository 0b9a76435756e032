"""The model of a sorted set.

Operations: ``add(x)``, ``contains(x)``, ``remove(x)``, ``first()``, ``last()``, ``floor(x)``, ``ceiling(x)``,
``lower(x)``, ``higher(x)``, ``pop_first()``, ``pop_last()``, ``size()``, ``clear()``, ``append(prefix)`` →
element. The prefix is a string. In a history with ``append``, record only calls on elements that ``append``
returned.

For short histories: ``retain_all([x, …])``, ``listed()`` → the elements in a watch's initial listing.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.order import CHANGES, QUERIES, OrderModel

KIND: Final = Kind(
    name="sorted_set",
    operations={**QUERIES, **CHANGES, "add": Shape(1, 1), "retain_all": Shape(1, 1), "append": Shape(1, 1)},
    model=lambda calls: OrderModel(calls, has_values=False),
)
