"""A cluster that has lost a quorum for good goes on from one surviving node."""

from __future__ import annotations

import io
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

import quorate
from quorate.ops.cli.exits import DONE, FAILED, Failure
from quorate.ops.commands.cluster.changes import until_slots_rest
from quorate.ops.commands.cluster.recover import recover
from quorate.primitives.wire.ids import SLOTS
from quorate.shards.node.offline import recovering
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.replicas import NAMES, configs, members
from tests.helpers.router_server import until
from tests.helpers.waiting import GUARD_S, guard_each_wait

COUNTERS = [f"c{number}" for number in range(50)]  # Enough that each of three groups has some.


def interrupted(*_: object, **__: object) -> None:
    raise KeyboardInterrupt


@pytest.mark.long("faults")
@pytest.mark.cluster
@pytest.mark.interpreted
async def test_a_survivor_keeps_what_it_has_and_fencing_tokens_go_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    chosen = {name: replace(one, replicas=2) for name, one in configs(tmp_path, *NAMES).items()}
    async with members(chosen) as replicas, replicas["n2"].client() as client:
        with guard_each_wait():
            for name in COUNTERS:
                await client.counter(name).set(7)
            async with client.lock("lock") as grant:
                token = grant.token
            cluster = (await client.status())["cluster"]
            await client.admin("pause", True)
    survivor = chosen["n2"]
    directory, addresses = Path(survivor.data), survivor.cluster
    assert isinstance(addresses, dict)

    monkeypatch.setattr("sys.stdin", io.StringIO("no\n"))
    assert recover(directory) == FAILED
    printed = capsys.readouterr()
    assert "everything in group " in printed.err
    assert "only these nodes have: n1, n3" in printed.err

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(recovering, "recover_record", interrupted)
        recover(directory, lock_wait=0, yes=True)
    with pytest.raises(quorate.StartError, match="was interrupted"):
        async with quorate.Replica(survivor):
            raise AssertionError("it must not run")
    assert recover(directory, lock_wait=0, yes=True) == DONE

    joiner = replace(
        chosen["n1"], data=tmp_path / "new", cluster=None, join=addresses["n2"], peer=addresses["n1"]
    )
    async with members({"n2": survivor}), members({"n1": joiner}) as joined, joined["n1"].client() as client:
        with guard_each_wait():
            status = await client.status()
            assert status["cluster"] != cluster
            assert not (await client.admin("cluster"))["paused"]
            assert [node["name"] for node in status["nodes"]] == ["n2", "n1"]
            values = [await client.counter(name).get() for name in COUNTERS]
            assert set(values) == {0, 7}  # One of three groups had no replica on the survivor.
            async with client.lock("lock") as grant:
                assert grant.token > token + 1_000_000, "above all that the lost writes can have used"


@pytest.mark.cluster
@pytest.mark.long("faults")
@pytest.mark.interpreted
@pytest.mark.parametrize("copies", [2, 3])
async def test_a_survivor_takes_over_what_others_have_more_of(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], copies: int
) -> None:
    """n1 was away during the last writes. With two copies it also has no replica of one group. n3 is lost."""
    chosen = {name: replace(one, replicas=copies) for name, one in configs(tmp_path, *NAMES).items()}
    survivor, other = chosen.pop("n1"), Path(chosen["n2"].data)
    leave, left = trio.Event(), trio.Event()

    async def one() -> None:
        async with quorate.Replica(survivor):
            await leave.wait()
        left.set()

    written: list[str] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(one)
        async with members(chosen) as replicas, replicas["n2"].client() as client:

            async def write(name: str) -> None:
                await client.counter(name).set(7)
                written.append(name)

            with guard_each_wait():
                for name in COUNTERS:
                    await client.counter(name).set(6)
                leave.set()
                await left.wait()
            async with trio.open_nursery() as writes:
                writes.cancel_scope.deadline = trio.current_time() + GUARD_S
                for name in COUNTERS:
                    writes.start_soon(write, name)
                if copies == 2:  # Some groups have no quorum, so their writes never end.
                    await trio.sleep(3)
                    await until(lambda: written)
                    writes.cancel_scope.cancel()
    assert written
    assert copies == 2 or len(written) == len(COUNTERS)  # Of two copies, n1 had one of most groups.

    full = SimpleNamespace(free=1 << 20)
    with monkeypatch.context() as patch, pytest.raises(Failure, match=r"has 1 MiB of free space, but"):
        patch.setattr("shutil.disk_usage", lambda _: full)
        recover(Path(survivor.data), also=[other], lock_wait=0, yes=True)
    assert not (Path(survivor.data) / "unfinished").exists()
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(recovering, "recover_record", interrupted)
        recover(Path(survivor.data), also=[other], lock_wait=0, yes=True)
    unfinished = (Path(survivor.data) / "unfinished").read_bytes()
    capsys.readouterr()
    assert recover(Path(survivor.data), also=[other], lock_wait=0, yes=True) == DONE
    printed = capsys.readouterr()
    assert "everything in group" not in printed.err
    assert "only these nodes have: n3" in printed.err
    with pytest.raises(Failure, match="n1 is the whole cluster already"):
        recover(Path(survivor.data), also=[other], lock_wait=0, yes=True)
    (Path(survivor.data) / "unfinished").write_bytes(unfinished)  # As if it was killed just before its end.
    assert recover(Path(survivor.data), also=[other], lock_wait=0, yes=True) == DONE

    async with members({"n1": survivor}) as replicas, replicas["n1"].client() as client:
        with guard_each_wait():
            assert [node["name"] for node in (await client.status())["nodes"]] == ["n1"]
            for name in written:
                assert await client.counter(name).get() == 7
            for name in COUNTERS:
                assert await client.counter(name).get() in (6, 7)


@pytest.mark.cluster
@pytest.mark.long("faults")
@pytest.mark.parametrize(("first", "has_old"), [("own", True), ("other", True), ("own", False)])
async def test_slots_that_moved_while_a_survivor_was_down_come_from_its_older_replica(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], first: str, has_old: bool
) -> None:
    """The newest replica of group 2 has given slots to group 1, whose newest replica has not got them."""
    config = configs(tmp_path, "n1", groups=2)["n1"]
    new, old = Path(config.data), tmp_path / "old"

    async def change(value: int) -> None:
        async with members({"n1": config}) as replicas, replicas["n1"].client() as client:
            with guard_each_wait():
                await client.admin("pause", True)
                if value == 7:
                    await client.admin("slot-move", 1, 0, SLOTS * 3 // 4)
                    await until_slots_rest(client)
                for name in COUNTERS:
                    await client.counter(name).set(value)

    await change(6)
    shutil.copytree(new, old)
    await change(7)
    destroy(new, 1)
    if not has_old:
        destroy(old, 2)
    own, other = (old, new) if first == "own" else (new, old)
    assert recover(own, also=[other], lock_wait=0, yes=True) == DONE
    said = capsys.readouterr().err
    assert ("they become group 3, as n1 last had them in group 2" in said) == has_old
    assert ("slots that have moved are lost" in said) != has_old

    async with members({"n1": replace(config, data=own)}) as replicas, replicas["n1"].client() as client:
        with guard_each_wait():
            values = [await client.counter(name).get() for name in COUNTERS]
            assert set(values) == ({6, 7} if has_old else {0, 6, 7})
            await client.admin("slot-move", 3, 0, SLOTS - 1)  # It has no rows of slots that it gave up.
            await until_slots_rest(client)
            assert [await client.counter(name).get() for name in COUNTERS] == values


@pytest.mark.cluster
@pytest.mark.long("faults")
async def test_a_group_that_missed_a_move_can_take_those_slots_again(tmp_path: Path) -> None:
    """The only replica of group 2 still has the slots that it has given to group 1 since."""
    config = configs(tmp_path, "n1", groups=2)["n1"]
    new, old = Path(config.data), tmp_path / "old"

    async def move_all(group: int, value: int) -> list[int]:
        async with members({"n1": config}) as replicas, replicas["n1"].client() as client:
            with guard_each_wait():
                await client.admin("pause", True)
                await client.admin("slot-move", group, 0, SLOTS - 1)
                await until_slots_rest(client)
                return [await client.counter(name).add(value) for name in COUNTERS]

    await move_all(2, 6)
    shutil.copytree(new, old)
    await move_all(1, 1)
    destroy(new, 2)
    assert recover(new, also=[old], lock_wait=0, yes=True) == DONE
    assert set(await move_all(2, 1)) == {8}


def test_each_restore_begins_above_the_earlier_ones_whichever_backup_it_takes() -> None:
    now_s, backups, highest = 1_800_000_000.0, [5], 0
    for taken in (0, 1, 1, 0, 3, 2):
        now_s += 0.1
        first = recovering.first_revision(backups[taken], now_s)
        assert first > highest
        backups.append(first + 1000)
        highest = first + 100_000


def test_a_clock_that_is_years_behind_repeats_no_revision() -> None:
    last = recovering.first_revision(5, 1_800_000_000)
    first, second = (recovering.first_revision(last, time_s) for time_s in (0, 1))
    assert last + 10**12 < first < second - 10**6


def destroy(path: Path, group: int) -> None:
    """Makes a store one of a node without a replica of the group."""
    with closing(StoreDirectory.open(path, "n1")) as directory, closing(RocksStore.open(directory)) as store:
        batch = store.batch(store.last_round + 1)
        batch.destroy(next(one.identity for one in store.replicas() if one.identity.group == group))
        assert store.write(batch)
        store.sync()


def test_a_directory_that_no_node_can_continue_from_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="is not the directory of a node"):
        recover(tmp_path, lock_wait=0, yes=True)
    StoreDirectory.open(tmp_path / "n1", "n1").close()
    with pytest.raises(Failure, match="does not know its cluster"):
        recover(tmp_path / "n1", lock_wait=0, yes=True)
