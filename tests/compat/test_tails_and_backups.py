"""Directories that were killed under load, and backups, open with every acknowledged write.

``tests/fixtures/make_tails.py`` has recorded them with the code of each format. The expected values are the
answers of that code.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
import quorate.blocking
from quorate import blocking
from quorate.primitives.levels import LEVEL_MIN
from tests.compat import mixed_load
from tests.compat.former import take_former_release
from tests.compat.mixed_load import BACKUP_LEVEL, LOGGED, MODULE, STORED
from tests.compat.old_directories import get_peer_address, read_rows_and_unapplied_entries, recover, serving
from tests.fixtures.make_tails import CLUSTERS, RECORDINGS, SINGLE_NODES, TAILS
from tests.helpers import devprocess
from tests.helpers.archives import unpack
from tests.helpers.waiting import GUARD_S, PAUSE_S, wait_until

pytestmark = pytest.mark.cluster

WITH_BACKUP = [name for name, recording in RECORDINGS.items() if recording.level >= BACKUP_LEVEL]
NOTHING_HELD = {"tokens": [], "bound": [], "permits": 5}


def each_of(names: Iterable[str], *, in_every_run: Iterable[str]) -> pytest.MarkDecorator:
    long = pytest.mark.long("releases")
    cases = [name if name in in_every_run else pytest.param(name, marks=long) for name in names]
    return pytest.mark.parametrize("name", cases)


class Archive:
    """An unpacked recording."""

    def __init__(self, name: str, folder: Path) -> None:
        unpack(TAILS / f"{name}.tar.xz", folder)
        self.level = RECORDINGS[name].level
        self.hosts = sorted(folder.glob("n?"))
        self.backup = folder / "backup"
        self._answers = json.loads((folder / "answers.json").read_text())

    def get_acknowledged(self, *rounds: str) -> dict[str, int]:
        """Returns the revision of each key that these rounds have put."""
        return {key: at for key, at in self._answers["acknowledged"].items() if key.startswith(rounds)}

    def check(self, url: str, *, is_restored: bool = False) -> None:
        """Compares the contents with the answers of the code that wrote them. A restored backup has only the
        first round, and its sessions have ended."""
        if is_restored:
            trio.run(self._compare, url, [STORED], {key: NOTHING_HELD[key] for key in self._answers["held"]})
        else:
            trio.run(self._compare, url, [STORED, LOGGED], self._answers["held"])

    async def _compare(self, url: str, rounds: list[str], held: dict[str, Any]) -> None:
        acknowledged = self.get_acknowledged(*rounds)
        with trio.fail_after(GUARD_S):
            async with quorate.connect(url) as client:
                entries = {key: await client.map("data").entry(key) for key in acknowledged}
                assert [key for key, entry in entries.items() if entry is None or entry.value != key] == []
                assert {key: entry.revision for key, entry in entries.items() if entry} == acknowledged
                assert await mixed_load.read(client, self.level, rounds) == self._answers[rounds[-1]]
                # Each program counts its order before its first put.
                assert await client.counter("orders").get() >= len({key.split()[1] for key in acknowledged})
                assert await mixed_load.read_held(client, self.level) == held
                while await client.map("cache").size():  # noqa: ASYNC110  # There is no event for the TTLs.
                    await trio.sleep(PAUSE_S)
                assert (await client.admin("cluster"))["level"] >= LEVEL_MIN


def write_more(url: str) -> dict[str, int]:
    """Runs new sessions, and returns the revisions of their keys."""
    traffic = mixed_load.Traffic(url)
    trio.run(traffic.run, "new", 2)
    return traffic.acknowledged


def check_more(url: str, written: dict[str, int]) -> None:
    with blocking.connect(url) as client:
        assert {key: client.map("data").entry(key).revision for key in written} == written


@pytest.mark.parametrize("name", RECORDINGS)
def test_each_recording_has_acknowledged_writes_as_rows_and_others_only_in_a_tail(
    tmp_path: Path, name: str
) -> None:
    """Otherwise the tests below could pass without a replay, or without a row."""
    archive = Archive(name, tmp_path)
    stores = [read_rows_and_unapplied_entries(store.parent) for store in tmp_path.glob("n?/**/store")]
    rows, entries = map(b"".join, zip(*stores, strict=True))
    stored, logged = archive.get_acknowledged(STORED), archive.get_acknowledged(LOGGED)
    assert stored and logged
    assert [key for key in stored if key.encode() not in rows or key.encode() in entries] == []
    assert [key for key in logged if key.encode() in rows or key.encode() not in entries] == []


@each_of(SINGLE_NODES, in_every_run=["level_1", "level_15", "level_16", "level_17"])
def test_a_killed_node_opens_with_every_acknowledged_write_and_takes_new_ones(
    tmp_path: Path, name: str
) -> None:
    archive = Archive(name, tmp_path)
    (data,) = archive.hosts
    with serving(data, module=MODULE) as url:
        archive.check(url)
        written = write_more(url)
    with serving(data, module=MODULE) as url:
        archive.check(url)
        check_more(url, written)


@each_of(WITH_BACKUP, in_every_run=["level_3", "level_16"])
def test_a_backup_passes_its_check_and_is_restored_whole(tmp_path: Path, name: str) -> None:
    archive, data = Archive(name, tmp_path), tmp_path / "restored"
    for words in (["verify"], ["restore", str(data), "--name", "n1", "--lock-wait", "0"]):
        done = devprocess.quorate("snapshot", words[0], str(archive.backup), *words[1:])
        assert done.returncode == 0, done.stderr
    with serving(data, module=MODULE) as url:
        archive.check(url, is_restored=True)
        check_more(url, write_more(url))


@each_of(CLUSTERS, in_every_run=["cluster_1.2"])
def test_a_killed_cluster_is_recovered_without_loss_and_empty_nodes_join_it(
    tmp_path: Path, name: str
) -> None:
    archive = Archive(name, tmp_path)
    recover(*archive.hosts, module=MODULE)
    with serving(archive.hosts[0], module=MODULE) as url, ExitStack() as stack:
        archive.check(url)
        for joiner in ("n4", "n5"):
            flags = "--join", get_peer_address(url)
            stack.enter_context(serving(tmp_path / joiner, module=MODULE, name=joiner, flags=flags))
        written = write_more(url)
        with blocking.connect(url) as client:
            wait_until(lambda: [node["replicas"] for node in client.admin("cluster")["nodes"]] == [2, 2, 2])
        wait_until(lambda: devprocess.quorate("status", "--replicas", url=url).returncode == 0)
        hashed = devprocess.quorate("status", "--hashes", url=url)
        assert hashed.returncode == 0, hashed.stdout + hashed.stderr
        check_more(url, written)


@pytest.mark.long("releases")
def test_tokens_of_permits_keep_rising_in_a_cluster_that_release_1_3_restored(tmp_path: Path) -> None:
    """That release multiplies the high revisions of a restore, so later tokens must stay as high."""
    unpack(TAILS / "level_16.tar.xz", tmp_path)
    code, data = take_former_release(tmp_path / "release", "1.3"), tmp_path / "restored"
    restore = "snapshot", "restore", str(tmp_path / "backup"), str(data), "--name", "n1", "--lock-wait", "0"
    assert devprocess.quorate(*restore, code=code).returncode == 0
    with serving(data, module=MODULE) as url, quorate.blocking.connect(url) as client:
        with client.semaphore("new") as before:
            client.admin("upgrade")
        with client.semaphore("new") as after:
            assert 2**53 < before.token < after.token
