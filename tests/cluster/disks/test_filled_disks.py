"""Nodes whose disk another program fills: they serve reads, take no new data, and recover by themselves. Each
disk is a small file system in memory, which only root can mount."""

from __future__ import annotations

import itertools
import os
import time
import urllib.request
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
import trio

import quorate
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.primitives.wire.ids import GroupId
from quorate.router.slots import slot_of_name
from quorate.shards.replica.interfaces.store import Batch
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings
from tests.helpers.devprocess import free_port
from tests.helpers.slot_order import names_in_slot_order
from tests.helpers.small_disks import NEEDS_ROOT, a_disk, fill
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, NEEDS_ROOT, pytest.mark.long("faults")]
DISK_MIB = 200


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[list[Path]]:
    """Three disks."""
    with ExitStack() as stack:
        yield [stack.enter_context(a_disk(tmp_path / f"disk{number}", DISK_MIB)) for number in range(3)]


def ready_text(port: int) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=GUARD_S) as response:
        return str(response.read().decode())


def test_a_node_with_a_full_disk_serves_reads_and_takes_data_again_when_there_is_space(
    disks: list[Path], tmp_path: Path
) -> None:
    disk, port = disks[0], free_port(2)
    node = NodeProcess(
        [
            "--name",
            "n1",
            "--data",
            str(disk / "n1"),
            "--listen",
            f"127.0.0.1:{port}",
            "--groups",
            "2",
            "--admin",
            f"127.0.0.1:{port + 1}",
        ],
        tmp_path / "err",
    )

    async def run() -> None:
        async with quorate.connect(f"quorate://127.0.0.1:{port}") as client:
            users = client.map("users")
            await users.put_many({"alice": bytes(4096), "dave": 1})
            names = names_in_slot_order(await client.shard_map())
            low, middle, high = (client.map(name, pinned=True) for name in names)
            for entries in (low, middle, high):
                await entries.put("old", 1)
            await client.log("events").append("an event")
            await client.log("events").save("reader", 1)
            with trio.fail_after(GUARD_S):
                while not (disk / "n1" / ".reserve").exists():  # Without it, the node would pause.
                    await trio.sleep(0.05)
            fill(disk)
            with trio.fail_after(GUARD_S):
                with pytest.raises(quorate.DiskFull, match="the disk of node n1 is full"):
                    while True:
                        await users.put("bob", bytes(4096))
            with trio.fail_after(GUARD_S):
                assert await users.get("alice") == bytes(4096)
                assert await users.remove("alice")
                for partner in (low, high):  # The step that needs space decides, and then it prepares.
                    steps = (partner.remove, "old"), (middle.put, "new", 1)
                    with pytest.raises(quorate.DiskFull):
                        await client.transact(*steps, across_groups=True)
                removals = [(entries.remove, "old") for entries in (low, middle, high)]
                assert all(await client.transact(*removals, across_groups=True))
                assert await middle.size() == 0
                # A program that starts now creates names that exist, and needs a lock that does not.
                async with quorate.connect(f"quorate://127.0.0.1:{port}") as other, other.lock("cleaning"):
                    assert await other.map("users").remove("dave")
                    await other.log("events").save("reader", 2)
                    with pytest.raises(quorate.DiskFull):
                        await other.log("events").save("a new reader", 2)
            assert "[!] disk: it is full" in ready_text(port + 1)
            (disk / "other").unlink()
            with trio.fail_after(GUARD_S):
                while True:
                    try:
                        await users.put("carol", "is taken")
                        break
                    except quorate.DiskFull:
                        await trio.sleep(0.1)
            assert ready_text(port + 1) == "ok\n"

    try:
        node.wait_until_ready()
        trio.run(run)
        assert node.process.poll() is None
    finally:
        node.end()
    assert "the disk is full" in node.said()


def test_deleting_the_map_that_filled_the_disk_frees_its_space(disks: list[Path], tmp_path: Path) -> None:
    disk, port = disks[0], free_port(1)
    flags = ["--name", "n1", "--data", str(disk / "n1"), "--listen", f"127.0.0.1:{port}"]
    node = NodeProcess(flags, tmp_path / "err")

    async def run() -> None:
        async with quorate.connect(f"quorate://127.0.0.1:{port}") as client:
            with trio.fail_after(GUARD_S), pytest.raises(quorate.DiskFull):
                for number in range(10 * DISK_MIB):
                    await client.map("large").put(number, os.urandom(200_000))
            with trio.fail_after(GUARD_S):
                await when_taken(client.map("large").delete)
                await when_taken(lambda: client.map("small").put("key", 1))

    async def when_taken(call: Callable[[], Awaitable[object]]) -> object:
        while True:
            with suppress(quorate.DiskFull):
                return await call()
            await trio.sleep(0.1)

    try:
        node.wait_until_ready()
        trio.run(run)
    finally:
        node.end()


def test_the_tables_on_a_small_disk_are_small_beside_its_reserve(disks: list[Path]) -> None:
    with closing(StoreDirectory.open(disks[0] / "n1", "n1")) as directory:
        with closing(RocksStore.open(directory)) as store:
            for number in range(200):
                batch = store.batch(store.last_round + 1)
                batch.put_state(GroupId(7), 1, number.to_bytes(4, "big"), os.urandom(100_000))
                wait_until(lambda batch=batch: store.write(batch))
        assert (
            max(table.stat().st_size for table in directory.database.glob("*.sst")) < store.space.reserve / 5
        )


def test_a_table_that_finds_the_disk_full_only_delays_writes(disks: list[Path]) -> None:
    """RocksDB takes no writes then, and writes the table again when there is space."""
    disk = disks[0]
    directory = StoreDirectory.open(disk / "n1", "n1")
    # The store shrinks these sizes on a disk of less than 1 GiB, to 16 and 64 MiB.
    settings = StoreSettings(write_buffer_bytes=(16 << 30) // DISK_MIB, wal_bytes_max=(64 << 30) // DISK_MIB)
    store = RocksStore.open(directory, settings)

    refused: list[Batch] = []

    def write() -> bool:
        """Writes a new batch, or again the one that was refused."""
        batch = refused.pop() if refused else store.batch(store.last_round + 1)
        if batch.is_empty:
            batch.put_state(GroupId(7), 1, store.last_round.to_bytes(4, "big"), os.urandom(100_000))
        if not store.write(batch):
            refused.append(batch)
        return not refused

    try:
        for _ in range(100):
            assert write()
        store.sync()
        found = os.statvfs(disk)
        # Room for the log, but not for a table of 16 MiB too.
        room = found.f_bavail * found.f_frsize - store.space.reserve // 8 - (14 << 20)
        with (disk / "other").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, room)
        until = time.monotonic() + GUARD_S
        while write() or not store.space.has_room(1 << 20):  # RocksDB has not given up the table yet.
            assert time.monotonic() < until
            time.sleep(0.001)
        store.sync()
        last = store.last_round
        (disk / "other").unlink()
        while not write():
            assert time.monotonic() < until
            time.sleep(0.05)
        assert store.last_round == last + 1
    finally:
        store.close()
        directory.close()
    directory = StoreDirectory.open(disk / "n1", "n1")
    store = RocksStore.open(directory)
    assert store.last_round == last + 1
    assert len(list(store.state(GroupId(7), 1).scan(b"", None))) == last + 1
    store.close()
    directory.close()


def test_other_nodes_take_over_when_a_disk_is_full(disks: list[Path], tmp_path: Path) -> None:
    port = free_port(3)
    cluster = ",".join(f"n{at + 1}=127.0.0.1:{port + 100 + at}" for at in range(3))
    nodes = [
        NodeProcess(
            [
                "--name",
                f"n{at + 1}",
                "--data",
                str(disk / "data"),
                "--listen",
                f"127.0.0.1:{port + at}",
                "--cluster",
                cluster,
                "--groups",
                "6",
            ],
            tmp_path / f"{at}.err",
        )
        for at, disk in enumerate(disks)
    ]
    written: dict[int, int] = {}

    values = itertools.count()

    async def write(client: quorate.Client, count: int) -> None:
        for key in range(count):
            value = next(values)
            await client.map("numbers").put(key, value)
            written[key] = value

    async def run() -> None:
        async with quorate.connect(f"quorate://127.0.0.1:{port}") as client:
            await write(client, 100)
            fill(disks[1])
            with trio.fail_after(GUARD_S):
                await write(client, 300)
            (disks[1] / "other").unlink()
            with trio.fail_after(GUARD_S):
                await write(client, 300)
            found = {key: value async for key, value in client.map("numbers").items()}
            assert found == written

    try:
        for node in nodes:
            node.wait_until_ready()
        trio.run(run)
        assert [node.process.poll() for node in nodes] == [None] * 3
    finally:
        for node in nodes:
            node.end()


def test_a_slot_moves_only_once_the_disk_has_room(disks: list[Path], tmp_path: Path) -> None:
    disk, port = disks[0], free_port(1)
    flags = ["--name", "n1", "--data", str(disk / "n1"), "--listen", f"127.0.0.1:{port}", "--groups", "2"]
    node = NodeProcess(flags, tmp_path / "err")

    async def run() -> None:
        async with quorate.connect(f"quorate://127.0.0.1:{port}") as client:
            events = client.log("events")
            for _ in range(60):
                await events.append(os.urandom(200_000))
            space = os.statvfs(disk)
            reserve = (DISK_MIB << 20) // 4
            with (disk / "other").open("wb") as other:
                os.posix_fallocate(other.fileno(), 0, space.f_bavail * space.f_frsize - reserve - (20 << 20))
            shard_map = await client.shard_map()
            slot = slot_of_name(shard_map.salt, "", "events")
            await client.admin("slot-move", shard_map.group(slot) % 2 + 1, slot, slot)
            with trio.fail_after(GUARD_S):
                while not (status := await client.status())["lacking_bytes"]:
                    await trio.sleep(0.05)
                [copy] = status["copies"]
                assert copy["waits"] and 11_000_000 < copy["bytes"] < 13_000_000
                await events.append("clients are served")
                (disk / "other").unlink()
                while (await client.admin("cluster"))["moves"]:
                    await trio.sleep(0.05)
            assert await events.size() == 61

    try:
        node.wait_until_ready()
        trio.run(run)
    finally:
        node.end()
    assert "the disk is full" not in node.said()
