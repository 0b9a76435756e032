"""The models of the operations that the workloads ``sweep`` and ``sweep_holds`` call."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.bench.verify.checker.record import HistoryFormatError
from tests.helpers.checker_story import UNKNOWN, Story

NEW, OLD = {"is_new": True, "count": 1}, {"is_new": False, "count": 1}
SECOND = {"is_new": True, "count": 2}
PUT, ONCE, EXPIRE = ("put", "a", 1, None), ("add_once", "a", 7, NEW), ("set_ttl", "a", 60, True)
ADDS = [("add", "a", True), ("add", "b", True)]
COUNTS = [("add_many", {"a": 0, "b": 2}, None)]
NODES = [("create", "/a", 1, "/a"), ("create", "/a/b", 2, "/a/b")]
SAVES = [("save", "a", 2, None), ("save", "a", 1, None)]
SUBMIT = ("submit_many", ["a", "b"], 0, 0, 60, [1, 2])
TASK_A, TASK_B = {"id": 1, "token": 5, "value": "a"}, {"id": 2, "token": 6, "value": "b"}
TAKEN = [SUBMIT, ("try_take", TASK_A)]
DEAD = [*TAKEN, ("fail", 1, 5, None, True)]
DEAD_A = {"id": 1, "value": "a", "priority": 0, "state": "dead", "lane": "", "sequence": ""}
COUNTED = {"ready": 1, "delayed": 0, "blocked": 0, "assigned": 0, "dead": 1}
STATS = {**COUNTED, "submitted": 2, "completed": 0, "paused": False}
NO_LIMITS = {"running": None, "burst": None}
EXPIRY = ("expire", 5, UNKNOWN)
JOIN, MEMBER = ("try_join", "a", 0, 60, 5), {"id": "a", "metadata": 1, "token": 5, "is_lost": False}
A, B, C = {"data": "a"}, {"data": "b"}, {"data": "c"}


def _led(leader: str, term: int, line: str) -> dict[str, Any]:
    return {"leader": {"data": leader}, "term": term, "candidates": [{"data": one} for one in line]}


LINE = [
    ("campaign", "a", 5),
    ("campaign", "b", UNKNOWN),
    ("campaign", "c", UNKNOWN),
    ("leadership", _led("a", 5, "bc")),
]


@pytest.mark.parametrize(
    ("kind", "before", "last", "right", "wrong"),
    [
        ("map", [ONCE], ("add_once", "a", 7), OLD, SECOND),
        ("map", [ONCE, EXPIRE], ("add_once", "a", 7), OLD, SECOND),
        ("map", [ONCE, PUT], ("add_once", "a", 7), SECOND, OLD),
        ("map", [("add_once", "a", 7, UNKNOWN)] * 2, ("get", "a"), 1, 2),
        ("map", [PUT, ("keeping", "increment", "a", 2)], ("ttl", "a"), "never", 60),
        ("map", [("keeping", "increment", "a", 1)], ("ttl", "a"), 60, "never"),
        ("map", [], ("set_ttl", "a", 60), False, True),
        ("map", [PUT, EXPIRE], ("ttl", "a"), 59.5, "never"),
        ("map", [PUT, EXPIRE, PUT], ("ttl", "a"), "never", 59.5),
        (
            "map",
            [("put_many", {"a": 1, "b": 1}, UNKNOWN)],
            ("get_many", ["a", "b"]),
            {"a": 1, "b": 1},
            {"a": 1},
        ),
        ("sorted_map", [PUT], ("check", "a", 0), False, True),
        ("map", [], ("check", "a", 0), True, False),
        ("map", [("put", "a", 1, 5)], ("check", "a", 5), True, False),
        ("map", [("put", "a", 1, 5), ("size", 1)], ("check", "a", 4), False, True),
        ("register", [("set", 1, UNKNOWN), ("check", 5, True)], ("check", 6), False, True),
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
        ("id_generator", [("take", 2, range(1, 3))], ("last",), 2, 1),
        ("sorted_map", [PUT], ("listed",), [["a", 1]], []),
        ("sorted_map", [("append", "j", 7, "j2")], ("get", "j2"), 7, None),
        ("sorted_set", [("append", "j", "j2")], ("append", "j"), "j4", "j1"),
        ("semaphore", [("acquire", 5)], ("holders",), [{"token": 5, "count": 1}], []),
        ("read_write_lock", [("write", 5)], ("holders",), [{"token": 5, "writes": True}], [{"token": 5}]),
        ("lock", [("acquire", 5), ("acquire", UNKNOWN)], ("waiting",), 1, 2),
        ("lock", [("acquire", 5), ("waiting", 0)], ("holder",), {"token": 5}, None),
        ("lock", [("acquire", 5), ("waiting", 0), EXPIRY], ("acquire",), 6, 4),
        ("election", [*LINE, ("promote", C, True)], ("leadership",), _led("a", 5, "cb"), _led("a", 5, "bc")),
        ("election", [*LINE, ("demote", B, True)], ("leadership",), _led("a", 5, "cb"), _led("a", 5, "bc")),
        ("election", [*LINE, ("anoint", C, True)], ("leadership",), _led("a", 5, "cb"), _led("c", 6, "b")),
        ("election", [*LINE, ("evict", A, True)], ("leadership",), _led("a", 5, "bc"), _led("b", 6, "c")),
        ("election", [*LINE, ("demote", A, True)], ("anoint", A), False, True),
        (
            "election",
            [*LINE, ("anoint", C, True), ("resign", 5, False)],
            ("leadership",),
            _led("c", 6, "b"),
            _led("a", 5, "cb"),
        ),
        ("election", [*LINE, ("evict", B, True)], ("evict", B), False, True),
        ("election", LINE, ("attend", 5), True, None),
        ("barrier", [("wait", UNKNOWN), ("wait", 1)], ("wait",), UNKNOWN, 0),
        ("barrier", [], ("wait",), UNKNOWN, None),
        ("barrier", [], ("enter",), UNKNOWN, 5),
        ("barrier", [("enter", UNKNOWN), ("enter", 5)], ("release", 5), True, False),
        ("group", [JOIN, ("update", 5, 1, None)], ("members",), [MEMBER], [{**MEMBER, "metadata": 0}]),
        ("group", [JOIN], ("forget", "a"), False, True),
        ("group", [JOIN, EXPIRY, ("forget", "a", True)], ("member", "a"), None, {**MEMBER, "metadata": 0}),
        ("group", [JOIN, ("send_any", 1, UNKNOWN)], ("receive", 5), {"value": 1}, {"value": 2}),
        ("group", [JOIN, ("send_any", 1, UNKNOWN)], ("acknowledge", 5, {"value": 1}, 0), False, True),
        ("group", [JOIN], ("send", "a", 1), UNKNOWN, None),
        ("work_queue", TAKEN, ("try_take",), TASK_B, TASK_A),
        ("work_queue", [*TAKEN, ("set_limits", 1, None)], ("try_take",), None, TASK_B),
        ("work_queue", [("set_limits", 1, None)], ("limits",), {**NO_LIMITS, "running": 1}, NO_LIMITS),
        ("work_queue", TAKEN, ("complete_many", [[1, 5], [2, 5]]), [True, False], [True, True]),
        ("work_queue", [*TAKEN, ("remove", 1, True)], ("extend", 1, 5, 60), False, True),
        ("work_queue", TAKEN, ("clear", True), 1, 2),
        ("work_queue", [*DEAD, ("clear", None)], ("tasks",), [], [DEAD_A]),
        ("work_queue", DEAD, ("get", 1), DEAD_A, None),
        ("work_queue", DEAD, ("stats",), STATS, {**STATS, "dead": 0}),
        ("work_queue", [*DEAD, ("retry", 1, True)], ("dead_letters",), [], [DEAD_A]),
    ],
)
def test_a_model_accepts_the_right_result_and_rejects_a_wrong_one(
    kind: str, before: list[tuple[Any, ...]], last: tuple[Any, ...], right: Any, wrong: Any
) -> None:
    for result, outcome in ((right, "valid"), (wrong, "violation")):
        story = Story(kind)
        for number, (op, *args, gives) in enumerate([*before, (*last, result)]):
            story.call(f"p{number}", op, *args, gives=gives)
        assert story.verdict().outcome == outcome


@pytest.mark.parametrize(("is_lost", "outcome"), [(True, "valid"), (False, "violation")])
def test_a_party_leaves_a_round_only_when_the_other_is_gone(is_lost: bool, outcome: str) -> None:
    story = Story("barrier")
    story.begin("p", "enter")
    story.call("q", "enter", gives=6)
    story.end("p", 5)
    if is_lost:
        story.begin("lease", "expire", 6)
    story.call("p", "leave", 5)
    assert story.verdict().outcome == outcome


@pytest.mark.parametrize(("reply", "outcome"), [("yes", "valid"), ("no", "violation")])
def test_a_sender_gets_the_reply_of_the_member(reply: str, outcome: str) -> None:
    story = Story("group")
    story.call("member", "try_join", "a", gives=5)
    story.begin("sender", "send", "a", 1)
    story.call("member", "receive", 5, gives={"value": 1})
    story.call("member", "acknowledge", 5, {"value": 1}, "yes", gives=True)
    story.end("sender", {"id": "a", "value": reply})
    assert story.verdict().outcome == outcome


def test_a_plain_model_refuses_an_operation_that_it_does_not_know() -> None:
    story = Story("map")
    story.call("p", "ttl", "a")
    story.call("p", "entry", "a")
    with pytest.raises(HistoryFormatError, match="does not know it"):
        story.verdict()
