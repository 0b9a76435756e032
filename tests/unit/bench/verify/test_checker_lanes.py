"""The model of a work queue knows lanes, sequences, keys, results and controls."""

from __future__ import annotations

from typing import Any

import pytest

from tests.helpers.checker_story import UNKNOWN, Story

type Step = tuple[Any, ...]


def submit(*ids: int, **options: Any) -> Step:
    return ("submit_many", ["v"] * len(ids), options, [*ids])


def task(id: int, token: int = 99) -> dict[str, Any]:
    return {"id": id, "token": token, "value": "v"}


def take(id: int) -> Step:
    """The token is ten times the id."""
    return ("try_take", task(id, 10 * id))


def limit(lane: str | None, **changes: int | None) -> Step:
    return ("set_lane_limits", lane, changes, None)


def lane(name: str, ready: int, blocked: int = 0) -> dict[str, Any]:
    return {"name": name, "ready": ready, "delayed": 0, "blocked": blocked, "assigned": 0}


TAKE, KEYED, RESULT = ("try_take",), ("submit", "v", {"key": "k"}), ("result", 1)
COMPLETE, DIE, REMOVE = ("complete", 1, 10, True), ("fail", 1, 10, None, True), ("remove", 1, True)
LANES = [submit(1, 2, 3, lane="a"), submit(4, lane="b")]
SEQUENCE = [submit(1, 2, 3, sequence="s"), take(1)]
KEPT = [submit(1, keep_result=60), take(1)]
ONE_AT_ONCE = [submit(1, 2), ("set_limits", {"running": 1}, None), take(1)]

CASES: dict[str, tuple[list[Step], Step, Any, Any]] = {
    "lanes take turns": ([*LANES, take(1)], TAKE, task(4), task(2)),
    "any lane may begin": (LANES, TAKE, task(4), task(2)),
    "tasks without a lane form one": ([submit(1, 2), submit(3, lane="a"), take(1)], TAKE, task(3), task(2)),
    "priority comes first": (
        [submit(1, 2, priority=1), submit(3, lane="a"), take(1)],
        TAKE,
        task(2),
        task(3),
    ),
    "an unknown take may have had any lane": ([*LANES, (*TAKE, UNKNOWN), take(1)], TAKE, task(2), task(3)),
    "a full lane delays no other": ([*LANES, limit("b", running=0), take(1)], TAKE, task(2), None),
    "each lane has the limit": ([*LANES, limit(None, running=1), take(1), take(4)], TAKE, None, task(2)),
    "a lane's own limit wins": ([*LANES, limit(None, running=0), limit("b", running=1)], TAKE, task(4), None),
    "a rate outlasts its lane's tasks": (
        [limit("a", burst=1), submit(1, lane="a"), take(1), ("clear", None), submit(2, lane="a")],
        TAKE,
        None,
        task(2),
    ),
    "unnamed limits stay": ([*ONE_AT_ONCE, ("set_limits", {"burst": 5}, None)], TAKE, None, task(2)),
    "lanes inherit limits": (
        [limit(None, running=1), limit("a", burst=2)],
        ("lane_limits", "a"),
        {"running": 1, "burst": 2},
        {"running": None, "burst": 2},
    ),
    "the busiest lane is first": (
        [submit(1, lane="a"), submit(2, 3, lane="b", sequence="s")],
        ("busiest_lanes", 1),
        [lane("b", 1, blocked=1)],
        [lane("a", 1)],
    ),
    "a sequence runs one task": (SEQUENCE, TAKE, None, task(2)),
    "a sequence runs in order": ([*SEQUENCE, COMPLETE], TAKE, task(2), task(3)),
    "a sequence spans lanes": ([*SEQUENCE, submit(4, sequence="s", lane="a")], TAKE, None, task(4)),
    "a retry blocks its sequence": ([*SEQUENCE, ("fail", 1, 10, 60, True)], TAKE, None, task(2)),
    "a snooze blocks its sequence": ([*SEQUENCE, ("release", 1, 10, 60, True)], TAKE, None, task(1)),
    "a lost task keeps its place": ([*SEQUENCE, ("expire", 10, UNKNOWN)], TAKE, task(1), task(2)),
    "a dead letter blocks nothing": ([*SEQUENCE, DIE], TAKE, task(2), None),
    "a retried dead letter is last": ([*SEQUENCE, DIE, ("retry", 1, True)], TAKE, task(2), task(1)),
    "a waiting key drops a duplicate": ([submit(1), (*KEYED, 2)], KEYED, 2, 3),
    "a running key drops none": ([(*KEYED, 1), take(1)], KEYED, 2, 1),
    "one task waits for a key": ([(*KEYED, 1), take(1), (*KEYED, 2)], KEYED, 2, 3),
    "a key runs one task": ([(*KEYED, 1), take(1), (*KEYED, 2)], TAKE, None, task(2)),
    "a result is kept": ([*KEPT, ("complete", 1, 10, 7, True)], RESULT, [7], "not found"),
    "a result needs an end": (KEPT, RESULT, UNKNOWN, [None]),
    "other tasks keep none": ([submit(1), take(1), COMPLETE], RESULT, "not found", [None]),
    "a dead letter has failed": ([*KEPT, DIE], RESULT, "failed", "not found"),
    "a removed task has failed": ([*KEPT, REMOVE], RESULT, "failed", "not found"),
    "a removed task cannot complete": ([*KEPT, REMOVE], ("complete", 1, 10), False, True),
    "a removed task still runs": ([*ONE_AT_ONCE, REMOVE], TAKE, None, task(2)),
    "a removed task still blocks": ([*SEQUENCE, REMOVE], TAKE, None, task(2)),
    "its worker lets go": ([*SEQUENCE, REMOVE, ("release", 1, 10, False)], TAKE, task(2), task(1)),
    "limits end no pause": ([submit(1), ("pause", None), ("set_limits", None, None)], TAKE, None, task(1)),
    "resume ends a pause": ([submit(1), ("pause", None), ("resume", None)], TAKE, task(1), None),
}
"""By rule: the earlier calls with their results, the last call, a right result and a wrong one."""


@pytest.mark.parametrize("rule", CASES)
def test_the_model_accepts_the_right_result_and_rejects_a_wrong_one(rule: str) -> None:
    before, last, right, wrong = CASES[rule]
    for result, outcome in ((right, "valid"), (wrong, "violation")):
        story = Story("work_queue")
        for number, (op, *args, gives) in enumerate([*before, (*last, result)]):
            story.call(f"p{number}", op, *args, gives=gives)
        assert story.verdict().outcome == outcome
