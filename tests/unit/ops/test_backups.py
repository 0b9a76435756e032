"""Backups: a cluster saved while it is used goes on from the backup, and damaged backups are refused."""

from __future__ import annotations

import errno
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import xxhash

import quorate
from quorate.ops.backups import restoring, saving
from quorate.ops.backups.archive import (
    CHUNKS,
    CONTENT_BYTES_MAX,
    BackupDamaged,
    BackupReader,
    BackupWriter,
    Kind,
    chunk_path,
)
from quorate.ops.backups.retention import backups_in, check_replaceable, next_backup_path, remove_old
from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import Failure
from quorate.ops.commands.cluster.changes import until_slots_rest
from quorate.primitives.wire.ids import SLOTS
from quorate.shards.engine.snapshots.backups import StateHead, encode_state_end, encode_state_head
from quorate.shards.engine.snapshots.wire import SNAPSHOT_VERSION, encode_row
from quorate.shards.node.offline.restoring import RestoreOptions
from quorate.shards.storage.store.directory import DirectoryRefused, StoreDirectory
from quorate.shards.storage.store.paths import exists_or_raise
from quorate.testing import Node
from tests.helpers.replicas import NAMES, configs, members
from tests.helpers.waiting import GUARD_S, guard_each_wait

COUNTERS = [f"c{number}" for number in range(30)]  # Enough that each group has some.
KEYS = [f"k{number}" for number in range(40)]


@asynccontextmanager
async def busy(client: quorate.Client) -> AsyncIterator[None]:
    """Writes to all groups until the block ends."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_write, client)
        yield
        nursery.cancel_scope.cancel()


async def _write(client: quorate.Client) -> None:
    while True:
        for name in COUNTERS:
            await client.counter(f"load-{name}").increment()


async def fill(client: quorate.Client) -> None:
    """Puts something into a primitive of each type."""
    for number, name in enumerate(COUNTERS):
        await client.counter(name).set(number)
    for key in KEYS:
        await client.map("map").put(key, {"of": key})
    await client.counter_map("counter-map").set("a", 7)
    await client.multimap("multimap").put_many([("a", 1), ("a", 2)])
    await client.value("value").set([1, None])
    await client.set("set").add("member")
    await client.sorted_map("sorted-map").put("b", 2)
    await client.sorted_set("sorted-set").add("z")
    await client.tree("tree").create("/a/b", 3, recursive=True)
    await client.queue("queue").offer("first")
    await client.work_queue("work-queue").submit("task")
    await client.list("list").extend([1, 2, 3])
    await client.log("log").append("entry")
    await client.latch("latch", count=3).count_down()
    await client.kv("kv").put("key", "old")
    await client.kv("kv").put("key", "new")
    await client.etcd().put("key", "value")


async def check(client: quorate.Client) -> None:
    """Checks what :func:`fill` has put there."""
    assert [await client.counter(name).get() for name in COUNTERS] == list(range(len(COUNTERS)))
    assert [await client.map("map").get(key) for key in KEYS] == [{"of": key} for key in KEYS]
    assert await client.counter_map("counter-map").get("a") == 7
    assert sorted(await client.multimap("multimap").get("a")) == [1, 2]  # type: ignore[type-var]  # ints
    assert await client.value("value").get() == [1, None]
    assert await client.set("set").contains("member")
    assert await client.sorted_map("sorted-map").first() == ("b", 2)
    assert await client.sorted_set("sorted-set").first() == "z"
    assert await client.tree("tree").get("/a/b") == 3
    assert await client.queue("queue").poll() == "first"
    assert (await client.work_queue("work-queue").take()).value == "task"
    assert [await client.list("list").get(at) for at in range(3)] == [1, 2, 3]
    assert (await client.log("log").get(0)) is not None
    assert await client.latch("latch", count=3).count() == 2
    assert await client.kv("kv").get("key") == "new"
    assert await client.etcd().get("key") == b"value"


@pytest.mark.long("scenarios")
@pytest.mark.cluster
async def test_a_busy_cluster_goes_on_from_its_backup_in_another_size(tmp_path: Path) -> None:
    backup, directory = tmp_path / "cluster.backup", tmp_path / "directory"
    directory.mkdir()
    async with members(configs(tmp_path, *NAMES)) as replicas, replicas["n2"].client() as client:
        with guard_each_wait(2 * GUARD_S):
            await fill(client)
            ids = await client.id_generator("ids").next()
            async with client.lock("lock") as grant, busy(client):
                await saving.save(client, backup)
                token = grant.token
            later = await client.id_generator("ids").take(5000)
            newer = await client.id_generator("created after the backup").take(5000)
            revision = await client.map("map").put("after", True)
            known = await client.etcd().put("after", "")
            await client.etcd("etcd after the backup").put("key", "")
    summary = restoring.verify(backup)
    assert (summary.groups, summary.path) == (3, backup)

    new = configs(tmp_path / "new", "n1", groups=16)
    data = Path(new["n1"].data)
    _, restored = restoring.restore(backup, data, "n1", RestoreOptions(groups=5), lock_wait_s=0)
    assert restored.sessions > 0
    async with members(new) as replicas, replicas["n1"].client() as client:
        with guard_each_wait(2 * GUARD_S):
            during_moves = (await saving.save(client, directory)).path
            assert restoring.verify(during_moves).entries < 2 * summary.entries, "a restore adds no entries"
            await check(client)
            async with client.lock("lock") as grant:
                assert grant.token > token
            assert await client.id_generator("ids").next() > max(ids, *later)
            assert await client.id_generator("created after the backup").next() > newer[-1]
            assert await client.map("map").get("after") is None
            assert await client.map("map").put("after", True) > revision
            oldest, latest = await client.etcd().history()
            assert known < oldest == latest, "programs see no revision of etcd's twice"
            assert await client.etcd().put("after", "") == latest + 1
            assert [entry.key async for entry in client.etcd().range(revision=latest)] == [b"key"]
            assert await client.etcd("etcd after the backup").put("key", "") > known
            assert set((await client.shard_map()).groups) - {0} == {1, 2, 3, 4, 5}
    assert restoring.find_newest(directory) == during_moves

    new = configs(tmp_path / "newer", "n7")
    restoring.restore(during_moves, Path(new["n7"].data), "n7", RestoreOptions(), lock_wait_s=0)
    async with members(new) as replicas, replicas["n7"].client() as client:
        with guard_each_wait(2 * GUARD_S):
            assert [await client.counter(name).get() for name in COUNTERS] == list(range(len(COUNTERS)))
            assert [await client.map("map").get(key) for key in KEYS] == [{"of": key} for key in KEYS]
            async with client.lock("lock") as grant:
                assert grant.token > token


@pytest.mark.long("scenarios")
@pytest.mark.cluster
async def test_a_backup_restores_though_a_group_was_removed_while_it_was_saved(tmp_path: Path) -> None:
    backup, kinds = tmp_path / "cluster.backup", []
    values = {key: os.urandom(400_000) for key in KEYS}
    async with members(configs(tmp_path, "n1")) as replicas, replicas["n1"].client() as client:
        await client.map("map").put_many(values)
        with guard_each_wait(2 * GUARD_S), backup.open("wb") as file:
            writer = BackupWriter(file, None)

            async def add(kind: int, content: bytes) -> None:
                writer.add(kind, content)
                kinds.append(kind)
                if kinds == [Kind.ABOUT, Kind.GROUP, Kind.ROWS]:
                    await administer(client, "group-remove", -1, 1)
                    await until_slots_rest(client)

            await saving.BackupJob(client, add, lambda _: None).run()
            writer.end()

    new = configs(tmp_path / "new", "n1")
    summary, _ = restoring.restore(backup, Path(new["n1"].data), "n1", RestoreOptions(), lock_wait_s=0)
    assert summary.groups == 3
    async with members(new) as replicas, replicas["n1"].client() as client:
        with guard_each_wait(2 * GUARD_S):
            assert {key: await client.map("map").get(key) for key in KEYS} == values
            assert set((await client.shard_map()).groups) - {0} == {1, 2, 3}


@pytest.mark.cluster
async def test_an_interrupted_save_leaves_nothing(tmp_path: Path, node: Node) -> None:
    reached = trio.Event()
    async with quorate.connect(f"quorate://{node.address}") as client, trio.open_nursery() as nursery:

        async def save() -> None:
            await saving.save(client, tmp_path / "file", tell=lambda _: reached.set())

        nursery.start_soon(save)
        await reached.wait()
        nursery.cancel_scope.cancel()
    assert os.listdir(tmp_path) == []


@pytest.mark.cluster
async def test_a_save_that_finds_the_disk_full_leaves_the_directory_as_it_was(
    tmp_path: Path, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    def files() -> set[Path]:
        return {path for path in tmp_path.rglob("*") if path.is_file()}

    def fill(writer: BackupWriter) -> None:
        assert files() > before
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async with quorate.connect(f"quorate://{node.address}") as client:
        await saving.save(client, tmp_path)
        before = files()
        await client.map("grown since").put("key", "value")
        monkeypatch.setattr(BackupWriter, "end", fill)
        with pytest.raises(OSError, match="No space"):
            await saving.save(client, tmp_path)
    assert files() == before


def write_backup(
    path: Path,
    chunks: Path | None = None,
    groups: tuple[int, ...] = (0, 1),
    value: bytes = b"value",
    cluster: bytes = b"63",
    time: float = 1.5,
    successor: bytes = b"",
) -> None:
    """A small backup whose group 1 has all slots."""
    with path.open("wb") as file:
        writer = BackupWriter(file, chunks)
        cluster_id = 15 * cluster + (successor or cluster)
        writer.add(Kind.ABOUT, b'{"cluster": "%s", "time": %r}' % (cluster_id, time))
        for group in groups:
            slots = dict.fromkeys(range(SLOTS if group else 0), 1)
            head = encode_state_head(StateHead(SNAPSHOT_VERSION, 1, 1, 1, slots))
            writer.add(Kind.GROUP, group.to_bytes(4, "big") + head)
            rows = encode_row(b"key", value) * 2
            writer.add(Kind.ROWS, rows)
            writer.add(Kind.GROUP_END, encode_state_end(2, xxhash.xxh3_128_digest(rows)))
        writer.end()


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    path = tmp_path / "good.backup"
    write_backup(path)
    assert restoring.verify(path).entries == 4
    return path


def test_a_backup_that_is_cut_off_anywhere_is_refused(backup: Path) -> None:
    content = backup.read_bytes()
    boundaries = [record.offset for record in BackupReader(backup).records()]
    assert len(boundaries) == 7
    for size in {*boundaries, *(at + 1 for at in boundaries), *range(0, len(content), 499), len(content) - 1}:
        backup.write_bytes(content[:size])
        with pytest.raises(BackupDamaged, match=rf"{backup} (is cut off at byte {size}|is not a backup)"):
            restoring.verify(backup)


def test_a_backup_with_a_flipped_bit_is_refused_at_its_place(backup: Path) -> None:
    content = backup.read_bytes()
    boundaries = [record.offset for record in BackupReader(backup).records()]
    heads = {at + byte for at in boundaries for byte in (0, 1, 4, 8, 9, 40, 41)}
    for at in heads | set(range(0, len(content), 499)):
        for bit in (0, 7):
            changed = bytearray(content)
            changed[at] ^= 1 << bit
            backup.write_bytes(changed)
            with pytest.raises(BackupDamaged, match=str(backup)):
                restoring.verify(backup)


def test_what_follows_or_is_missing_is_noticed(backup: Path, tmp_path: Path) -> None:
    backup.write_bytes(backup.read_bytes() + b"x")
    with pytest.raises(BackupDamaged, match="nothing should follow"):
        restoring.verify(backup)
    write_backup(backup, groups=(0,))
    with pytest.raises(BackupDamaged, match="lacks a part of the cluster"):
        restoring.verify(backup)
    backup.write_bytes(b"PK\x03\x04 a file of another program")
    with pytest.raises(BackupDamaged, match="is not a backup of Quorate"):
        restoring.verify(backup)


def test_a_record_that_expands_beyond_its_size_is_not_read(backup: Path) -> None:
    with backup.open("wb") as file:
        BackupWriter(file).add(Kind.ABOUT, bytes(4 * CONTENT_BYTES_MAX))
    with pytest.raises(BackupDamaged, match="no record begins there"):
        restoring.verify(backup)
    content = bytearray(backup.read_bytes())
    content[18:22] = (1000).to_bytes(4, "big")  # It claims to be small.
    backup.write_bytes(content)
    with pytest.raises(BackupDamaged, match="does not match its hash"):
        restoring.verify(backup)


def test_a_directory_that_cannot_be_read_is_not_called_empty(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir(mode=0)
    user = os.geteuid()
    if user == 0:  # which may read everything
        os.seteuid(65534)
    try:
        with pytest.raises(Failure, match=r"cannot read .*: permission denied; run this as"):
            restoring.find_newest(folder)
    finally:
        if user == 0:
            os.seteuid(0)


def test_a_failed_restore_leaves_the_directory_as_it_was(backup: Path, tmp_path: Path) -> None:
    backup.write_bytes(backup.read_bytes()[:-1])
    data = tmp_path / "data"
    with pytest.raises(BackupDamaged):
        restoring.restore(backup, data, "n1", RestoreOptions(), lock_wait_s=0)
    assert not data.exists()
    data.mkdir()
    (data / "rocks").mkdir()
    with pytest.raises(Failure, match="has a store already"):
        restoring.restore(backup, data, "n1", RestoreOptions(), lock_wait_s=0)
    assert (data / "rocks").exists()


def test_what_a_killed_restore_has_left_serves_no_node_and_is_replaced(backup: Path, tmp_path: Path) -> None:
    data = tmp_path / "data"
    directory = StoreDirectory.open(data, "n1")
    directory.mark_unfinished(restores=True)
    directory.database.mkdir()
    directory.close()
    with pytest.raises(DirectoryRefused, match="run `quorate snapshot restore` again"):
        StoreDirectory.open(data, "n1")
    with pytest.raises(Failure, match="lacks 16384 of 16384 slots"):  # So it began anew.
        restoring.restore(backup, data, "n1", RestoreOptions(), lock_wait_s=0)
    assert os.listdir(data) == []


def test_backups_share_what_has_not_changed_and_outlive_older_ones(tmp_path: Path) -> None:
    paths = [next_backup_path(tmp_path, number) for number in range(3)]
    for number, path in enumerate(paths):
        write_backup(path, tmp_path / CHUNKS, value=b"old" if number < 2 else b"new")
    chunks = set(tmp_path.glob(f"{CHUNKS}/*/*"))
    assert len(chunks) == 2
    remove_old(tmp_path, 1)
    assert restoring.find_newest(tmp_path) == paths[2]
    assert backups_in(tmp_path) == paths[2:]
    assert restoring.verify(paths[2]).entries == 4
    (left,) = tmp_path.glob(f"{CHUNKS}/*/*")
    left.write_bytes(b"")
    with pytest.raises(BackupDamaged, match=f"{left} does not match its hash"):
        restoring.verify(paths[2])
    left.unlink()
    with pytest.raises(BackupDamaged, match="cannot be read: no such file"):
        restoring.verify(paths[2])


def test_a_finished_backup_keeps_its_chunks_through_a_power_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new file outlives one only after a sync of its directory."""
    durable: dict[Path, set[str]] = {}
    sync = os.fsync

    def observed(descriptor: int) -> None:
        sync(descriptor)
        path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        if path.is_dir():
            durable[path] = set(os.listdir(path))

    chunks = tmp_path / CHUNKS
    write_backup(tmp_path / "interrupted", chunks, value=b"old")
    monkeypatch.setattr(os, "fsync", observed)
    for value in (b"old", b"new"):  # Of the first one all chunks are there, though perhaps not on the disk.
        durable.clear()
        write_backup(tmp_path / "whole", chunks, value=value)
        for digest in BackupReader(tmp_path / "whole").chunk_digests():
            folder = chunk_path(chunks, digest).parent
            assert digest.hex() in durable[folder]
            assert folder.name in durable[chunks]
        assert CHUNKS in durable[tmp_path]


def test_chunks_begin_at_the_same_rows_after_others_have_changed() -> None:
    rows = {f"key {number}".encode(): bytes(1000) for number in range(4000)}
    before = chunks_of(rows)
    rows[b"key 1000 and more"] = bytes(3000)
    after = chunks_of(rows)
    assert len(before) > 4
    assert len(after - before) <= 2


def chunks_of(rows: dict[bytes, bytes]) -> set[tuple[bytes, ...]]:
    found: set[tuple[bytes, ...]] = set()
    chunk: list[bytes] = []
    size = 0
    for key in sorted(rows):
        chunk.append(key)
        size += len(rows[key])
        if saving.is_chunk_boundary(key, len(rows[key]), size):
            found.add(tuple(chunk))
            chunk, size = [], 0
    return {*found, tuple(chunk)}


def save_at(directory: Path, now_s: float, keep: int, cluster: bytes = b"63") -> Path:
    path = next_backup_path(directory, now_s)
    write_backup(path, directory / CHUNKS, value=path.name.encode(), cluster=cluster)
    remove_old(directory, keep, path)
    return path


def test_the_last_backups_stay_whatever_the_clock_says(tmp_path: Path) -> None:
    saved = []
    for now_s in (1.8e9, 4e9 + 0.9995, 1.8e9 + 1, 0.0, 0.0):
        saved.append(save_at(tmp_path, now_s, keep=2))
        assert (backups_in(tmp_path), restoring.find_newest(tmp_path)) == (saved[-2:], saved[-1])


def test_backups_of_other_clusters_and_files_of_operators_stay(tmp_path: Path) -> None:
    others = [save_at(tmp_path, 1.0, keep=1, cluster=b"64"), tmp_path / "0.backup", tmp_path / "own.backup"]
    for path in others[1:]:
        write_backup(path)
    save_at(tmp_path, 2.0, keep=1)
    last = save_at(tmp_path, 3.0, keep=1)
    assert backups_in(tmp_path) == sorted([*others, last])
    assert all(restoring.verify(path) for path in backups_in(tmp_path))


@pytest.mark.parametrize("name", ["0.backup", "before-upgrade.backup", "monthly", ".kept"])
def test_a_renamed_backup_stays_whole_and_counts_by_its_own_time(tmp_path: Path, name: str) -> None:
    kept = save_at(tmp_path, 1.0, keep=1).rename(tmp_path / name)
    last = [save_at(tmp_path, now_s, keep=1) for now_s in (2.0, 3.0)][-1]
    assert restoring.verify(kept).entries == 4
    assert restoring.find_newest(tmp_path) == last
    write_backup(kept, time=2.5)
    assert restoring.find_newest(tmp_path) == kept


def test_no_backup_is_chosen_among_those_of_unrelated_clusters(tmp_path: Path) -> None:
    full, empty = save_at(tmp_path, 1.0, keep=1, cluster=b"64"), save_at(tmp_path, 2.0, keep=1)
    with pytest.raises(Failure, match=f"{empty} and {full} are backups of unrelated clusters: name one file"):
        restoring.find_newest(tmp_path)
    assert restoring.find_newest(full) == full


def test_backups_from_before_a_restore_are_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    before, after = tmp_path / "before.backup", tmp_path / "after.backup"
    write_backup(before, time=1.0, cluster=b"64")
    write_backup(after, time=2.0, cluster=b"64", successor=b"65")
    assert restoring.find_newest(tmp_path) == after
    assert f"another cluster, {'64' * 16}, is {before}" in capsys.readouterr().err


def test_a_backup_replaces_only_an_empty_file_or_a_backup_of_its_lineage(tmp_path: Path) -> None:
    path = tmp_path / "daily"
    check_replaceable(path, "64" * 16)
    path.touch()
    check_replaceable(path, "64" * 16)
    path.write_text("notes")
    with pytest.raises(Failure, match="is no readable backup: choose another name"):
        check_replaceable(path, "64" * 16)
    write_backup(path, cluster=b"64")
    check_replaceable(path, "64" * 15 + "65")
    with pytest.raises(Failure, match=f"is a backup of another cluster, {'64' * 16}"):
        check_replaceable(path, "65" * 16)


def test_a_damaged_backup_does_not_take_the_place_of_a_whole_one(tmp_path: Path) -> None:
    whole, damaged = save_at(tmp_path, 1.0, keep=2), save_at(tmp_path, 2.0, keep=2)
    damaged.write_bytes(damaged.read_bytes()[:-1])
    third = save_at(tmp_path, 3.0, keep=2)
    assert backups_in(tmp_path) == [whole, damaged, third]
    fourth = save_at(tmp_path, 4.0, keep=2)
    assert backups_in(tmp_path) == [third, fourth]


def test_a_new_backup_does_not_rely_on_a_damaged_chunk(tmp_path: Path) -> None:
    write_backup(tmp_path / "1.backup", tmp_path / CHUNKS)
    (chunk,) = tmp_path.glob(f"{CHUNKS}/*/*")
    chunk.write_bytes(bytes(chunk.stat().st_size))
    write_backup(tmp_path / "2.backup", tmp_path / CHUNKS)
    assert restoring.verify(tmp_path / "2.backup").entries == 4


@pytest.mark.parametrize("left", ["store", "rocks", "admission"])
def test_a_restore_refuses_a_directory_with_data_of_a_further_process(
    backup: Path, tmp_path: Path, left: str
) -> None:
    data = tmp_path / "data"
    StoreDirectory.open(data, "n1").close()
    (data / "+2").mkdir()
    (data / "+2" / left).touch()
    with pytest.raises(Failure, match="may have the last copy"):
        restoring.restore(backup, data, "n1", RestoreOptions(), lock_wait_s=0)
    assert (data / "store").exists()


def test_a_file_that_cannot_be_looked_at_is_not_called_missing(tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(OSError, match="symbolic links"):
        exists_or_raise(tmp_path / "loop")
    assert not exists_or_raise(tmp_path / "missing" / "file")
