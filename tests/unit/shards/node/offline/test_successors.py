"""Rules that hold for a restore and for a recovery alike."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from shutil import rmtree

import pytest
import trio

import quorate
from quorate.ops.backups import restoring, saving
from quorate.ops.backups.old_locks import OldLocks
from quorate.ops.commands.cluster.recover import recover
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.attempt_records import PAUSE_MS_MAX
from quorate.router.session.calls import Call
from quorate.router.session.dispatcher import Dispatcher
from quorate.router.slots import slot_of_name
from quorate.shards.engine.jobs.transaction_resolver import TransactionResolver
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers import devprocess
from tests.helpers.replicas import configs, members
from tests.helpers.router_server import until
from tests.helpers.unfinished_attempts import begin_to_set
from tests.helpers.waiting import guard_each_wait

pytestmark = pytest.mark.cluster


class Site:
    """A cluster of one node, and the place of its backup."""

    def __init__(self, folder: Path, groups: int = 1) -> None:
        self._configs = configs(folder, "n1", groups=groups)
        self.backup = folder / "backup"
        self.url = f"quorate://{self._configs['n1'].listen}"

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
            restoring.restore(self.backup, data, "n1", RestoreOptions(), lock_wait_s=lock_wait_s)


@pytest.mark.parametrize("command", ["restore", "recover"])
async def test_leases_that_are_waited_out_end_with_their_keys(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(OldLocks, "wait_for_expiry", lambda *_: None)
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


async def names_in(client: quorate.Client, group: int) -> list[str]:
    shard_map, names = await client.shard_map(), [f"c{at}" for at in range(100)]
    return [name for name in names if shard_map.group(slot_of_name(shard_map.salt, "", name)) == group]


@pytest.mark.interpreted
@pytest.mark.parametrize("command", ["restore", "recover"])
async def test_reservations_follow_their_decisions_and_no_pause_remains(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(TransactionResolver, "take", lambda _, driver: driver.applier.two_phase.due.clear())
    site = Site(tmp_path, groups=2)
    async with site.client() as client:
        (a, c, *_), (b, d, *_) = await names_in(client, 1), await names_in(client, 2)
        for name in (a, b, c, d):
            await client.counter(name).set(1)
        await begin_to_set(client, {a: 2, b: 2}, commits=True)
        await begin_to_set(client, {c: 3, d: 3}, commits=False)
        for group in (1, 2):
            await client.admin("backup", group, 1, "pause", PAUSE_MS_MAX)
        await saving.save(client, site.backup)
    site.run(command)
    async with site.client() as client:
        reads = [quorate.step(client.counter(name).get) for name in (a, b, c, d)]
        assert await client.transact(*reads, across_groups=True) == (2, 2, 1, 1)
    if command == "restore":
        exported = devprocess.quorate("export", a, b, "--snapshot", str(site.backup)).stdout
        assert [line["value"] for line in map(json.loads, exported.splitlines()) if "value" in line] == [2, 2]


@pytest.mark.interpreted
async def test_what_was_prepared_in_the_old_cluster_is_not_committed_in_the_new_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site, start, held, prepared = Site(tmp_path, groups=2), Dispatcher.start, [], trio.Event()

    def holding(dispatcher: Dispatcher, now_ms: int, call: Call) -> Call:
        if held or call.owner is None or call.op != CatalogOp.COMMIT:
            return start(dispatcher, now_ms, call)
        held.append(call)
        prepared.set()
        return call

    async def transact() -> None:
        await program.transact(*[quorate.step(one.increment) for one in counters], across_groups=True)
        done.set()

    monkeypatch.setattr(Dispatcher, "start", holding)
    done = trio.Event()
    async with quorate.connect(site.url) as program, trio.open_nursery() as nursery:
        async with site.client() as client:
            counters = [program.counter((await names_in(client, group))[0]) for group in (1, 2)]
            nursery.start_soon(transact)
            await prepared.wait()
            await saving.save(client, site.backup)
        await until(lambda: program._core.node_requests.failures)
        start(program._core._dispatcher, program._driver.begin(), held[0])
        site.run("restore")
        async with site.client():
            await done.wait()
            assert [await one.get() for one in counters] == [1, 1]
