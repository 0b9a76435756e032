"""The search for the highest rate that keeps p99 below a limit."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from quorate.bench.load.runs.results import Load
from quorate.bench.load.targets.capacity import FIRST_RATE, RateSearch

OVERLOADS: list[dict[str, Any]] = [
    {"p99_ms": 10.0},
    {"errors": 1},
    {"extra": {"given_up_calls": 1.0}},
    {"seconds": 2.0},
]


@pytest.mark.parametrize("overload", OVERLOADS)
@pytest.mark.parametrize("capacity", [0, 17, 499, 500, 7_300, 90_000])
def test_the_search_ends_just_below_the_capacity(capacity: int, overload: dict[str, Any]) -> None:
    search = RateSearch(limit_ms=10.0)
    rate: float | None = FIRST_RATE
    while rate is not None:
        assert rate not in search.loads
        load = Load(operations=round(rate), seconds=1.0, p50_ms=1, p90_ms=1, p99_ms=9.9, longest_ms=20)
        search.loads[rate] = load if rate <= capacity else replace(load, **overload)
        rate = search.next_rate()
    assert capacity / 1.05 <= search.highest_passing <= capacity
    assert len(search.loads) <= 14
