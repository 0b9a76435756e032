"""A whole node in this process, with a real store, engine and sockets: its start, its end and its errors."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from quorate.primitives.wire.codec import unpack
from quorate.primitives.wire.ids import NodeId
from quorate.router.shardmap import ShardMap
from quorate.router.wire.connection import decode_welcome, encode_hello
from quorate.router.wire.frames import FrameKind, encode_control
from quorate.shards.engine.engine import Engine
from quorate.shards.node.node import run_node
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.runtime.process.config import NodeConfig, NodeFailed, StartError
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.frame_stream import FrameStream
from tests.helpers.ports import free_port
from tests.helpers.running_node import a_config, running

pytestmark = pytest.mark.cluster


async def fails(config: NodeConfig, error: type[Exception]) -> str:
    """The one-line message with which the node ends."""
    with trio.fail_after(60), pytest.raises(error) as caught:
        await run_node(config)
    text = str(caught.value)
    assert text
    assert "\n" not in text
    return text


class Client(FrameStream):
    """A client whose frames the test sends itself."""

    async def must(self) -> tuple[int, bytes]:
        """The next frame."""
        found = await self.next()
        assert found is not None
        return found


@asynccontextmanager
async def connected(config: NodeConfig) -> AsyncIterator[Client]:
    async with await trio.open_tcp_stream(*config.listen) as stream:
        client = Client(stream)
        await stream.send_all(encode_hello("test"))
        yield client


async def the_map(config: NodeConfig) -> ShardMap:
    async with connected(config) as client:
        assert (await client.must())[0] == FrameKind.WELCOME
        await client.stream.send_all(encode_control(FrameKind.MAP_REQUEST, []))
        kind, payload = await client.must()
        assert kind == FrameKind.MAP
        return ShardMap.decode(payload[4 + int.from_bytes(payload[:4], "big") :])


async def test_a_single_node_is_the_same_cluster_after_a_restart(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with running(config):
        founded = await the_map(config)
        assert set(founded.groups) == {0, 1, 2}
        assert [node.name for node in founded.nodes.values()] == ["n1"]
    async with running(config):
        again = await the_map(config)
        assert (again.cluster_id, again.salt, again.version) == (
            founded.cluster_id,
            founded.salt,
            founded.version,
        )


async def test_each_start_has_a_boot_id_of_its_own(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    boots = set()
    for _ in range(2):
        async with running(config), connected(config) as client:
            boots.add(decode_welcome((await client.must())[1]).boot_id)
    assert len(boots) == 2


async def test_a_new_client_address_gets_into_the_map(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with running(config):
        pass
    moved = replace(config, advertise=("elsewhere", 1234))
    async with running(moved):
        with trio.fail_after(60):
            while (await the_map(moved)).nodes[NodeId(1)].client_address != "elsewhere:1234":
                pass


async def test_stopping_says_goodbye_to_clients(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with running(config):
        stream = await trio.open_tcp_stream(*config.listen)
        client = Client(stream)
        await stream.send_all(encode_hello("test"))
        await client.must()
    kind, payload = await client.must()
    assert kind == FrameKind.GOODBYE
    assert unpack(payload[4:]) == ["the node is stopping"]
    await stream.aclose()


@pytest.mark.parametrize("which", ["listen", "peer", "etcd"])
async def test_a_port_in_use_is_reported_in_one_line(tmp_path: Path, which: str) -> None:
    config = a_config(tmp_path)
    config = replace(config, etcd=((("127.0.0.1", free_port(1)), ""),))
    address = {"listen": config.listen, "peer": config.peer, "etcd": config.etcd[0][0]}[which]
    [holder] = await trio.open_tcp_listeners(address[1], host="127.0.0.1")
    text = await fails(config, StartError)
    where, remedy = f"--{which} 127.0.0.1:{address[1]}", f"choose another port with --{which}"
    assert text == f"cannot listen at {where}: address already in use; {remedy}"
    await holder.aclose()
    async with running(config):  # The port and the directory are free again.
        pass


async def test_a_directory_in_use_is_reported_in_one_line(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with running(config):
        other = replace(config, listen=("127.0.0.1", free_port(1)))
        assert "is already open in this process" in await fails(other, StartError)


async def test_a_directory_of_another_node_is_reported_in_one_line(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with running(config):
        pass
    other = replace(config, name="n2", cluster={"n2": config.peer})
    assert "is the directory of node 'n1'" in await fails(other, StartError)


async def test_another_list_of_nodes_is_reported_in_one_line(tmp_path: Path) -> None:
    """The node stopped while it founded the cluster. Later, group 0 knows the nodes instead of the list."""
    config = a_config(tmp_path)
    directory = StoreDirectory.open(config.data, config.name)
    directory.record_founding({config.name: directory.store_id})
    directory.close()
    other = replace(config, cluster={**config.cluster, "n2": ("127.0.0.1", 1)})
    assert "was founded with nodes n1; --cluster lists n1, n2" in await fails(other, StartError)


async def test_a_sync_that_fails_stops_the_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config = a_config(tmp_path)
    real = RocksStore.sync
    calls = 0

    def sync(store: RocksStore) -> None:
        nonlocal calls
        calls += 1
        if calls == 3:
            raise StoreFailed("the sync failed: input/output error")
        real(store)

    monkeypatch.setattr(RocksStore, "sync", sync)
    assert "input/output error" in await fails(config, NodeFailed)


async def test_damage_found_by_the_engine_marks_the_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = a_config(tmp_path)
    async with running(config):
        pass
    with monkeypatch.context() as patch:

        def start(engine: object) -> None:
            raise StoreDamaged("an entry is missing")

        patch.setattr(Engine, "start", start)
        assert "an entry is missing" in await fails(config, NodeFailed)
    assert "an entry is missing" in await fails(config, StartError)


async def test_the_node_serves_after_invalid_input_on_both_ports(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    async with running(config):
        for address in (config.listen, config.peer):
            for garbage in (b"GET / HTTP/1.1\r\n\r\n", b"\xff" * 100, b""):
                async with await trio.open_tcp_stream(*address) as stream:
                    if garbage:
                        await stream.send_all(garbage)
                        assert await stream.receive_some(1000)
        assert set((await the_map(config)).groups) == {0, 1, 2}


async def test_a_node_says_whom_it_waits_for(tmp_path: Path) -> None:
    config = a_config(tmp_path)
    cluster = {**config.cluster, "n2": ("127.0.0.1", free_port(1))}
    async with trio.open_nursery() as nursery:
        with trio.fail_after(60):
            node = await nursery.start(run_node, replace(config, cluster=cluster))
        assert node.waits_for() == "node n2"
        nursery.cancel_scope.cancel()
    async with trio.open_nursery() as nursery:
        with trio.fail_after(60):
            node = await nursery.start(run_node, replace(config, data=tmp_path / "alone"))
            await node.ready.wait()
        assert node.waits_for() == ""
        nursery.cancel_scope.cancel()
