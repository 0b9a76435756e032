"""Commands that run until interrupted: watches and ``top``."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import AsyncGenerator
from io import StringIO
from typing import Any

import pytest
import trio
from rich.console import Console
from trio.testing import MockClock

from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.output import Format, Live, Row
from quorate.ops.commands.cluster.top import _PAGE_FORMATS
from quorate.ops.commands.cluster.top_page import fit_to_terminal
from quorate.ops.commands.data.following import follow
from quorate.shards.engine.health.rates import build_frame
from tests.helpers.waiting import GUARD_S

LIVE = Live(lambda row: f"n is {row['n']}", ("n",))


async def numbers(up_to: int) -> AsyncGenerator[Row]:
    """Yields ``count`` rows, then waits forever."""
    for n in range(up_to):
        yield {"n": n}
    await trio.sleep_forever()


@pytest.mark.parametrize(
    ("format", "out"),
    [
        ("table", "n is 0\nn is 1\n"),
        ("simple", "0\n1\n"),
        ("jsonl", '{"n": 0}\n{"n": 1}\n'),
        ("json", '[\n  {"n": 0},\n  {"n": 1}\n]\n'),
    ],
)
async def test_rows_are_written_as_they_come(
    capsys: pytest.CaptureFixture[str], format: Format, out: str
) -> None:
    assert await follow(CommonOptions(write=format), LIVE, numbers(5), count=2) == 0
    assert capsys.readouterr().out == out


async def test_json_output_is_complete_even_if_interrupted(
    capsys: pytest.CaptureFixture[str], autojump_clock: MockClock
) -> None:
    assert await follow(CommonOptions(write="json", timeout=0.05), LIVE, numbers(1)) == 0
    assert json.loads(capsys.readouterr().out) == [{"n": 0}]
    assert await follow(CommonOptions(write="json", timeout=0.05), LIVE, numbers(0)) == 0
    assert json.loads(capsys.readouterr().out) == []


async def test_too_few_rows_at_the_time_limit_is_code_4(autojump_clock: MockClock) -> None:
    assert await follow(CommonOptions(timeout=0.05), LIVE, numbers(1), count=2) == 4
    assert await follow(CommonOptions(timeout=0.05), LIVE, numbers(2), count=2) == 0


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
async def test_a_signal_stops_a_watch_cleanly(number: signal.Signals, code: int) -> None:
    async def rows() -> AsyncGenerator[Row]:
        os.kill(os.getpid(), number)
        yield {"n": 0}
        await trio.sleep_forever()

    with trio.fail_after(GUARD_S):
        assert await follow(CommonOptions(), LIVE, rows()) == code


def group(number: int, role: str, *, term: int = 1, commit: int = 10, applied: int = 10) -> dict[str, Any]:
    return {
        "group": number,
        "role": role,
        "term": term,
        "commit": commit,
        "applied": applied,
        "sessions": 2,
        "slots": 64,
    }


NODES = [{"node": n, "name": f"n{n}", "client": f"h:{n}"} for n in (1, 2)]


def status(*groups: dict[str, Any]) -> dict[str, Any]:
    return {"cluster": "c1", "groups": list(groups)}


def test_rates_are_of_committed_entries_and_counted_for_the_leader() -> None:
    before = {1: status(group(1, "leader", commit=10)), 2: status(group(1, "follower", commit=9))}
    follower = group(1, "follower", commit=28, applied=25)
    now = {1: status(group(1, "leader", commit=30, applied=30)), 2: status(follower)}
    shown = build_frame(NODES, now, before, 2.0)
    group_1 = shown["groups"][0]
    assert (shown["entries_s"], group_1["entries_s"], group_1["behind"]) == (10.0, 10.0, 5)
    assert [(node["leads"], node["entries_s"]) for node in shown["nodes"]] == [(1, 10.0), (0, None)]


def test_of_two_leaders_the_one_with_the_later_term_is_shown() -> None:
    statuses = {1: status(group(1, "leader", term=3)), 2: status(group(1, "leader", term=4))}
    shown = build_frame(NODES, statuses, None, 0)
    assert (shown["groups"][0]["leader"], shown["groups"][0]["term"]) == ("n2", 4)


def test_a_silent_node_is_shown_as_down() -> None:
    shown = build_frame(NODES, {2: status(group(1, "follower"))}, None, 0)
    assert [node["up"] for node in shown["nodes"]] == [False, True]
    assert shown["groups"][0]["leader"] is None
    page = _PAGE_FORMATS.line(shown)
    assert "nodes 1 of 2 up   groups 0 of 1 led" in page


@pytest.mark.parametrize(("width", "height"), [(200, 60), (80, 24), (80, 16), (50, 16)])
def test_a_page_fits_into_the_terminal_and_begins_with_what_matters(width: int, height: int) -> None:
    statuses = {1: status(*(group(number, "leader") for number in range(16))), 2: status()}
    client = {"session": "0123456789ab", "what": "", "name": "worker/4711", "host": "10.0.0.7", "user": ""}
    lock = {"type": "lock", "namespace": "", "name": "nightly " + "long " * 40, "key": None}
    shown = {
        **build_frame(NODES, statuses, None, 0),
        "health": [{"weight": "warning", "text": f"Trouble {at}.", "more": "Do " * 50} for at in range(9)],
        "waiting": [{**lock, "holders": [client], "waiting": [client] * 5}] * 9,
        "slow": [],
    }
    console = Console(file=StringIO(), width=width, height=height, highlight=False)
    with console.capture() as capture:
        console.print(fit_to_terminal(console, shown))
    lines = capture.get().splitlines()
    assert len(lines) <= height
    assert max(map(len, lines)) <= width
    assert lines[0].startswith("AT RISK   nodes 2 of 2 up")
    assert lines[1].startswith("- Trouble 0.")
    assert any(line.startswith("group   leader") for line in lines)
    if height >= 24:
        assert any("held by worker/4711 0123456789ab"[: width - 50] in line for line in lines)


def test_a_cluster_without_answers_can_be_shown() -> None:
    shown = build_frame(NODES, {}, None, 0)
    assert "nodes 0 of 2 up" in _PAGE_FORMATS.line(shown)
    assert _PAGE_FORMATS.simple is not None
    assert _PAGE_FORMATS.simple(shown).count("\n") == 1


@pytest.mark.parametrize(
    ("counts", "rate"), [((30, 50), 30), ((30, 0), 10), ((30, None), 10), ((None, 50), None)]
)
def test_reads_add_up_over_replicas_despite_restarts_and_older_releases(
    counts: tuple[int | None, ...], rate: int | None
) -> None:
    def survey(*reads: int | None) -> dict[int, Any]:
        return {
            node: status(group(1, role) | ({} if count is None else {"reads": count}))
            for node, role, count in zip((1, 2), ("leader", "follower"), reads, strict=True)
        }

    assert build_frame(NODES, survey(*counts), survey(10, 10), 2.0)["groups"][0]["reads_s"] == rate
