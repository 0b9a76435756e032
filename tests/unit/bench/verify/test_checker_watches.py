"""Watches: which calls can have made the events, which may be lost, and which a watch gets at all."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.bench.verify.checker.record import HistoryFormatError
from tests.helpers.checker_story import UNKNOWN, Story


def event(value: object, revision: int, kind: str = "put", **more: Any) -> dict[str, Any]:
    return {"kind": kind, "key": "k", "value": value, "revision": revision, **more}


def watched(**fields: Any) -> Story:
    story = Story("map")
    story.call("w", "open", "map", kind="watch", **fields)
    return story


def tell(story: Story, *events: dict[str, Any], process: str = "w") -> Story:
    for one in events:
        story.call(process, "next", kind="watch", gives=one)
    return story


def test_one_call_causes_one_event() -> None:
    story = watched()
    story.call("a", "put", "k", 1)
    tell(story, event(1, 1))
    assert story.reason() == ""
    assert "written at most once" in tell(story, event(1, 2)).reason()


def test_a_call_of_unknown_outcome_causes_at_most_one_event() -> None:
    story = watched()
    story.begin("a", "put", "k", 1)
    story.end("a", UNKNOWN)
    tell(story, event(1, 1))
    assert story.reason() == ""
    assert "written at most once" in tell(story, event(1, 2)).reason()


@pytest.mark.parametrize("revision", [None, 9])
def test_events_come_in_the_order_in_which_calls_followed_one_another(revision: int | None) -> None:
    story = watched()
    story.call("a", "put", "k", 1)
    story.call("b", "put", "k", 2, gives=revision)
    assert "before put" in tell(story, event(2, 9), event(1, 10)).reason()


def test_events_of_overlapping_calls_may_have_any_order() -> None:
    story = watched()
    story.begin("a", "put", "k", 1)
    story.call("b", "put", "k", 2)
    story.end("a")
    assert tell(story, event(2, 9), event(1, 10)).reason() == ""


def test_keys_of_a_partition_have_one_order_and_those_of_others_have_theirs() -> None:
    for partition, wrong in ((0, True), (1, False)):
        story = watched()
        story.call("a", "put", "k", 1)
        story.call("a", "put", "l", 1)
        events = event(1, 9, key="l", partition=partition), event(1, 10, partition=0)
        assert ("before put" in tell(story, *events).reason()) == wrong


def test_any_of_several_equal_writes_may_have_caused_an_event() -> None:
    story = watched()
    story.begin("a", "put", "k", 1)
    story.call("b", "put", "k", 1)
    story.call("b", "put", "k", 2)
    story.end("a")
    tell(story, event(1, 3), event(2, 4), event(1, 5))
    assert story.reason() == ""


def test_each_of_several_equal_events_needs_an_overlapping_call() -> None:
    story = watched()
    story.call("a", "put", "k", 1)
    story.call("a", "put", "k", 2)
    story.call("a", "put", "k", 1)
    story.call("a", "put", "k", 3)
    assert tell(story, event(1, 1), event(2, 2), event(1, 3), event(3, 4)).reason() == ""
    story = watched()
    story.call("a", "put", "k", 1)
    story.call("a", "put", "k", 1)
    story.call("a", "put", "k", 2)
    assert "before put" in tell(story, event(1, 1), event(2, 2), event(1, 3)).reason()


def test_an_increment_of_unknown_outcome_may_have_made_any_number() -> None:
    story = watched()
    story.begin("a", "increment", "k")
    story.end("a", UNKNOWN)
    tell(story, event(7, 1))
    assert story.reason() == ""


def three_puts(**fields: Any) -> Story:
    story = watched(**fields)
    for key, revision in (("k", 1), ("b", 2), ("k", 3)):
        story.call("a", "put", key, revision, gives=revision)
    return story


def test_a_missing_key_is_noticed_if_there_is_one_partition() -> None:
    assert 'missed "b"' in tell(three_puts(), event(1, 1), event(3, 3)).reason()
    events = event(1, 1, partition=4), event(3, 3, partition=4)
    assert tell(three_puts(), *events).reason() == ""
    assert 'missed "b"' in tell(three_puts(pinned=True), *events).reason()


@pytest.mark.parametrize("kind", ["expired", "removed"])
def test_only_present_keys_are_removed(kind: str) -> None:
    story = watched()
    story.call("a", "put", "l", 1, gives=1)
    assert "the key was not there" in tell(story, event(None, 2, kind)).reason()
    story = watched()
    story.call("a", "put", "k", 1, gives=5)
    assert "the key was not there" in tell(story, event(None, 2, kind)).reason()


def test_a_watch_of_one_key_gets_its_events_and_no_others() -> None:
    assert 'watches "b" alone' in tell(three_puts(key="b"), event(1, 1)).reason()
    assert tell(three_puts(key="k"), event(1, 1), event(3, 3)).reason() == ""


def lost(*events: dict[str, Any], infos: int = 1) -> Story:
    """Events that arrive after so many calls of unknown outcome."""
    story = watched()
    for revision in (1, 2, 3):
        story.call("a", "put", "k", revision, gives=revision)
    process = "w"
    for _ in range(infos):
        story.begin(process, "next", kind="watch")
        story.end(process, UNKNOWN)
        process = story.recorder.new_process_name(process)
    return tell(story, *events, process=process)


def test_a_next_of_unknown_outcome_may_have_taken_one_event() -> None:
    for infos, wrong in ((0, True), (1, False)):
        assert ("missed" in lost(event(2, 2), event(3, 3), infos=infos).reason()) == wrong
    for infos, wrong in ((1, True), (2, False)):
        assert ("missed" in lost(event(3, 3), infos=infos).reason()) == wrong


def test_a_missing_event_must_fit_the_place_of_the_lost_call() -> None:
    assert 'missed "k" at revision 2' in lost(event(1, 1), event(3, 3)).reason()


def test_an_unknown_kind_of_event_is_named() -> None:
    story = tell(watched(), event(1, 1, "banana"))
    with pytest.raises(HistoryFormatError, match="unknown kind of event 'banana': one of put, removed"):
        story.verdict()


@pytest.mark.parametrize(
    ("pauses_s", "fields", "is_reported"),
    [
        ([1] * 11, {"silence_ms": 10_000}, True),
        ([1] * 9, {"silence_ms": 10_000}, False),
        ([1] * 6 + [20] + [1] * 6, {"silence_ms": 10_000}, False),
        ([20] + [1] * 11, {"silence_ms": 10_000}, True),
        ([1] * 11, {}, False),
    ],
    ids=["too long", "short", "during an outage", "after an outage", "without a limit"],
)
def test_a_watch_is_reported_if_it_is_silent_while_writes_succeed(
    pauses_s: list[int], fields: dict[str, int], is_reported: bool
) -> None:
    story = watched(**fields)
    for number, pause_s in enumerate([0, *pauses_s], start=1):
        story.now_us += pause_s * 1_000_000
        story.call("a", "put", "k", number, gives=number)
    reason = tell(story, event(1, 1)).reason()
    assert "fell silent" in reason if is_reported else not reason


def test_a_silent_partition_does_not_hide_behind_another() -> None:
    story = watched(silence_ms=10_000)
    for number in range(1, 13):
        story.now_us += 1_000_000
        story.call("a", "put", "k", number, gives=number)
        story.call("a", "put", "other", number, gives=number)
        tell(story, event(number, number, key="other", partition=1))
    assert "fell silent" in tell(story, event(1, 1, partition=0)).reason()
