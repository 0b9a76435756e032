"""The checker finds a grant that came before the time that ``remaining()`` had promised to another holder."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.bench.verify.checker.check import check
from quorate.bench.verify.checker.page import render_page
from quorate.bench.verify.checker.record import HistoryFormatError, parse
from quorate.bench.verify.processes.recorder import Counts, LiveRecorder
from quorate.bench.verify.workloads.recording import RecordingClient
from tests.helpers.checker_story import Story
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

Asked = tuple[Any, ...]
CONFLICTS: list[tuple[str, Asked, Asked]] = [
    ("lock", ("acquire",), ("try_acquire",)),
    ("election", ("campaign",), ("campaign",)),
    ("group", ("join", "m"), ("join", "m")),
    ("semaphore", ("acquire",), ("acquire",)),
    ("read_write_lock", ("read",), ("write",)),
    ("read_write_lock", ("write",), ("read",)),
]


def lost_early(kind: str, asked: Asked, **more: Any) -> Story:
    """A holder that is promised 5 s, and then learns that it has lost its grant."""
    story, left = Story(kind), [5.0]
    story.call("a", *asked, gives=1, **more)
    story.recorder.follow(kind, "x", 1, lambda: left[0])
    left[0] = 0.0
    story.recorder.expire(kind, "x", 1)
    return story


@pytest.mark.parametrize(("kind", "first", "second"), CONFLICTS)
def test_a_grant_before_the_promised_time_is_a_violation(kind: str, first: Asked, second: Asked) -> None:
    story = lost_early(kind, first)
    story.call("b", *second, gives=2)
    assert story.blamed() == f"{second[0]} 2"
    assert "ms before the time that remaining() had promised for token 1" in story.reason()
    assert "remaining()" in render_page(story.verdict(), story.verdict().worst(), "history")


@pytest.mark.parametrize(("kind", "first", "second"), CONFLICTS)
@pytest.mark.parametrize("lets_go", [False, True])
def test_the_promise_ends_with_its_time_or_a_release(
    kind: str, first: Asked, second: Asked, lets_go: bool
) -> None:
    story = lost_early(kind, first)
    story.begin("b", *second)
    if lets_go:
        story.begin("a", "resign" if kind == "election" else "release", 1)
    else:
        story.now_us += 5_000_000
    story.end("b", 2)
    assert story.reason() == ""


def test_grants_that_exclude_no_holder_keep_the_promise() -> None:
    group, readers = lost_early("group", ("join", "m")), lost_early("read_write_lock", ("read",))
    group.call("b", "join", "other", gives=2)
    readers.call("b", "read", gives=2)
    writer = lost_early("read_write_lock", ("write",))
    writer.call("a", "downgrade", 1, gives=True)
    writer.call("b", "read", gives=2)
    assert [story.reason() for story in (group, readers, writer)] == ["", "", ""]


def test_promised_permits_count_against_the_present_limit() -> None:
    story = lost_early("semaphore", ("acquire",), permits=2)
    story.call("b", "acquire", gives=2)
    story.call("c", "resize", 3)
    story.call("c", "acquire", gives=3)
    story.call("c", "release", 3, gives=True)
    story.call("c", "resize", 2)
    assert story.reason() == ""
    story.call("c", "acquire", gives=4)
    assert story.blamed() == "acquire 4"


def test_a_renewed_promise_counts() -> None:
    story = Story("lock")
    story.call("a", "acquire", gives=1)
    left = [1.0]
    story.recorder.follow("lock", "x", 1, lambda: left[0])
    story.now_us += 5_000_000
    story.call("c", "holder", gives={"token": 1})
    left[0] = 0.0
    story.recorder.expire("lock", "x", 1)
    story.call("b", "acquire", gives=2)
    assert story.blamed() == "acquire 2"


async def test_recorded_clients_show_a_session_that_ends_too_early() -> None:
    lines: list[str] = []
    recorder, group = LiveRecorder(lines.append, lambda: 0, Counts(), "lock"), Group()
    ports = [LocalPort(group), LocalPort(group)]
    near, far = (
        RecordingClient("", port, recorder, f"c{at}", ["x"], recorder.on_granted)
        for at, port in enumerate(ports)
    )
    await near.lock("x").acquire()
    ports[0].lose()
    await far.lock("x").acquire()
    worst = check(parse(lines)).worst()
    assert worst is not None and worst.check == "promise"
    assert "returned 10000 ms before" in worst.reason


def test_a_promised_time_is_a_whole_number() -> None:
    story = Story("lock")
    story.begin("a", "expire", 1, until_us="soon")
    with pytest.raises(HistoryFormatError, match="'until_us' must be a whole number"):
        story.history()
