"""Histories of transactions over several primitives that a correct cluster can produce, and others."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.bench.verify.checker.record import HistoryFormatError
from tests.helpers.checker_story import UNKNOWN, Story

ADD = ["counter", "stock", "add", 1]
COUNT = ["counter", "stock", "get"]
TAG = ["set", "tags", "add", "a"]
HAS_TAG = ["set", "tags", "contains", "a"]
POLL = ["queue", "jobs", "poll"]


def applied(*results: Any) -> dict[str, Any]:
    return {"results": results}


def is_valid(*calls: tuple[str, list[list[Any]], Any]) -> bool:
    """Whether calls that follow each other can have these results."""
    story = Story("together")
    for at, (op, steps, result) in enumerate(calls):
        story.call(f"p{at}", op, steps, gives=result)
    outcome = story.verdict().outcome
    assert outcome != "undecided"
    return outcome == "valid"


@pytest.mark.parametrize("count", [0, 1, 2])
@pytest.mark.parametrize("has_tag", [False, True])
def test_a_transaction_of_unknown_outcome_takes_effect_wholly_and_once_or_not_at_all(
    count: int, has_tag: bool
) -> None:
    found = is_valid(("transact", [ADD, TAG], UNKNOWN), ("read", [COUNT, HAS_TAG], applied(count, has_tag)))
    assert found == (count == has_tag)


@pytest.mark.parametrize("count", [0, 1])
def test_a_failed_transaction_changes_nothing(count: int) -> None:
    failed = ("transact", [ADD, POLL], {"failed": 1})
    assert is_valid(failed, ("read", [COUNT], applied(count))) == (count == 0)


@pytest.mark.parametrize("failed", [0, 1, 2])
def test_a_transaction_fails_at_the_first_step_that_must(failed: int) -> None:
    assert is_valid(("transact", [TAG, TAG, POLL], {"failed": failed})) == (failed == 1)


def test_an_unmet_condition_is_a_result_only_of_a_single_call() -> None:
    tagged = ("call", [TAG], applied(True))
    assert is_valid(tagged, ("call", [TAG], applied(False)))
    assert not is_valid(tagged, ("transact", [ADD, TAG], applied(1, False)))


@pytest.mark.parametrize("count", [0, 1])
def test_a_step_sees_those_before_it(count: int) -> None:
    assert is_valid(("transact", [ADD, COUNT], applied(1, count))) == (count == 1)


def test_the_steps_of_a_transaction_share_a_revision_that_no_other_call_has() -> None:
    steps: list[list[Any]] = [["register", "state", "set", 1], ["map", "orders", "put", "a", 1]]
    assert is_valid(("transact", steps, applied(7, 7)), ("transact", steps, applied(8, 8)))
    assert not is_valid(("transact", steps, applied(7, 8)))
    assert not is_valid(("transact", steps, applied(7, 7)), ("transact", steps, applied(7, 7)))


def test_an_element_that_was_put_back_may_go_to_another_transaction_of_unknown_outcome() -> None:
    assert is_valid(
        ("call", [["queue", "jobs", "offer", "x"]], applied(3)),
        ("transact", [POLL, ADD], UNKNOWN),
        ("transact", [POLL, TAG], UNKNOWN),
        ("read", [COUNT, HAS_TAG], applied(1, True)),
    )


@pytest.mark.parametrize(
    ("op", "steps", "result"),
    [
        ("transact", [], applied()),
        ("transact", [["lock", "x", "acquire"]], applied(1)),
        ("transact", [ADD[:3]], applied(1)),
        ("read", [ADD], applied(1)),
        ("transact", [ADD], {"failed": 1}),
        ("transact", [ADD, ADD], applied(1)),
        ("call", [ADD, ADD], applied(1, 2)),
    ],
)
def test_malformed_steps_and_results_are_refused(op: str, steps: list[list[Any]], result: Any) -> None:
    with pytest.raises(HistoryFormatError):
        is_valid((op, steps, result))


@pytest.mark.parametrize("has_passed", [False, True])
@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize(
    ("kind", "op"),
    [("lock", "acquire"), ("semaphore", "acquire"), ("read_write_lock", "write"), ("election", "campaign")],
)
def test_a_fenced_transaction_takes_effect_exactly_while_its_grant_is_held(
    kind: str, op: str, is_replaced: bool, has_passed: bool
) -> None:
    story = Story(kind)
    story.call("paused", op, gives=1)
    if is_replaced:
        story.begin("lease", "expire", 1)
        story.call("next", op, gives=2)
    story.call("paused", "check", 1, gives=has_passed)
    assert story.verdict().outcome == ("violation" if has_passed == is_replaced else "valid")
