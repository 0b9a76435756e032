"""Clients and nodes of release 1.3 work together with current ones."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from quorate import connect
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.version import VERSION
from quorate.primitives.wire.codec import encode_key
from tests.compat.everything import REPLACED, SHARED
from tests.compat.small_client import COUNTER_TYPE, MAP_TYPE, SmallClient
from tests.compat.upgrading import use_every_handle
from tests.helpers.devprocess import CODE, free_port, quorate
from tests.helpers.nodeprocess import Cluster, a_cluster
from tests.helpers.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]


def use_the_command_line(url: str, code: Path) -> None:
    """Runs a command under a lock."""
    done = quorate("lock", "run", "nightly", "--", "echo", "done", url=url, code=code)
    assert (done.returncode, done.stdout, done.stderr) == (0, "done\n", "")


def test_todays_client_and_command_line_work_at_a_former_node(tmp_path: Path, last_release: Path) -> None:
    port = free_port(1)
    node = NodeProcess(
        [
            "--name",
            "n1",
            "--data",
            str(tmp_path / "n1"),
            "--listen",
            f"127.0.0.1:{port}",
            "--groups",
            "2",
            "--peer",
            f"127.0.0.1:{port + 100}",
        ],
        tmp_path / "errors",
        code=last_release,
    )
    try:
        node.wait_until_ready()
        url = f"quorate://127.0.0.1:{port}"
        use_every_handle("write", url, CODE)
        use_the_command_line(url, CODE)
    finally:
        node.end()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, last_release: Path) -> Iterator[Cluster]:
    """Three nodes, the first of release 1.3."""
    with a_cluster(tmp_path_factory.mktemp("data"), groups=2) as running:
        running.start("n1", code=last_release)
        running.start("n2", "n3")
        running.wait_until_ready("n1", "n2", "n3")
        yield running


def share_dicts(cluster: Cluster) -> list[str]:
    """Puts dicts with the current client, for another one to replace, and returns their keys. They are in the
    second group, whose leader, the second node, is current."""
    with contextlib.closing(SmallClient([("127.0.0.1", cluster.port + 1)])) as client:
        shared = client.create(SHARED, MAP_TYPE, 16)
        slots = {str(key): client.place(shared, encode_key(str(key)))[0] for key in range(32)}
        keys = [key for key, slot in slots.items() if client.owners[slot] == 2]

    async def put() -> None:
        async with connect(cluster.url("n2")) as client:
            await client.map(SHARED).put_many({key: {"b": 1, "a": {"d": 2, "c": 3}} for key in keys})

    trio.run(put)
    return keys


def shared(cluster: Cluster) -> dict[Any, Any]:
    """Reads them again."""

    async def get() -> dict[Any, Any]:
        async with connect(cluster.url("n2")) as client:
            return {key: value async for key, value in client.map(SHARED).items()}

    return trio.run(get)


def test_a_former_client_and_command_line_work_at_todays_nodes(last_release: Path, cluster: Cluster) -> None:
    keys = share_dicts(cluster)
    use_every_handle("write", cluster.url("n2"), last_release)
    assert keys
    assert shared(cluster) == dict.fromkeys(keys, REPLACED)
    use_every_handle("read", cluster.url("n1"), CODE)
    use_the_command_line(cluster.url("n3"), last_release)


def test_replicas_of_both_releases_are_alike(cluster: Cluster) -> None:
    status = cluster.status("--hashes", name="n2")
    assert not status["hashes_missing"]
    hashes = {(replica["group"], replica["hash"]) for replica in status["hashes"]}
    assert len(status["hashes"]) == 3 * len(hashes) == 9


@pytest.mark.parametrize("asked", ["n1", "n2"])
def test_status_tells_which_nodes_run_an_older_release_and_whether_their_replicas_are_up(
    cluster: Cluster, asked: str
) -> None:
    done = quorate("status", "--replicas", url=cluster.url(asked))
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith("The cluster is healthy: 3 of 3 nodes up")
    assert "n1 runs an older release." in done.stdout
    assert "not responding" not in done.stdout
    assert re.search(rf" n1 .* yes +1\.3\.0 +{LEVEL_MIN}$", done.stdout, re.MULTILINE), done.stdout
    status = cluster.status(name=asked)
    shown = {node["name"]: (node["release"], node["level"]) for node in status["nodes"]}
    assert shown == {"n1": ("1.3.0", LEVEL_MIN), "n2": (VERSION, LEVEL), "n3": (VERSION, LEVEL)}
    assert status["level"] == LEVEL_MIN


def test_status_works_between_the_last_release_and_todays_while_a_node_is_down(
    tmp_path: Path, last_release: Path
) -> None:
    with a_cluster(tmp_path, groups=1) as mixed:
        mixed.start("n1", code=last_release)
        mixed.start("n2", "n3")
        mixed.wait_until_ready(*NAMES)
        mixed.kill("n3")
        for asked in ("n1", "n2"):
            wait_until(lambda: quorate("status", url=mixed.url(asked)).returncode == 0)  # noqa: B023
            status = mixed.status(name=asked)
            nodes = {node["name"]: node for node in status["nodes"]}
            assert nodes["n1"]["level"] == status["level"] < LEVEL
            assert (nodes["n2"]["release"], nodes["n2"]["level"]) == (VERSION, LEVEL)
            assert (nodes["n3"]["release"], nodes["n3"]["level"]) == (None, None)
        table = quorate("status", url=mixed.url("n2")).stdout
        assert re.search(r" n3 .* no +- +-$", table, re.MULTILINE), table
        for words in (["status"], ["status", "-w", "simple"], ["top", "--count", "1"]):
            done = quorate(*words, url=mixed.url("n2"), code=last_release)
            assert (done.returncode, "n2" in done.stdout) == (0, True), done.stderr


@pytest.mark.parametrize("asked", ["n1", "n2"])
def test_the_level_is_not_raised_while_a_member_runs_the_last_release(cluster: Cluster, asked: str) -> None:
    done = quorate("cluster", "upgrade", url=cluster.url(asked))
    assert done.returncode == 1
    assert "upgrade" in done.stderr.removeprefix("quorate: "), done.stderr
    assert cluster.status(name="n2")["level"] == LEVEL_MIN


def test_a_client_written_from_the_protocols_page_counts_once_while_its_leader_is_killed(
    cluster: Cluster,
) -> None:
    addresses = [("127.0.0.1", cluster.port + number) for number in range(3)]
    with contextlib.closing(SmallClient(addresses)) as client:
        users = client.create("users of the small client", MAP_TYPE, None)
        client.put(users, "Zoë", {"age": 3})
        assert client.get(users, "Zoë") == {"age": 3}
        assert client.get(users, "nobody") is None
        client.keep_alive()
        counter = client.create("small counter", COUNTER_TYPE, 0)
        leader = client.leaders[client.owners[counter.slot]] - 1
    with contextlib.closing(SmallClient(addresses[leader:] + addresses[:leader])) as client:
        for number in range(1, 41):
            if number == 20:
                cluster.kill(NAMES[leader])
            assert client.add(counter, 1) == number
        assert client.connections > 1
