"""The model of a sorted map.

Operations: ``get(k)``, ``contains(k)``, ``put(k, v)`` → revision, ``remove(k)``, ``first()``, ``last()``,
``floor(k)``, ``ceiling(k)``, ``lower(k)``, ``higher(k)``, ``pop_first()``, ``pop_last()``, ``size()``,
``clear()``, ``append(prefix, v)`` → key. The prefix is a string. In a history with ``append``, record only
calls on keys that ``append`` returned.

For short histories: ``listed()`` → the pairs in a watch's initial listing. ``increment``,
``compare_and_set``, ``check(k, 0)`` and the plain operations of a map select the plain model of ``map.py``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.order import CHANGES, QUERIES, OrderModel
from quorate.bench.verify.checker.plain import MAP_OPERATIONS, PlainModel, execute_on_map

_PLAIN: Final = {
    **MAP_OPERATIONS,
    "compare_and_set": Shape(3, 3),
    "increment": Shape(1, 2),
    "check": Shape(2, 2, True),
}

KIND: Final = Kind(
    name="sorted_map",
    operations={
        **QUERIES,
        **CHANGES,
        **_PLAIN,
        "get": Shape(1, 1, True),
        "put": Shape(2, 2),
        "append": Shape(2, 2),
    },
    model=lambda calls: OrderModel(calls, has_values=True),
    revisions=frozenset({"put"}),
    plain=frozenset(_PLAIN),
    plain_model=PlainModel(execute_on_map),
)
