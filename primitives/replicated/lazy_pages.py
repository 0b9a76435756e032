"""Decides how far a query reads beyond the end of its page.

mypyc turns a generator expression into a list, so a query takes its rows from a generator function.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeVar

from quorate.primitives.levels import LEVEL_OF_LAZY_PAGES
from quorate.primitives.replicated.machine import View

T = TypeVar("T")


def as_needed(view: View, rows: Iterator[T]) -> Iterator[T]:
    """Returns ``rows``, for the queries in which release 1.3 has a generator expression.

    Compiled, that release reads all rows for each page. In a transaction they count toward the limit of
    scanned rows, and PREPARE stores their sessions. So each build reads as far as its counterpart there until
    the level rises."""
    return rows if view.level >= LEVEL_OF_LAZY_PAGES else (row for row in rows)
