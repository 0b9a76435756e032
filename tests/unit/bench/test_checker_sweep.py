"""The models of the operations that the workload ``sweep`` calls."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.bench.checker.record import HistoryFormatError
from tests.helpers.checker_story import UNKNOWN, Story

NEW, OLD = {"is_new": True, "count": 1}, {"is_new": False, "count": 1}
SECOND = {"is_new": True, "count": 2}
PUT, ONCE, EXPIRE = ("put", "a", 1, None), ("add_once", "a", 7, NEW), ("set_ttl", "a", 60, True)
ADDS = [("add", "a", True), ("add", "b", True)]
COUNTS = [("add_many", {"a": 0, "b": 2}, None)]
NODES = [("create", "/a", 1, "/a"), ("create", "/a/b", 2, "/a/b")]
SAVES = [("save", "a", 2, None), ("save", "a", 1, None)]


@pytest.mark.parametrize(("kind", "before", "last", "right", "wrong"), [
    ("map", [ONCE], ("add_once", "a", 7), OLD, SECOND),
    ("map", [ONCE, EXPIRE], ("add_once", "a", 7), OLD, SECOND),
    ("map", [ONCE, PUT], ("add_once", "a", 7), SECOND, OLD),
    ("map", [("add_once", "a", 7, UNKNOWN)] * 2, ("get", "a"), 1, 2),
    ("map", [], ("set_ttl", "a", 60), False, True),
    ("map", [PUT, EXPIRE], ("ttl", "a"), 59.5, "never"),
    ("map", [PUT, EXPIRE, PUT], ("ttl", "a"), "never", 59.5),
    ("map", [("put_many", {"a": 1, "b": 1}, UNKNOWN)], ("get_many", ["a", "b"]), {"a": 1, "b": 1}, {"a": 1}),
    ("sorted_map", [PUT], ("increment", "a"), 2, 1),
    ("sorted_map", [PUT], ("compare_and_set", "a", 2, 3), False, True),
    ("set", ADDS, ("retain_all", ["a"]), 1, 2),
    ("sorted_set", [*ADDS, ("retain_all", ["a"], 1)], ("first",), "a", "b"),
    ("counter_map", COUNTS, ("remove_zeros",), 1, 0),
    ("counter_map", COUNTS, ("get_many", ["a", "c"]), {"a": 0}, {}),
    ("counter_map", COUNTS, ("items",), [["a", 0], ["b", 2]], [["b", 2]]),
    ("counter_map", COUNTS, ("most_common",), [["b", 2], ["a", 0]], [["a", 0], ["b", 2]]),
    ("multimap", [("put", "a", 1, True)], ("keys",), ["a"], ["a", "a"]),
    ("multimap", [("put", "a", 1, True)], ("items",), [["a", 1]], []),
    ("tree", NODES, ("children", "/"), ["a"], ["a", "b"]),
    ("tree", NODES, ("nodes",), [["/a", 1], ["/a/b", 2]], [["/a", 1]]),
    ("log", [("append", "x", 0), ("trim", 5, None), ("append", "y", 1)], ("size",), 1, 0),
    ("log", SAVES, ("saved", "a"), 2, 1),
    ("log", [*SAVES, ("forget", "a", True)], ("consumers",), [], [["a", 2]]),
])
def test_a_model_accepts_the_right_result_and_rejects_a_wrong_one(
    kind: str, before: list[tuple[Any, ...]], last: tuple[Any, ...], right: Any, wrong: Any
) -> None:
    for result, outcome in ((right, "valid"), (wrong, "violation")):
        story = Story(kind)
        for number, (op, *args, gives) in enumerate([*before, (*last, result)]):
            story.call(f"p{number}", op, *args, gives=gives)
        assert story.verdict().outcome == outcome


def test_a_plain_model_refuses_an_operation_that_it_does_not_know() -> None:
    story = Story("map")
    story.call("p", "ttl", "a")
    story.call("p", "entry", "a")
    with pytest.raises(HistoryFormatError, match="does not know it"):
        story.verdict()
