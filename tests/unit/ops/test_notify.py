"""A node tells its service manager how it is doing, by datagrams to a real socket."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
import trio.testing

from quorate.ops.cli import app
from quorate.ops.nodes.notify import OUTAGE_S, ServiceManager
from quorate.shards.storage.store.directory import StoreDirectory
from tests.helpers.waiting import GUARD_S


@pytest.fixture(params=["path", "abstract"])
def manager(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[socket.socket, str]]:
    """A service manager's socket, and its name in ``NOTIFY_SOCKET``."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.setblocking(False)
        if request.param == "path":
            name = str(tmp_path / "notify")
            listening.bind(name)
        else:
            name = f"@quorate-test-{os.getpid()}-{id(listening)}"
            listening.bind(f"\0{name[1:]}")
        yield listening, name


def received(listening: socket.socket) -> list[str]:
    """All messages that have arrived."""
    found: list[str] = []
    while True:
        try:
            found.append(listening.recv(4096).decode())
        except BlockingIOError:
            return found


async def test_it_reports_what_the_node_waits_for_and_then_that_it_serves(
    manager: tuple[socket.socket, str], autojump_clock: trio.testing.MockClock
) -> None:
    listening, name = manager
    ready, needs = trio.Event(), ["node n2"]
    async with trio.open_nursery() as nursery:
        service = ServiceManager({"NOTIFY_SOCKET": name})
        nursery.start_soon(service.report, ready, lambda: needs[0], lambda: "serving")
        await trio.sleep(2.5)
        assert received(listening) == ["STATUS=waiting for node n2"]
        needs[0] = ""
        ready.set()
        await trio.testing.wait_all_tasks_blocked()
        assert received(listening) == ["READY=1\nSTATUS=serving"]
        needs[0] = "leaders of 3 of its 17 groups"
        await trio.sleep(60)
        assert received(listening) == ["STATUS=waiting for leaders of 3 of its 17 groups"]
        nursery.cancel_scope.cancel()


async def test_a_start_ends_once_only_groups_without_a_quorum_have_held_it_up_for_a_while(
    manager: tuple[socket.socket, str], autojump_clock: trio.testing.MockClock
) -> None:
    listening, name = manager
    serves_others = [True]
    async with trio.open_nursery() as nursery:
        report = ServiceManager({"NOTIFY_SOCKET": name}).report
        nursery.start_soon(report, trio.Event(), lambda: "leaders", str, lambda: serves_others[0])
        for serves_others[0] in (True, False, True):
            await trio.sleep(OUTAGE_S - 1.5)
        assert received(listening) == ["STATUS=waiting for leaders"]
        await trio.sleep(60)
        assert received(listening) == ["READY=1"]
        nursery.cancel_scope.cancel()


async def test_the_watchdog_hears_of_a_busy_loop_but_not_of_one_that_hangs(
    manager: tuple[socket.socket, str],
) -> None:
    listening, name = manager
    ready = trio.Event()
    ready.set()

    async def work() -> None:
        while True:
            time.sleep(0.001)  # noqa: ASYNC251  # Keeps the loop busy, without an idle moment.
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        service = ServiceManager({"NOTIFY_SOCKET": name, "WATCHDOG_USEC": "60000"})
        nursery.start_soon(work)
        nursery.start_soon(service.report, ready, str, lambda: "serving")
        pings = 0
        with trio.fail_after(GUARD_S):
            while pings < 5:
                await trio.lowlevel.checkpoint()
                pings += received(listening).count("WATCHDOG=1")
        time.sleep(0.1)  # noqa: ASYNC251  # The loop hangs.
        assert received(listening) == []
        nursery.cancel_scope.cancel()


@pytest.mark.cluster
@pytest.mark.parametrize(
    ("owner", "code", "message"),
    [
        ("n1", 0, "READY=1\nSTATUS=n1 was removed; to join again, start with an empty directory"),
        ("n2", 1, "STATUS={} is the directory of node 'n2', not of 'n1'"),
    ],
)
def test_systemd_starts_a_node_again_that_failed_but_not_one_that_was_removed(
    owner: str,
    code: int,
    message: str,
    manager: tuple[socket.socket, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    listening, name = manager
    monkeypatch.setenv("NOTIFY_SOCKET", name)
    directory = StoreDirectory.open(tmp_path / "node", owner)
    directory.mark_removed("n1 was removed")
    directory.close()
    node = ("serve", "--name", "n1", "--data", str(tmp_path / "node"), "--listen", "127.0.0.1:1")
    assert app.run(node) == code
    assert received(listening)[-1].partition(": give")[0] == message.format(tmp_path / "node")


async def test_a_line_break_in_a_status_adds_no_field(manager: tuple[socket.socket, str]) -> None:
    listening, name = manager
    await ServiceManager({"NOTIFY_SOCKET": name}).notify(status="opening /data\nMAINPID=1")
    assert received(listening) == ["STATUS=opening /data MAINPID=1"]


async def test_a_service_manager_that_is_gone_does_not_stop_the_node(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    service = ServiceManager({"NOTIFY_SOCKET": str(tmp_path / "none")})
    await service.notify("READY=1")
    await service.notify("WATCHDOG=1")
    assert "".join(capfd.readouterr()).count("cannot be told") == 1


@pytest.mark.parametrize(
    ("environment", "ping_s"),
    [
        ({"WATCHDOG_USEC": "30000000"}, 10.0),
        ({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": str(os.getpid())}, 10.0),
        ({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "1"}, 0.0),  # Meant for the parent.
        ({"WATCHDOG_USEC": "soon"}, 0.0),
        ({}, 0.0),
    ],
)
def test_it_pings_a_watchdog_that_is_meant_for_it(environment: dict[str, str], ping_s: float) -> None:
    assert ServiceManager(environment).ping_s == ping_s
