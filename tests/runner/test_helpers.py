"""The shared helpers keep tests independent of each other and of the host's speed."""

import socket

import pytest
import trio

from tests.helpers import ports
from tests.helpers.progress import as_if_quick, without_progress
from tests.helpers.waiting import GUARD_S, guard_each_wait, wait_for_count


async def test_bulk_work_may_outlast_the_guard(autojump_clock):
    async def work():
        for _ in range(5):
            await trio.sleep(GUARD_S / 2)

    with guard_each_wait():
        await work()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(work)


async def test_background_tasks_do_not_hide_a_hang(autojump_clock, nursery):
    for step in range(10):
        nursery.start_soon(trio.sleep, step * GUARD_S / 2)
    with pytest.raises(trio.TooSlowError), guard_each_wait():
        await trio.sleep(2 * GUARD_S)


async def test_a_count_that_stops_rising_fails_the_wait(autojump_clock):
    with pytest.raises(trio.TooSlowError):
        await wait_for_count(lambda: 1, 2)


def test_a_port_stays_reserved_while_its_server_is_down(monkeypatch):
    port = ports.free_port(1)
    socket.create_server(("127.0.0.1", port)).close()
    monkeypatch.setattr(ports, "_candidates", iter([port - 1]))
    with pytest.raises(OSError, match="ports are free"):
        ports.free_port(1)


def test_only_progress_lines_are_dropped():
    error = "quorate: no answer within 2 s\n"
    assert without_progress(f"1 of 4 groups saved\n{error}quorate: 7 rows verified\n") == error


def test_a_slow_command_reads_like_a_quick_one():
    slow = "0 of 4096 slots moved\nquorate: waiting: group 6 has no leader\n3 of 4 leaderships moved\ndone\n"
    assert as_if_quick(slow) == "done\n"
