"""Rules that hold for a restore and for a recovery alike."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from shutil import rmtree

import pytest

import quorate
from quorate.ops.backups import restoring, saving
from quorate.ops.backups.old_locks import OldLocks
from quorate.ops.commands.cluster.recover import recover
from quorate.shards.node.offline.restoring import Wishes
from tests.helpers.replicas import configs, members
from tests.helpers.waiting import guard_each_wait

pytestmark = pytest.mark.cluster


class Site:
    """A cluster of one node, and the place of its backup."""

    def __init__(self, folder: Path) -> None:
        self._configs = configs(folder, "n1", groups=1)
        self.backup = folder / "backup"

    @asynccontextmanager
    async def client(self) -> AsyncIterator[quorate.Client]:
        async with members(self._configs) as replicas, replicas["n1"].client() as client:
            with guard_each_wait():
                yield client

    def run(self, command: str, lock_wait_s: float | None = 0) -> None:
        data = Path(self._configs["n1"].data)
        if command == "recover":
            recover(data, yes=True, lock_wait=lock_wait_s)
        else:
            rmtree(data)
            restoring.restore(self.backup, data, "n1", Wishes(), lock_wait_s=lock_wait_s)


@pytest.mark.parametrize("command", ["restore", "recover"])
async def test_leases_that_are_waited_out_end_with_their_keys(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(OldLocks, "outlast", lambda *_: None)
    site, ttls = Site(tmp_path), (299, 300, 600, 3600)
    async with site.client() as client:
        for space in (client.etcd(), client.kv("kv")):
            for ttl in ttls:
                await space.put(str(ttl), "leader", lease=await space.grant(ttl))
        await client.kv("kv").put("session", "leader", lease=await client.kv("kv").grant())
        await saving.save(client, site.backup)
    for lock_wait_s, kept in ((None, [600, 3600]), (600, [3600])):
        site.run(command, lock_wait_s)
        async with site.client() as client:
            assert await client.kv("kv").get("session") is None
            for space in (client.etcd(), client.kv("kv")):
                assert [ttl for ttl in ttls if await space.get(str(ttl))] == kept


async def numbers(client: quorate.Client) -> dict[str, int]:
    """Takes the next number of each kind."""
    queue = client.queue("queue")
    async with client.lock("lock") as grant, queue.watch() as events:
        await queue.offer("element")
        return {
            "token": grant.token,
            "position": (await anext(events)).key,
            "id": await client.id_generator("ids").next(),
            "revision": await client.map("map").put("key", 1),
            "revision of etcd": await client.etcd().put("key", ""),
        }


async def test_numbers_rise_in_any_sequence_of_restores_and_recoveries(tmp_path: Path) -> None:
    site = Site(tmp_path)
    async with site.client() as client:
        before = await numbers(client)
        await saving.save(client, site.backup)
    for command in ("recover", "recover", "restore", "restore", "recover"):
        site.run(command)
        async with site.client() as client:
            after = await numbers(client) | {
                "id of a later generator": await client.id_generator("new").next()
            }
        assert all(before[kind] < after[kind] < 2**53 for kind in before), (command, before, after)
        before = after
