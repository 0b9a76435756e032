"""A node inside this process, on disk and without a network."""

from __future__ import annotations

import socket
import threading
from pathlib import Path
from typing import Any, NoReturn

import anyio
import pytest

import quorate
from quorate.primitives.wire.limits import REQUEST_BYTES_MAX
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.loops import both_loops
from tests.helpers.replicas import complaints
from tests.helpers.running_node import a_config, running
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@both_loops
async def test_every_call_works_without_a_network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: Any, **__: Any) -> NoReturn:
        raise AssertionError("the network was used")

    for name in ("bind", "connect", "connect_ex", "listen"):
        monkeypatch.setattr(socket.socket, name, refuse, raising=False)
    async with quorate.embedded(tmp_path / "data") as client:
        assert await client.counter("visits").add(5) == 5
        users = client.map("users")
        await users.put_many({f"u{at}": {"age": at} for at in range(100)})
        assert await users.get("u42") == {"age": 42}
        assert await users.size() == 100
        async with client.lock("nightly") as grant:
            assert grant.token > 0
        assert client.session.state == "connected"
        status = await client.status()
        assert status["ready"]
        assert len(status["groups"]) == 5
        usage = status["usage"]
        assert usage["resident_bytes"] > 1 << 20
        assert usage["group_bytes"] >= 0
        assert all(group["memory_bytes"] >= 0 for group in status["groups"])


@both_loops
async def test_a_new_block_has_the_data_of_the_last_one_and_no_held_locks(tmp_path: Path) -> None:
    for at in range(1, 4):
        with anyio.fail_after(60):
            async with quorate.embedded(tmp_path) as client:
                assert await client.counter("starts").increment() == at
                assert await client.lock("held").try_acquire() is not None


@both_loops
async def test_a_value_of_the_largest_size_is_stored(tmp_path: Path) -> None:
    async with quorate.embedded(tmp_path, groups=1) as client:
        large = bytes((1 << 20) - 100)
        await client.map("m").put("large", large)
        assert await client.map("m").get("large") == large


@both_loops
async def test_etcds_requests_may_be_larger_than_those_of_other_types(tmp_path: Path) -> None:
    async with quorate.embedded(tmp_path, groups=1) as client:
        entries, key = client.etcd(), b"k" * 60_000
        values = [bytes((character,)) * (REQUEST_BYTES_MAX - len(key) - 30) for character in b"ab"]
        async with entries.watch(previous=True, buffer_bytes=1 << 24) as events:
            for value in values:
                await entries.put(key, value)
            assert await entries.get(key) == values[1]
            result = await entries.transact([], [quorate.EtcdDelete(key, flags=quorate.EtcdFlag.PREVIOUS)])
            assert result.results[0].entries[0].value == values[1]
            told = [await anext(events) for _ in range(3)]
            assert (told[1].value.value, told[1].previous.value) == (values[1], values[0])
        await client.map("m").put("small", 1)
        with pytest.raises(quorate.TooLarge):
            await client.map("m").put("large", bytes(1 << 20))


@both_loops
async def test_many_callers_share_rounds(tmp_path: Path) -> None:
    async with quorate.embedded(tmp_path) as client:
        counters = [client.counter(f"c{at}") for at in range(8)]

        async def count(counter: quorate.Counter) -> None:
            for _ in range(50):
                await counter.increment()

        async with anyio.create_task_group() as group:
            for counter in counters * 4:
                group.start_soon(count, counter)
        assert [await counter.get() for counter in counters] == [200] * 8


@both_loops
async def test_a_namespace_keeps_names_apart(tmp_path: Path) -> None:
    async with quorate.embedded(tmp_path, namespace="one") as client:
        await client.counter("c").increment()
    async with quorate.embedded(tmp_path, namespace="two") as client:
        assert await client.counter("c").get() == 0


@both_loops
async def test_opening_a_directory_twice_fails_and_does_not_disturb_the_first(tmp_path: Path) -> None:
    async with quorate.embedded(tmp_path) as client:
        with pytest.raises(quorate.DirectoryInUse, match="already open in this process"):
            async with quorate.embedded(tmp_path):
                raise AssertionError("opened twice")
        assert await client.counter("c").increment() == 1
    async with quorate.embedded(tmp_path) as client:
        assert await client.counter("c").increment() == 2


async def test_a_directory_of_a_clusters_node_is_refused(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with running(config):
        with pytest.raises(quorate.DirectoryInUse):
            async with quorate.embedded(config.data):
                raise AssertionError("opened twice")
    with pytest.raises(quorate.StartError, match="belongs to node 'n1' of a cluster"):
        async with quorate.embedded(config.data):
            raise AssertionError("opened a cluster's node")
    async with running(config):
        pass


async def test_a_cluster_does_not_take_an_embedded_directory(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with quorate.embedded(config.data):
        pass
    with pytest.raises(BaseExceptionGroup) as caught:
        async with running(config):
            raise AssertionError("it runs")
    assert caught.group_contains(quorate.StartError, match="is the directory of node")


@both_loops
async def test_a_directory_with_other_programs_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "diary.txt").write_text("dear diary")
    with pytest.raises(quorate.StartError, match=r"has other files \(diary.txt\)"):
        async with quorate.embedded(tmp_path):
            raise AssertionError("opened")
    file = tmp_path / "diary.txt"
    with pytest.raises(quorate.StartError, match="not a directory"):
        async with quorate.embedded(file):
            raise AssertionError("opened")


@pytest.mark.parametrize(
    "wrong", [{"groups": 0}, {"groups": 16_385}, {"groups": True}, {"session_timeout": 0.1}]
)
def test_invalid_arguments_are_refused_at_once(tmp_path: Path, wrong: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=r"groups|timeout"):
        quorate.embedded(tmp_path / "never", **wrong)
    assert not (tmp_path / "never").exists()


class OwnError(Exception):
    """Of the block."""


@both_loops
async def test_the_blocks_own_error_is_raised_unchanged(tmp_path: Path) -> None:
    with pytest.raises(OwnError, match="mine") as caught:
        async with quorate.embedded(tmp_path) as client:
            await client.lock("held").acquire()
            raise OwnError("mine")
    assert caught.value.__cause__ is None
    async with quorate.embedded(tmp_path) as client:
        assert await client.lock("held").try_acquire() is not None


@both_loops
async def test_a_cancelled_block_releases_its_locks(tmp_path: Path) -> None:
    with anyio.CancelScope() as scope:
        async with quorate.embedded(tmp_path) as client:
            await client.lock("held").acquire()
            await client.counter("c").increment()
            scope.cancel()
            await anyio.sleep_forever()
    assert scope.cancelled_caught
    with anyio.fail_after(60):
        async with quorate.embedded(tmp_path) as client:
            assert await client.counter("c").get() == 1
            assert await client.lock("held").try_acquire() is not None


@both_loops
async def test_cancelling_the_start_frees_the_directory(tmp_path: Path) -> None:
    with anyio.CancelScope() as scope:
        scope.cancel()
        async with quorate.embedded(tmp_path):
            raise AssertionError("entered")
    async with quorate.embedded(tmp_path) as client:
        assert await client.counter("c").increment() == 1


@both_loops
async def test_no_thread_is_left(tmp_path: Path) -> None:
    before = set(threading.enumerate())
    async with quorate.embedded(tmp_path):
        new = {thread.name for thread in set(threading.enumerate()) - before}
        assert new - {"quorate node"} == {"log syncer", "store reclaimer"}
    assert set(threading.enumerate()) <= before


@both_loops
async def test_a_sync_that_fails_cancels_the_block_and_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(store: RocksStore) -> None:
        raise StoreFailed("the sync failed: input/output error")

    with pytest.raises(quorate.NodeFailed, match="input/output error") as caught:
        async with quorate.embedded(tmp_path) as client:
            await client.counter("c").increment()
            monkeypatch.setattr(RocksStore, "sync", fail)
            with anyio.fail_after(60):
                await client.counter("c").increment()
            raise AssertionError("a call was acknowledged though nothing is synced")
    assert isinstance(caught.value, quorate.QuorateError)
    monkeypatch.undo()
    async with quorate.embedded(tmp_path) as client:
        assert await client.counter("c").get() in (1, 2)


@both_loops
async def test_two_directories_are_independent(tmp_path: Path) -> None:
    async with quorate.embedded(tmp_path / "a") as one, quorate.embedded(tmp_path / "b") as two:
        await one.counter("c").add(7)
        assert await two.counter("c").get() == 0


@both_loops
async def test_a_program_without_structlog_gets_no_output(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with quorate.embedded(tmp_path) as client:
        await client.counter("c").increment()
    out, err = capsys.readouterr()
    assert (out, complaints(err)) == ("", [])


async def test_a_tick_skips_groups_at_rest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    visits = 0
    advance = GroupDriver.advance

    def counted(self: GroupDriver, *arguments: Any) -> Any:
        nonlocal visits
        visits += 1
        return advance(self, *arguments)

    async with quorate.embedded(tmp_path, groups=50) as client:
        await client.counter("c").increment()
        await anyio.sleep(0.5)
        monkeypatch.setattr(GroupDriver, "advance", counted)
        with anyio.fail_after(GUARD_S):
            while True:  # On a busy computer, the groups come to rest later.
                visits = 0
                await anyio.sleep(1)
                if visits < 200:  # There were about twenty ticks, with 51 groups each.
                    break
        assert await client.counter("c").increment() == 2
