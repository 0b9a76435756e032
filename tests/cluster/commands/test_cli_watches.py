"""Commands that print changes as they happen, each in its own process, against real nodes."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from quorate.testing import Node
from tests.helpers.devprocess import COMMAND, Run, environment, limit
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


class Follower:
    """A running command that prints JSON lines."""

    def __init__(self, node: Node, *arguments: str) -> None:
        self.process = subprocess.Popen(
            [*COMMAND, *arguments, "-w", "jsonl"],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=environment(QUORATE_URL=node.url),
        )

    def line(self) -> dict[str, Any]:
        """Waits for the next line."""
        assert self.process.stdout is not None
        row: dict[str, Any] = json.loads(self.process.stdout.readline())
        return row

    def end(self, number: signal.Signals = signal.SIGINT) -> tuple[int, str]:
        """Stops it with a signal. Returns its exit code and standard error."""
        if self.process.poll() is None:
            self.process.send_signal(number)
        _, errors = self.process.communicate(timeout=GUARD_S)
        return self.process.returncode, errors


@pytest.fixture
def follow(node: Node) -> Iterator[Callable[..., Follower]]:
    """Starts followers, and stops them after the test."""
    with ExitStack() as ends:

        def start(*arguments: str) -> Follower:
            follower = Follower(node, *arguments)
            ends.callback(follower.end)
            return follower

        yield start


def rows(out: str) -> list[tuple[str, Any, Any]]:
    events = [json.loads(line) for line in out.splitlines()]
    return [(row["kind"], row["key"], row["value"]) for row in events]


def test_a_watch_prints_changes_in_order_and_continues_from_its_position(
    run: Run, follow: Callable[..., Follower]
) -> None:
    run("map", "put", "m", "there", "0")
    watch = follow("map", "watch", "m", "--initial", "--previous")
    assert watch.line()["kind"] == "listed"
    position = None
    while position is None:  # There is none until all partitions are listed.
        run("map", "put", "m", "there", "0")
        position = watch.line()["position"]
    for words in (("put", "m", "k", "1"), ("put", "m", "k", "[2]"), ("remove", "m", "k")):
        run("map", *words)
    events = [watch.line() for _ in range(3)]
    assert [(one["kind"], one["value"], one["previous"]) for one in events] == [
        ("put", 1, None),
        ("put", [2], 1),
        ("removed", None, [2]),
    ]
    assert events[0]["revision"] < events[1]["revision"] < events[2]["revision"]
    code, said = watch.end()
    assert code == 130
    assert said.startswith("position: ")
    again = run("map", "watch", "m", "--position", events[0]["position"], "--count", "2", "-w", "jsonl")[1]
    assert rows(again) == [("put", "k", [2]), ("removed", "k", None)]
    run("map", "put", "m", "new", "3")
    later = run("map", "watch", "m", "--position", said.split()[1], "--count", "1", "-w", "jsonl")[1]
    assert rows(later) == [("put", "new", 3)]


def test_a_watch_filters_by_key_or_prefix(run: Run) -> None:
    _, out, _ = run("map", "put", "chosen", "k", "0", "--show-position", "-w", "jsonl")
    position = json.loads(out)["position"]
    for key in ("b/2", "a/1", "b/1", "a/2"):
        run("map", "put", "chosen", key, "1")
    watch = ("map", "watch", "chosen", "--position", position, "-w", "simple")

    def changed(*options: str) -> list[str]:
        return sorted(line.split("\t")[1] for line in run(*watch, *options)[1].splitlines())

    assert changed("--prefix", "a/", "--count", "2") == ["a/1", "a/2"]
    assert changed("--key", "b/1", "--count", "1") == ["b/1"]
    assert changed("--prefix", "c/", *limit("500ms")) == []
    assert run(*watch, "--key", "x", "--prefix", "y")[0] == 2
    assert run(*watch, "--prefix", "7", "--key-as", "int")[0] == 2
    assert run(*watch, "--initial")[0] == 2


@pytest.mark.parametrize(
    ("change", "watch", "event"),
    [
        (("set", "add", "w", "x"), ("set", "watch", "w"), ("listed", "x", None)),
        (("value", "set", "wv", "7"), ("value", "watch", "wv"), ("listed", None, 7)),
        (("queue", "offer", "wq", "job"), ("queue", "watch", "wq"), ("listed", 0, "job")),
    ],
)
def test_other_types_are_watched_too(
    run: Run, change: tuple[str, ...], watch: tuple[str, ...], event: tuple[str, Any, Any]
) -> None:
    run(*change)
    assert rows(run(*watch, "--initial", "--count", "1", "-w", "jsonl")[1]) == [event]


def test_a_watch_of_a_list_prints_indexes(run: Run, follow: Callable[..., Follower]) -> None:
    run("list", "append", "wl", "a")
    _, out, _ = run("list", "get", "wl", "0", "--show-position", "-w", "jsonl")
    run("list", "append", "wl", "b")
    run("list", "set", "wl", "0", "c")
    watch = ("list", "watch", "wl", "--position", json.loads(out)["position"], "--count", "2", "-w", "jsonl")
    assert rows(run(*watch)[1]) == [("inserted", 1, "b"), ("put", 0, "c")]


@pytest.mark.parametrize("position", ["", "x", "AfsKwSNBLIOyz"])
def test_a_bad_position_is_a_usage_error(run: Run, position: str) -> None:
    code, out, err = run("map", "watch", "m", "--position", position)
    assert (code, out, err.count("\n")) == (2, "", 1)


def test_deleting_a_primitive_ends_its_watch(run: Run, follow: Callable[..., Follower]) -> None:
    run("set", "add", "doomed", "x")
    watch = follow("set", "watch", "doomed", "--initial")
    watch.line()
    assert run("primitive", "delete", "doomed") == (0, "", "")
    assert watch.process.wait(timeout=GUARD_S) == 1
    assert "deleted" in watch.end()[1]


def test_observe_prints_the_leader_and_each_new_one(run: Run, follow: Callable[..., Follower]) -> None:
    observer = follow("election", "observe", "e")
    assert observer.line()["leader"] is None
    assert run("election", "run", "e", "--data", "one", "--", "true")[0] == 0
    assert run("election", "run", "e", "--data", "two", "--", "true")[0] == 0
    events = [observer.line() for _ in range(4)]
    assert [one["leader"] for one in events] == ["one", None, "two", None]
    assert events[0]["term"] < events[2]["term"]
    assert observer.end(signal.SIGTERM) == (143, "")
