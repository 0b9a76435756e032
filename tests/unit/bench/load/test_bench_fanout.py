"""When events have reached all watchers."""

from __future__ import annotations

import resource
import time
from pathlib import Path

import msgspec
import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from quorate.bench.load.runs.fanout import Board, ensure_open_file_limit
from quorate.bench.load.runs.recording import LoadFailed
from quorate.bench.load.runs.results import Load, Shape
from quorate.bench.load.runs.shapes import describe_shared
from quorate.bench.load.targets.capacity import RateSearch

pytestmark = pytest.mark.long("laboratory")


@given(st.integers(1, 5), st.lists(st.tuples(st.integers(0, 4), st.integers(1, 4)), max_size=40))
def test_an_event_has_arrived_when_the_last_watcher_has_received_it(
    watchers: int, packets: list[tuple[int, int]]
) -> None:
    board, had = Board(watchers), [0] * watchers
    for number, events in packets:
        at = number % watchers
        had[at] += events
        began = time.perf_counter()
        known = len(board.arrival_times)
        board.receive(at, events)
        assert len(board.arrival_times) == min(had)
        assert all(moment >= began for moment in board.arrival_times[known:])
    assert list(board.arrival_times) == sorted(board.arrival_times)


async def test_a_wait_for_events_ends_when_all_watchers_have_them() -> None:
    board = Board(2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(board.until, 2)
        await trio.testing.wait_all_tasks_blocked()
        board.receive(0, 2)
        board.receive(1)
        await trio.testing.wait_all_tasks_blocked()
        assert len(nursery.child_tasks) == 1
        board.receive(1)
    with pytest.raises(LoadFailed, match="watchers received more than the 1 events that were written"):
        await board.until(1)


def test_a_fanout_of_an_older_file_has_a_thousand_watchers() -> None:
    older = msgspec.json.decode(b'{"workload": "fanout", "callers": 1}', type=Shape)
    assert older == Shape(workload="fanout", callers=1, watchers=1000, idle_watchers=0)
    assert describe_shared([older]) == "3 nodes, 1,000 keys, 128 B, 16 groups, 1,000 watchers, 1 caller"


def test_a_search_compares_the_rate_with_puts_rather_than_events() -> None:
    load = Load(operations=1000, seconds=1.0, p50_ms=1.0, p90_ms=1.0, p99_ms=1.0, longest_ms=1.0)
    search = RateSearch(20.0, {10.0: load, 20.0: load}, operations_each=100)
    assert (search.highest_passing, search.lowest_failing) == (10.0, 20.0)


def test_too_many_open_files_are_refused() -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard == resource.RLIM_INFINITY:
        pytest.skip("there is no limit here")
    Board(1000)
    with pytest.raises(LoadFailed, match=rf"open files are needed, {hard} are allowed: raise ulimit -n"):
        ensure_open_file_limit(int(Path("/proc/sys/fs/nr_open").read_text()) + 1)
