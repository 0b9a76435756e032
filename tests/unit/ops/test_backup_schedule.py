"""Scheduled backups: one node saves each of them, and another one goes on when that node is gone."""

from __future__ import annotations

import os
import select
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing
from structlog.testing import capture_logs

from quorate.ops.backups import restoring
from quorate.ops.backups.plan import Plan, parse_plan
from quorate.ops.backups.retention import backups_in
from quorate.ops.backups.schedule import POLL_S, RETRY_S, Schedule, is_due
from quorate.ops.cli.exits import Failure
from quorate.primitives.errors import Code
from quorate.primitives.wire.records import Internal, decode_record
from quorate.router.tls.certificates import Tls
from quorate.shards.replica.system.state import Setting
from quorate.testing import Node
from tests.helpers.waiting import GUARD_S

PLAN = Plan(Path("/backups"), every_s=3600.0)


class Leader:
    """A node that leads group 0, whose log is this object."""

    def __init__(self) -> None:
        self.settings: dict[str, Any] = {}
        self.leads_cluster = True
        self.follows_cluster = False
        self.connected_names: set[str] = set()
        self.ended = trio.Event()

    async def log(self, record: bytes) -> int:
        decoded = decode_record(record)
        assert isinstance(decoded, Internal)
        name, value = decoded.args
        self.settings[name] = value
        if value["ended"] is not None:
            self.ended.set()
        return Code.OK


class Follower:
    """A node that does not lead group 0."""

    def __init__(self) -> None:
        self.settings: dict[str, Any] = {}
        self.connected_names: set[str] = set()
        self.follows_cluster = True
        self.was_asked = trio.Event()

    @property
    def leads_cluster(self) -> bool:
        self.was_asked.set()
        return False

    async def log(self, record: bytes) -> int:
        raise AssertionError(record)


def last(**fields: Any) -> dict[str, Any]:
    return {"node": "n1", "began": 1000.0, "ended": 1010.0, "error": None, **fields}


def test_the_next_backup_is_due_after_the_interval_or_when_its_node_is_gone() -> None:
    assert is_due(PLAN, None, 0.0, "n2", set())
    assert not is_due(PLAN, last(), 4599.0, "n2", {"n1"})
    assert is_due(PLAN, last(), 4600.0, "n2", {"n1"})
    under_way = last(ended=None)
    assert not is_due(PLAN, under_way, 1e9, "n2", {"n1"})
    assert is_due(PLAN, under_way, 1001.0, "n2", {"n3"})
    assert is_due(PLAN, under_way, 1001.0, "n1", {"n2"})  # It has started again.
    failed = last(error="no space")
    assert not is_due(PLAN, failed, 1009.0 + RETRY_S, "n1", set())
    assert is_due(PLAN, failed, 1010.0 + RETRY_S, "n1", set())


def test_a_plan_is_one_line() -> None:
    assert parse_plan("/var/my backups every 6h keep 3") == Plan(Path("/var/my backups"), 21600.0, 3)
    assert parse_plan("/var/backups") == Plan(Path("/var/backups"), 86400.0, 7)
    for wrong in ("", "backups", "/b every 1s", "/b every day", "/b keep 0", "/b keep some"):
        with pytest.raises(Failure, match="expected 'DIR every 24h keep 7'"):
            parse_plan(wrong)


@pytest.mark.parametrize(
    "name", ["b every 6 hours", "b Every 1h", "b keep 30 copies", "b every=6h", "b every six hours", "b,"]
)
def test_a_mistyped_schedule_is_no_directory_unless_a_slash_ends_it(name: str) -> None:
    with pytest.raises(Failure, match="end it with a slash"):
        parse_plan(f"/var/{name} keep 3")
    assert parse_plan(f"/var/{name}/ keep 3") == Plan(Path("/var", name), keep=3)


@pytest.mark.parametrize("path", ["/files to keep", "/of every single node", "/we keep 7 copies/quorate"])
def test_a_directory_may_have_the_words_of_a_schedule(path: str) -> None:
    assert parse_plan(path).directory == Path(path)


async def test_a_node_warns_at_its_start_that_it_could_not_write_backups(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with capture_logs() as logged:
        for directory in (tmp_path / "file" / "backups", tmp_path / "new" / "backups"):
            follower = Follower()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(Schedule(Plan(directory), "n1", "127.0.0.1:1", follower).run)
                await follower.was_asked.wait()
                nursery.cancel_scope.cancel()
    assert [line.get("directory") for line in logged] == [str(tmp_path / "file" / "backups")]


@pytest.mark.cluster
async def test_the_leader_saves_a_backup_and_notes_the_outcome(node: Node, tmp_path: Path) -> None:
    leader, plan = Leader(), Plan(tmp_path / "new" / "backups", keep=1)
    schedule = Schedule(plan, "n1", node.address, leader)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(schedule.run)
        with trio.fail_after(120):
            await leader.ended.wait()
        nursery.cancel_scope.cancel()
    outcome = leader.settings[Setting.BACKUP]
    assert (outcome["node"], outcome["error"], outcome["saved"]) == ("n1", None, outcome["began"])
    assert [str(path) for path in backups_in(plan.directory)] == [outcome["path"]]
    assert restoring.verify(Path(outcome["path"])).size == outcome["bytes"]


async def test_a_backup_whose_process_cannot_start_is_noted_as_failed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shutil, "which", lambda name: str(tmp_path / "none"))
    leader = Leader()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(Schedule(Plan(tmp_path / "backups"), "n1", "127.0.0.1:1", leader).run)
        with trio.fail_after(60):
            await leader.ended.wait()
        nursery.cancel_scope.cancel()
    assert "cannot start another process: no such file" in leader.settings[Setting.BACKUP]["error"]


@pytest.mark.cluster
async def test_a_backup_that_holds_up_the_next_one_is_noted_as_overdue(tmp_path: Path) -> None:
    """The backup opens a pipe that nobody writes to, as if a file server did not answer."""
    os.mkfifo(tmp_path / "ca")
    leader = Leader()
    schedule = Schedule(Plan(tmp_path, every_s=0.1), "n1", "127.0.0.1:1", leader, Tls(tmp_path / "ca"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(schedule.run)
        with trio.fail_after(GUARD_S):
            while not leader.settings.get(Setting.BACKUP, {}).get("error"):  # noqa: ASYNC110
                await trio.sleep(0.05)
        nursery.cancel_scope.cancel()
    noted = leader.settings[Setting.BACKUP]
    assert "has not ended within its interval" in noted["error"]
    assert not is_due(PLAN, noted, noted["began"] + 1e6, "n2", {"n1"})


@pytest.mark.parametrize(
    ("age_s", "fields", "has_leader", "is_noted"),
    [
        (None, {}, True, True),
        (3600, {}, True, True),
        (3600, {"ended": None}, True, True),
        (3600, {}, False, False),
        (3600, {"error": "no space"}, True, False),
        (60, {}, True, False),
    ],
)
def test_a_backup_that_the_leader_does_not_begin_is_noted_as_failed(
    monkeypatch: pytest.MonkeyPatch,
    age_s: int | None,
    fields: dict[str, Any],
    has_leader: bool,
    is_noted: bool,
) -> None:
    async def can_write(*_: object, **__: object) -> bool:
        return True  # The clock would not wait for a thread.

    monkeypatch.setattr(trio.to_thread, "run_sync", can_write)
    node = Leader()
    node.leads_cluster, node.follows_cluster = False, has_leader
    if age_s is not None:
        node.settings[Setting.BACKUP] = last(began=time.time() - age_s, saved=7.0, **fields)

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Schedule(PLAN, "n2", "127.0.0.1:1", node).run)
            await trio.sleep(RETRY_S - POLL_S)
            assert not node.ended.is_set(), "the leader has time to begin"
            await trio.sleep(RETRY_S)
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    assert node.ended.is_set() is is_noted
    if is_noted:
        noted = node.settings[Setting.BACKUP]
        assert "give every node the same `backup`" in noted["error"]
        assert noted["saved"] == (None if age_s is None else 7.0)


def test_a_time_from_a_wrong_clock_does_not_suspend_the_backups() -> None:
    assert is_due(PLAN, last(began=4e9, ended=4e9), 1000.0, "n1", set())
    assert is_due(PLAN, last(ended=4e9, error="no space"), 1000.0, "n1", set())
    assert not is_due(PLAN, last(), 990.0, "n2", set())


NODE = """
import sys, trio
from pathlib import Path
from quorate.ops.backups.plan import Plan
from quorate.ops.backups.schedule import Schedule
from quorate.router.tls.certificates import Tls
from tests.unit.ops.test_backup_schedule import Leader
folder = Path(sys.argv[1])
trio.run(Schedule(Plan(folder), "n1", sys.argv[2], Leader(), Tls(folder / "ca")).run)
"""


@pytest.mark.cluster
def test_a_backup_that_hangs_ends_when_its_node_is_killed(node: Node, tmp_path: Path) -> None:
    """The backup reads a pipe that stays empty, as if a file server did not answer."""
    os.mkfifo(tmp_path / "ca")
    command = [sys.executable, "-c", NODE, str(tmp_path), node.address]
    with subprocess.Popen(command, cwd=Path(__file__).parents[3]) as saver:
        try:
            pipe = (tmp_path / "ca").open("wb")  # Returns when the backup has opened it.
        finally:
            saver.kill()
    with pipe:
        readers_gone = select.poll()
        readers_gone.register(pipe, select.POLLERR)
        assert readers_gone.poll(GUARD_S * 1000)


@pytest.mark.parametrize(("mode", "is_warned"), [(0o666, False), (0o444, True)])
async def test_a_node_warns_at_once_if_it_cannot_lock_a_writable_directory(
    mode: int, is_warned: bool
) -> None:
    user, node = os.getuid(), Follower()
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, capture_logs() as logs:
        await trio.Path(folder).chmod(0o777)
        await (lock := trio.Path(folder, "lock")).touch()
        await lock.chmod(mode)
        os.setreuid(user or 65534, -1)  # Root may write everything.
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(Schedule(Plan(Path(folder)), "n1", "", node).run)
                await node.was_asked.wait()
                nursery.cancel_scope.cancel()
        finally:
            os.setreuid(user, -1)
    assert [one["event"] for one in logs] == ["this node cannot write backups"] * is_warned
