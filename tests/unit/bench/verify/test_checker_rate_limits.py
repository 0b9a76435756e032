"""The checker accepts the histories that a rate limit can have, and no others."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.bench.verify.checker.check import VALID, VIOLATION, check
from quorate.bench.verify.checker.record import HistoryFormatError, Recorder, parse

PASS, REFUSAL = {"allowed": True}, {"allowed": False}
Row = tuple[int, int, str, list[Any], Any]
"""The start and the end of a call in ms, its operation, its arguments and its result."""


def judge(rows: list[Row], **limit: Any) -> str:
    lines: list[str] = []
    now_ms = 0
    recorder = Recorder(lines.append, lambda: now_ms * 1000)
    events = sorted((row[side], side, at) for at, row in enumerate(rows) for side in (0, 1))
    for now_ms, is_end, at in events:  # noqa: B007  # The recorder's clock reads it.
        if is_end:
            recorder.ok(f"p{at}", rows[at][4])
        else:
            recorder.invoke(f"p{at}", "rate_limit", "limit", rows[at][2], rows[at][3], **limit)
    return check(parse(lines)).outcome


BURST: Row = (0, 1, "acquire", ["a", 2], None)


@pytest.mark.parametrize(
    ("rows", "outcome"),
    [
        ([BURST, (400, 500, "try_acquire", ["a"], PASS)], VALID),
        ([BURST, (400, 450, "try_acquire", ["a"], PASS)], VIOLATION),
        ([BURST, (2, 450, "acquire", ["a"], None)], VIOLATION),
        ([BURST, (2, 3, "acquire", ["b", 2], None)], VALID),
        ([BURST, (9000, 9001, "acquire", ["a", 2], None), (9002, 9003, "acquire", ["a"], None)], VIOLATION),
        ([(0, 1000, "acquire", ["a", 2], None), (999, 1000, "acquire", ["a", 2], None)], VALID),
        ([BURST, (2, 3, "reset", ["a"], None), (4, 5, "acquire", ["a", 2], None)], VALID),
        ([BURST, (2, 3, "reset", ["b"], None), (4, 5, "acquire", ["a", 2], None)], VIOLATION),
        ([BURST, (9000, 9001, "try_acquire", ["a"], REFUSAL)], VALID),
        ([BURST, (2, 3, "try_acquire", ["b"], REFUSAL)], VIOLATION),
        ([BURST, (2, 3, "size", [], 1)], VALID),
        ([BURST, (2, 3, "size", [], 2)], VIOLATION),
    ],
)
def test_the_bound_is_judged_by_the_times_of_the_calls(rows: list[Row], outcome: str) -> None:
    assert judge(rows, rate=2) == outcome


@pytest.mark.parametrize("limit", [{}, {"rate": 0}, {"rate": 2, "per": "1m"}])
def test_a_call_without_a_valid_limit_is_a_format_error(limit: dict[str, Any]) -> None:
    with pytest.raises(HistoryFormatError):
        judge([BURST], **limit)
