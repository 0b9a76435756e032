"""No generated number repeats under one name: each kind of number, after each event that loses state."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import pytest

import quorate
from quorate.ops.backups import restoring, saving
from quorate.ops.commands.cluster.recover import recover
from quorate.primitives.levels import LEVEL
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers.archives import unpack
from tests.helpers.generated_numbers import NUMBERS, assert_rising, delete, export, generate, load, suffix
from tests.helpers.replicas import configs, members
from tests.helpers.waiting import guard_each_wait

pytestmark = pytest.mark.cluster
FIXTURES: Final = Path(__file__).parents[2] / "fixtures"


class Site:
    """A cluster of one node, which can lose its latest writes."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        self._configs = configs(folder, "n1", groups=2)
        self.data, self._saved = Path(self._configs["n1"].data), folder / "saved"

    @asynccontextmanager
    async def client(self) -> AsyncIterator[quorate.Client]:
        async with members(self._configs) as replicas, replicas["n1"].client() as client:
            with guard_each_wait():
                yield client

    async def save(self, event: str) -> None:
        if event == "recover":
            shutil.copytree(self.data, self._saved)
        else:
            async with self.client() as client:
                await saving.save(client, self._saved)

    def go_back(self, event: str) -> None:
        shutil.rmtree(self.data)
        if event == "recover":
            shutil.copytree(self._saved, self.data)
            recover(self.data, yes=True, lock_wait=0)
        else:
            restoring.restore(self._saved, self.data, "n1", RestoreOptions(), lock_wait_s=0)


@pytest.mark.parametrize("deleted", ["primitives", "namespace"])
async def test_numbers_rise_after_a_deletion_and_a_new_name_starts_with_the_first(
    deleted: str, tmp_path: Path
) -> None:
    async with Site(tmp_path).client() as client:
        before = await generate(client, "", times=3)
        for _ in range(2):
            if deleted == "namespace":
                assert await client.delete_namespace("") == len(NUMBERS)
            else:
                await delete(client, "")
            after = await generate(client, "")
            assert_rising(before, after)
            before = after
        new = await generate(client, "new ")
        firsts = {f"new {kind}": number.first for kind, number in NUMBERS.items() if number.first is not None}
        assert {name: new[name] for name in firsts} == firsts
        assert (await client.work_queue("task id").stats()).submitted == 1


@pytest.mark.parametrize("event", ["restore", "recover"])
async def test_numbers_rise_after_writes_are_lost(event: str, tmp_path: Path) -> None:
    site, prefixes = Site(tmp_path), ("saved ", "deleted ", "later ")
    async with site.client() as client:
        await generate(client, "saved ", "deleted ")
        await delete(client, "deleted ")
    await site.save(event)
    async with site.client() as client:
        before = await generate(client, *prefixes, times=2)
    for _ in range(2):
        site.go_back(event)
        async with site.client() as client:
            after = await generate(client, *prefixes)
            assert (await client.work_queue("saved task id").stats()).submitted == 2
        assert_rising(before, after)
        before = after


async def test_numbers_rise_after_an_import(tmp_path: Path) -> None:
    async with Site(tmp_path / "old").client() as client:
        before = await generate(client, "", times=3)
        exported = await export(client)
    async with Site(tmp_path / "new").client() as client:
        for _ in ("into a new cluster", "in place of later primitives"):
            await load(client, exported)
            after = await generate(client, "", times=2)
            assert [entry.index async for entry in client.log("log index").read()][:3] == [0, 1, 2]
            assert_rising({name: n + (name == "log index") for name, n in before.items()}, after)
            before = after


@pytest.mark.parametrize("is_restored", [False, True])
async def test_numbers_of_deleted_names_rise_after_an_import(is_restored: bool, tmp_path: Path) -> None:
    old = Site(tmp_path / "old")
    async with old.client() as client:
        before = await generate(client, "", "live ", times=2)
        await delete(client, "")
        await delete(client, "live ")
    if is_restored:
        await old.save("restore")
        async with old.client() as client:
            before = await generate(client, "", "live ")
        old.go_back("restore")
    async with old.client() as client:
        exported = await export(client)
    async with Site(tmp_path / "between").client() as client:
        for _ in range(2):
            await load(client, exported)
            assert await export(client) == exported
        assert [listing async for listing in client.primitives()] == []
    async with Site(tmp_path / "new").client() as client:
        await generate(client, "live ")
        await load(client, exported)
        after = await generate(client, "", "live ")
        assert_rising(before, after)
        assert await client.log("live log index").size() == 2
        assert (await client.work_queue("live task id").stats()).submitted == 2
        await load(client, exported)
        assert_rising(after, await generate(client, "", "live "))
        new = await generate(client, "new ")
        firsts = {f"new {kind}": number.first for kind, number in NUMBERS.items() if number.first is not None}
        assert {name: new[name] for name in firsts} == firsts


async def test_a_name_keeps_its_numbers_if_its_partitions_change(tmp_path: Path) -> None:
    async with Site(tmp_path).client() as client:
        numbers = []
        for partitions in (None, 4, None, 2):
            entries = client.sorted_map("names", partitions=partitions)
            numbers += [await suffix(entries.append("n", 1)) for _ in range(2)]
            await entries.delete()
        assert numbers == sorted(set(numbers))


async def test_a_log_is_read_counted_trimmed_and_exported_across_a_gap(tmp_path: Path) -> None:
    site = Site(tmp_path / "old")
    async with site.client() as client:
        await client.log("log").append_many(["a", "b", "c"])
        await client.log("ends in a gap").append("a")
        await client.log("log").save("behind", 1)
        await client.log("log").save("caught up", 3)
    await site.save("restore")
    site.go_back("restore")
    async with site.client() as client:
        log = client.log("log")
        d, e = await log.append_many(["d", "e"])
        assert await log.size() == 5 and await log.get(3) is None
        assert [await log.distance(*ends) for ends in ((1, e), (3, d), (e, 1), (0, e + 9))] == [3, 0, 0, 5]
        assert [entry.index async for entry in log.read()] == [0, 1, 2, d, e]
        assert (await anext(log.tail(50))).index == d, "a stored index from the lost writes skips nothing"
        exported = await export(client)
        async with Site(tmp_path / "new").client() as other:
            await load(other, exported)
            assert await export(other) == exported
        await log.trim(50)
        assert await log.size() == 2 and (await log.info()).first == d
        assert (await anext(log.consume("caught up"))).index == d
        await log.trim(e)
        with pytest.raises(quorate.EntriesMissed) as raised:
            await anext(log.consume("behind"))
        assert (raised.value.missed, raised.value.first) == (3, e)


async def test_a_transaction_counts_a_log_across_a_gap_before_it_appends(tmp_path: Path) -> None:
    site = Site(tmp_path)
    async with site.client() as client:
        await client.together("books").log("log").append_many(["a", "b"])
    await site.save("restore")
    site.go_back("restore")
    async with site.client() as client:
        books = client.together("books")
        log = books.log("log")
        index = await log.append("c")
        results = await books.transact(quorate.step(log.size), quorate.step(log.append, "d"))
        assert list(results) == [3, index + 1]


async def test_an_embedded_node_raises_its_level_and_keeps_its_revisions(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_12.tar.xz", tmp_path)
    async with quorate.embedded(tmp_path / "data") as client:
        assert (await client.admin("cluster"))["level"] == LEVEL
        before = await generate(client, "new ")
        assert max(before.values()) < 2**31
        await delete(client, "new ")
        assert_rising(before, await generate(client, "new "))
