"""No node starts a second cluster because it has lost its disk, however it is started."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio

import quorate
from quorate.ops.backups import restoring, saving
from quorate.ops.commands.cluster.recover import recover
from quorate.ops.nodes.replica import load_config
from quorate.shards.node.node import run_node
from quorate.shards.node.offline.restoring import RestoreOptions
from quorate.shards.replica.messages.wire import PeerFrameKind
from quorate.shards.runtime.peers.handshake import PEER_VERSION, Hello, Purpose, encode_hello
from quorate.shards.runtime.peers.lone_founder import ESTABLISHED_MS
from quorate.shards.storage.store.small_file import read_small_file, write_small_file
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.replicas import NAMES, configs, members, refusal, running
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

Config = quorate.ReplicaConfig


def with_peer(folder: Path, name: str = "n1") -> Config:
    port = free_port(1)
    listen, peer = f"127.0.0.1:{port}", f"127.0.0.1:{port + 100}"
    return Config(name=name, data=folder / name, listen=listen, peer=peer, groups=1)


def founding(config: Config) -> Config:
    return replace(config, cluster={config.name: config.peer})


def refused_by_serve(config: Config, *flags: str) -> str:
    own = "--name", config.name, "--data", str(config.data), "--listen", config.listen, "--peer", config.peer
    done = command("serve", *own, *flags)
    assert (done.returncode, done.stdout) == (1, "")
    return done.stderr


def refused_by_file(config: Config) -> str:
    file = Path(config.data).with_suffix(".toml")
    file.write_text(f'name = "n1"\ndata = "n1"\nlisten = "{config.listen}"\npeer = "{config.peer}"\n')
    done = command("serve", "--config", str(file))
    assert (done.returncode, done.stdout) == (1, "")  # So systemd retries until the disk is mounted.
    return done.stderr


def refused_by_blocking_replica(config: Config) -> str:
    with pytest.raises(quorate.StartError) as refused, quorate.blocking.Replica(config):
        pass
    return str(refused.value)


STARTS: dict[str, Callable[[Config], str]] = {
    "flags": refused_by_serve,
    "file": refused_by_file,
    "processes": lambda config: refused_by_serve(config, "--processes", "2"),
    "Replica": lambda config: trio.run(refusal, config),
    "blocking.Replica": refused_by_blocking_replica,
}


@pytest.mark.parametrize("start", STARTS)
def test_a_peer_port_alone_starts_no_cluster(tmp_path: Path, start: str) -> None:
    config = with_peer(tmp_path)
    said = STARTS[start](config)
    for remedy in ("mount the disk", "quorate member replace n1", "--join", f"--cluster n1={config.peer}"):
        assert remedy in said
    assert not Path(config.data).exists()


@pytest.mark.parametrize("left", ["lost+found", ".snapshots", "+2", "a store that never joined"])
async def test_leftovers_are_no_cluster(tmp_path: Path, left: str) -> None:
    config = with_peer(tmp_path)
    if " " in left:
        async with quorate.Replica(
            replace(config, cluster=f"n1={config.peer},n2={with_peer(tmp_path).peer}")
        ):
            pass
    else:
        (tmp_path / "n1" / left).mkdir(parents=True)
    assert "has no data of a cluster" in await refusal(config)


@pytest.mark.parametrize("origin", ["--cluster", "no peer port", "restore"])
async def test_a_peer_port_alone_suffices_until_the_disk_is_lost(tmp_path: Path, origin: str) -> None:
    config = with_peer(tmp_path)
    async with running(founding(config) if origin == "--cluster" else replace(config, peer=None)) as client:
        await client.map("m").put("k", 1)
        await saving.save(client, tmp_path / "backup")
    if origin == "restore":
        shutil.rmtree(config.data)
        await refusal(config)  # It leaves nothing in the way of the restore.
        restoring.restore(tmp_path / "backup", Path(config.data), "n1", RestoreOptions(), lock_wait_s=0)
    async with running(config) as client:
        assert await client.map("m").get("k") == 1
    shutil.rmtree(config.data)
    assert "has no data of a cluster" in await refusal(config)


async def test_one_of_several_initial_members_is_refused_by_the_others(tmp_path: Path) -> None:
    chosen = configs(tmp_path, *NAMES, groups=1)
    async with members(chosen):
        pass
    shutil.rmtree(chosen["n1"].data)
    async with quorate.Replica(chosen["n2"]):
        assert "its directory was emptied or replaced" in await refusal(chosen["n1"])


async def grow_and_wipe(tmp_path: Path, second_name: str) -> tuple[Config, Config]:
    """Returns the settings of a cluster's first node, n1, which has lost its disk, and of its second node."""
    first = founding(with_peer(tmp_path))
    second = replace(with_peer(tmp_path, second_name), join=first.peer)
    async with running(first), running(second):
        pass
    shutil.rmtree(first.data)
    return first, second


@pytest.mark.parametrize("member", ["a", "z"], ids=["dials", "probes"])
async def test_a_lone_founder_stops_for_good_when_its_old_cluster_finds_it(
    tmp_path: Path, member: str
) -> None:
    first, second = await grow_and_wipe(tmp_path, member)
    async with running(first) as client:  # The other node is down, so nothing reveals the mistake yet.
        await client.map("m").put("k", 1)
    async with quorate.Replica(second):
        said = await refusal(first)
    assert f"{member!r} knows it as a member of cluster" in said
    assert "quorate member replace n1" in said
    assert await refusal(first) == said
    mark = tmp_path / "n1" / "contested"
    assert said.endswith(f"delete {mark}")
    mark.unlink()
    async with running(first) as client:
        assert await client.map("m").get("k") == 1


async def test_a_lone_founder_that_starts_first_stops_and_the_old_member_runs(tmp_path: Path) -> None:
    """The member still has the founder's address in ``join``."""
    first, second = await grow_and_wipe(tmp_path, "n2")

    async def run_first(task_status: trio.TaskStatus[None]) -> None:
        with pytest.raises(quorate.StartError, match="knows it as a member"):
            async with quorate.Replica(first) as replica:
                await replica.ready()
                task_status.started()
                await trio.sleep_forever()
        has_stopped.set()

    has_stopped = trio.Event()
    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(run_first)
            async with quorate.Replica(second):
                await has_stopped.wait()


async def test_a_member_with_join_does_not_start_beside_the_successor_of_its_cluster(tmp_path: Path) -> None:
    first = founding(with_peer(tmp_path))
    second = replace(with_peer(tmp_path, "n2"), join=first.peer)
    async with running(first), running(second):
        pass
    recover(Path(first.data), also=[Path(second.data)], yes=True, lock_wait=0)
    async with running(first):
        assert "n2 belongs to cluster" in await refusal(second)


async def test_a_lone_founder_that_waits_never_serves_beside_its_old_cluster(tmp_path: Path) -> None:
    first, second = await grow_and_wipe(tmp_path, "n2")
    async with quorate.Replica(second):
        with pytest.raises(quorate.StartError, match="knows it as a member"), trio.fail_after(GUARD_S):
            await run_node(replace(load_config(first)[0], bootstrap_wait_s=GUARD_S))
    assert not (tmp_path / "n1" / "founding").exists()


async def test_a_lone_founder_serves_after_its_wait(tmp_path: Path) -> None:
    config = replace(load_config(founding(with_peer(tmp_path)))[0], bootstrap_wait_s=0.05)
    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            await (await nursery.start(run_node, config)).ready.wait()
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("cluster", "waits"),
    [
        ("n1=192.0.2.1:7500", True),
        ("n1=0.0.0.0:7500", True),
        ("n1=127.0.0.1:7500", False),
        ("n1=192.0.2.1:7500,n2=192.0.2.2:7500", False),
        (None, False),
    ],
)
def test_only_a_lone_founder_that_other_hosts_can_reach_waits(cluster: str | None, waits: bool) -> None:
    config = Config(name="n1", data="n1", listen="127.0.0.1:7400", cluster=cluster, allow_plaintext=True)
    assert bool(load_config(config)[0].bootstrap_wait_s) == waits


STRANGER = Hello(PEER_VERSION, Purpose.PROBE, "n9", "n1", b"s" * 16, b"b" * 16, b"c" * 16, node=2)
"""The greeting of another cluster's member."""


async def assert_survives(config: Config, client: quorate.Client, hello: Hello) -> None:
    """Greets the node, and checks that it answers and still serves."""
    host, port = (config.peer or config.cluster[config.name]).split(":")
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        await stream.send_all(encode_hello(PeerFrameKind.HELLO, hello))
        assert await stream.receive_some()
    assert await client.counter("c").increment()


@pytest.mark.parametrize("reason", ["old", "founded by 1.3", "recovered", "restored"])
async def test_a_stranger_cannot_stop_an_established_single_node(tmp_path: Path, reason: str) -> None:
    config = founding(with_peer(tmp_path))
    data = Path(config.data)
    async with running(config) as client:
        await saving.save(client, tmp_path / "backup")
    fields = read_small_file(data / "founding")
    if reason == "old":
        write_small_file(data / "founding", {**fields, "unix_ms": fields["unix_ms"] - ESTABLISHED_MS})
    elif reason == "founded by 1.3":
        write_small_file(data / "founding", {"stores": fields["stores"]})
    elif reason == "recovered":
        recover(data, yes=True, lock_wait=0)
    else:
        shutil.rmtree(data)
        restoring.restore(tmp_path / "backup", data, "n1", RestoreOptions(), lock_wait_s=0)
    async with running(config) as client:
        await assert_survives(config, client, STRANGER)


@pytest.mark.parametrize("joins", [False, True])
async def test_a_stranger_cannot_stop_a_new_cluster_of_two_hosts(tmp_path: Path, joins: bool) -> None:
    chosen = configs(tmp_path, "n1", "n2", groups=1)
    if joins:
        first = founding(with_peer(tmp_path))
        chosen = {"n1": first, "n2": replace(with_peer(tmp_path, "n2"), join=first.peer)}
    async with members(chosen) as replicas, replicas["n1"].client() as client:
        for name, config in chosen.items():
            await assert_survives(config, client, STRANGER._replace(expected=name))


async def test_only_a_member_of_an_unrelated_cluster_that_expects_the_node_stops_it(tmp_path: Path) -> None:
    config = founding(with_peer(tmp_path))
    async with running(config) as client:
        related = (await client.shard_map()).cluster_id[:8] + bytes(8)
        for change in (
            {"expected": "n7"},
            {"cluster_id": b"", "node": 0},
            {"cluster_id": related},
            {"purpose": Purpose.JOIN},
        ):
            await assert_survives(config, client, STRANGER._replace(**change))
