"""Full members of a cluster inside this process: founding, serving, leaving, and what is refused."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import anyio
import pytest
import structlog

import quorate
from quorate.ops.cli import app
from quorate.shards.node.embedded import asyncio_node, embedding
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.devprocess import free_port
from tests.helpers.loops import both_loops
from tests.helpers.replicas import NAMES, complaints, configs, members
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@both_loops
async def test_three_in_one_process_found_a_cluster_and_all_serve(tmp_path: Path) -> None:
    async with members(configs(tmp_path, *NAMES)) as replicas:
        for at, replica in enumerate(replicas.values(), start=1):
            async with replica.client() as client:
                with anyio.fail_after(60):
                    assert await client.counter("c").increment() == at
                    assert (await client.status())["node"] == at


@both_loops
async def test_the_others_go_on_without_one_that_left_and_it_comes_back(tmp_path: Path) -> None:
    chosen = configs(tmp_path, *NAMES)
    first = {"n1": chosen.pop("n1")}
    leave, left = anyio.Event(), anyio.Event()

    async def one() -> None:
        async with quorate.Replica(first["n1"]):
            await leave.wait()
        left.set()

    async with anyio.create_task_group() as group:
        group.start_soon(one)
        async with members(chosen) as replicas, replicas["n2"].client() as client:
            with anyio.fail_after(GUARD_S):
                counters = [client.counter(f"c{at}") for at in range(6)]
                for counter in counters:
                    await counter.increment()
                leave.set()
                await left.wait()
                for counter in counters:
                    assert await counter.increment() == 2
                async with members(first) as again, again["n1"].client() as mine:
                    assert await mine.counter("c0").get() == 2


@both_loops
async def test_a_client_of_ones_own_replica_takes_no_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dialled: list[str] = []

    def seen(dial: Callable[..., Any]) -> Callable[..., Any]:
        def call(address: str, *limit: float) -> Any:
            dialled.append(address)
            return dial(address, *limit)

        return call

    for module in (embedding, asyncio_node):
        monkeypatch.setattr(module, "dial_tcp", seen(module.dial_tcp))
    chosen = configs(tmp_path, *NAMES)
    async with members(chosen) as replicas, replicas["n2"].client() as client:
        with anyio.fail_after(60):
            for at in range(20):
                await client.counter(f"c{at}").increment()
    others = {one.listen for name, one in chosen.items() if name != "n2"}
    assert set(dialled) <= others


@both_loops
async def test_it_waits_for_the_others_without_blocking_and_can_be_left_before(tmp_path: Path) -> None:
    config = configs(tmp_path, *NAMES)["n1"]
    async with quorate.Replica(config) as replica, replica.client() as client:
        with pytest.raises(TimeoutError), anyio.fail_after(0.3):
            await replica.ready()
        with pytest.raises(TimeoutError), anyio.fail_after(0.3):
            await client.counter("c").increment()


@both_loops
async def test_a_file_configures_it_and_reaches_it_from_outside(tmp_path: Path) -> None:
    port = free_port(1)
    file = tmp_path / "n1.toml"
    file.write_text(
        f'name = "n1"\ndata = "{tmp_path}/data"\nlisten = "127.0.0.1:{port}"\ngroups = 2\n'
        f'cluster = "n1=127.0.0.1:{port + 100}"\n'
    )
    async with quorate.Replica(file) as replica:
        with anyio.fail_after(60):
            await replica.ready()
            async with quorate.connect(f"quorate://127.0.0.1:{port}") as client:
                assert await client.counter("c").increment() == 1
            async with replica.client(namespace="other") as client:
                assert await client.counter("c").get() == 0
    assert replica.name == "n1"


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"name": "-"}, "not a valid node name"),
        ({"name": "n9"}, "lists n1, but not this node, n9"),
        ({"listen": "127.0.0.1"}, "expected HOST:PORT"),
        ({"listen": "0.0.0.0:7400"}, "not encrypted"),
        ({"groups": 0}, "1 to 16384"),
        ({"replicas": 2}, "1 to 1"),
    ],
)
def test_a_configuration_that_cannot_be_meant_is_a_value_error(
    tmp_path: Path, change: dict[str, Any], said: str
) -> None:
    config = configs(tmp_path, "n1")["n1"]
    with pytest.raises(ValueError, match=said):
        quorate.Replica(replace(config, **change))
    with pytest.raises(ValueError, match="cannot read"):
        quorate.Replica(tmp_path / "none.toml")


def test_every_field_of_a_configuration_counts(tmp_path: Path) -> None:
    config = replace(configs(tmp_path, "n1")["n1"], leaders="together")
    assert quorate.Replica(config)._config.together


@both_loops
async def test_a_directory_or_port_that_is_taken_is_a_start_error(tmp_path: Path) -> None:
    config = configs(tmp_path, "n1")["n1"]
    async with members({"n1": config}):
        with pytest.raises(quorate.DirectoryInUse, match="open in this process"):
            async with quorate.Replica(config):
                raise AssertionError("opened twice")
        with pytest.raises(quorate.StartError, match="cannot listen at --listen"):
            async with quorate.Replica(replace(config, data=tmp_path / "other")):
                raise AssertionError("listens twice")


@both_loops
async def test_it_is_entered_once_and_asked_inside_its_block(tmp_path: Path) -> None:
    replica = quorate.Replica(configs(tmp_path, "n1")["n1"])
    with pytest.raises(RuntimeError, match="is not running"):
        replica.client()
    async with replica:
        pass
    with pytest.raises(RuntimeError, match="entered only once"):
        async with replica:
            raise AssertionError("entered again")


class OwnError(Exception):
    """Of the block."""


@both_loops
async def test_the_error_of_a_block_is_raised_unchanged(tmp_path: Path) -> None:
    with pytest.raises(OwnError, match="mine"):
        async with quorate.Replica(configs(tmp_path, "n1")["n1"]):
            raise OwnError("mine")


@both_loops
async def test_a_store_that_fails_cancels_the_block_and_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(store: RocksStore) -> None:
        raise StoreFailed("the sync failed: input/output error")

    with pytest.raises(quorate.NodeFailed, match="input/output error"):
        async with members(configs(tmp_path, "n1")) as replicas, replicas["n1"].client() as client:
            await client.counter("c").increment()
            monkeypatch.setattr(RocksStore, "sync", fail)
            with anyio.fail_after(60):
                await client.counter("c").increment()
            raise AssertionError("a call was acknowledged though nothing is synced")


@both_loops
@pytest.mark.parametrize("is_stacked", [False, True])
async def test_a_founder_with_another_list_ends_the_younger_block(tmp_path: Path, is_stacked: bool) -> None:
    chosen = configs(tmp_path, "n1", "n2")
    ended: list[str] = []
    one_ended = anyio.Event()

    async def live(config: quorate.ReplicaConfig) -> None:
        try:
            async with AsyncExitStack() if is_stacked else quorate.Replica(config) as stack:
                if isinstance(stack, AsyncExitStack):
                    await stack.enter_async_context(quorate.Replica(config))
                one_runs.set()
                await anyio.sleep_forever()
        except quorate.StartError as error:
            ended.append(str(error))
            one_ended.set()

    one_runs = anyio.Event()
    with anyio.fail_after(60):
        async with anyio.create_task_group() as group:
            group.start_soon(live, chosen["n1"])
            await one_runs.wait()
            group.start_soon(live, replace(chosen["n2"], groups=7))
            await one_ended.wait()
            group.cancel_scope.cancel()
    assert "the founding nodes must agree: n1 has --groups 3, n2 has --groups 7" in ended[0]


@both_loops
async def test_logs_stay_as_the_program_has_them(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async with members(configs(tmp_path, "n1")):
        assert not structlog.is_configured()
    out, err = capsys.readouterr()
    assert (out, complaints(err)) == ("", [])


async def test_a_watch_that_other_nodes_do_not_admit_fails_and_lets_writes_go_on(tmp_path: Path) -> None:
    chosen = {name: replace(one, replicas=1) for name, one in configs(tmp_path, *NAMES).items()}
    token = str(tmp_path / "token")

    async def run(*words: str) -> None:
        url = f"quorate://{chosen['n1'].listen}"
        assert await anyio.to_thread.run_sync(app.run, ["--url", url, *words]) == 0

    async with members(chosen) as replicas, replicas["n3"].client() as client:
        with anyio.fail_after(GUARD_S):
            entries = client.map("m")
            await entries.put(0, 0)
            await run("user", "set", "root", "admin")
            await run("token", "create", "root", "--file", token)
            with pytest.raises(quorate.PermissionDenied, match="inside a node needs TLS"):
                async with entries.watch() as events:
                    await run("access", "on", "--token-file", token)
                    async for _ in events:
                        pass
            with pytest.raises(quorate.PermissionDenied, match="inside a node needs TLS"):
                async with entries.watch():
                    pytest.fail("it cannot begin")
            await entries.put_many({key: key for key in range(40)})
