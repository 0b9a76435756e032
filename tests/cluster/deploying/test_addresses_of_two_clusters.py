"""A new client does not choose between two clusters that answer at its addresses."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

import quorate
from quorate.bench.harness.nodes.cluster import Cluster
from quorate.bench.harness.ports import PEER_PORTS
from quorate.router.client.admin import retry_refused
from quorate.router.session.network import survey
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.restored_nodes import run, serve
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, int]]:
    """The client ports of two clusters, whose only nodes have the same name."""
    first = free_port(2)
    with ExitStack() as stack:
        for port in first, first + 1:
            data = tmp_path_factory.mktemp("data")
            config = quorate.ReplicaConfig(name="n1", data=data, listen=f"127.0.0.1:{port}", groups=1)
            stack.enter_context(quorate.blocking.Replica(config)).ready(timeout=GUARD_S)
        yield first, first + 1


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients in this process wait for a node however busy the host is."""
    monkeypatch.setattr(survey, "SURVEY_MS", int(GUARD_S * 2000))
    monkeypatch.setattr(survey, "OPENING_MS", int(GUARD_S * 2000))


@pytest.mark.interpreted
@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_every_call_of_a_client_fails(ports: tuple[int, int], host: str) -> None:
    with trio.fail_after(GUARD_S):
        async with quorate.connect(f"quorate://{host}:{ports[0]},{host}:{ports[1]}") as client:
            calls = client.lock("l").try_acquire, client.counter("c").increment, client.status
            for call in *calls, lambda: retry_refused(client.status, 0):
                with pytest.raises(quorate.ClusterMismatch, match="belong to different clusters") as raised:
                    await call()
                assert all(f"{host}:{port}" in str(raised.value) for port in ports)


@pytest.mark.interpreted
@pytest.mark.usefixtures("patient")
def test_a_blocking_client_fails(ports: tuple[int, int]) -> None:
    url = f"quorate://127.0.0.1:{ports[0]},127.0.0.1:{ports[1]}"
    with quorate.blocking.connect(url) as client, pytest.raises(quorate.ClusterMismatch):
        client.counter("c").add(1, timeout=GUARD_S)


@pytest.mark.interpreted
@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("other", ["closed", "alias"])
async def test_an_address_that_answers_ends_the_wait(ports: tuple[int, int], other: str) -> None:
    address = f"127.0.0.1:{free_port(1)}" if other == "closed" else f"localhost:{ports[0]}"
    with trio.fail_after(GUARD_S):
        async with quorate.connect(f"quorate://127.0.0.1:{ports[0]},{address}") as client:
            assert await client.counter("c").increment()


def test_a_silent_address_does_not_keep_a_command_from_its_cluster(ports: tuple[int, int]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"quorate://127.0.0.1:{ports[0]},127.0.0.1:{silent.getsockname()[1]}"
        assert command("counter", "add", "silent", url=url).stdout == "1\n"


@pytest.mark.interpreted
@pytest.mark.usefixtures("patient")
def test_a_new_client_does_not_choose_old_nodes_that_run_beside_a_restored_one(tmp_path: Path) -> None:
    port, backup, restored = free_port(3), str(tmp_path / "backup"), tmp_path / "restored"
    old = Cluster(tmp_path, port, groups=1)

    def read(url: str) -> object:
        with quorate.blocking.connect(url, call_timeout=GUARD_S) as client:
            try:
                return client.map("m").get("k")
            except quorate.ClusterMismatch:
                return "mismatch"

    with ExitStack() as stack:
        stack.callback(old.stop)
        old.start(*old.names)
        old.wait_until_ready(*old.names)
        run("snapshot", "save", backup, url=old.url())
        with quorate.blocking.connect(old.url(), call_timeout=GUARD_S) as client:
            client.map("m").put("k", "old")
        old.nodes.pop("n1").end()
        assert read(old.url()) == "old", "a node that is merely down is no obstacle"
        run("snapshot", "restore", "--lock-wait=0", backup, str(restored), "--name", "n1")
        stack.callback(serve(restored, port, "--peer", f"127.0.0.1:{port + PEER_PORTS}").end)
        for url in old.url(), old.url().replace("127.0.0.1", "localhost"):
            assert {read(url) for _ in range(8)} <= {"mismatch", None}


def test_a_running_client_follows_a_restore_only_to_the_address_of_a_node(tmp_path: Path) -> None:
    port, backup, restored = free_port(4), str(tmp_path / "backup"), tmp_path / "restored"
    old, stale = Cluster(tmp_path, port, groups=1), port + 3

    def has_refused_the_copy() -> bool:
        with pytest.raises(TimeoutError) as raised:
            client.map("m").get("k", timeout=0.5)
        return "restart the program if it should use that copy" in str(raised.value)

    with ExitStack() as stack:
        stack.callback(old.stop)
        old.start(*old.names)
        old.wait_until_ready(*old.names)
        url = f"{old.url()},127.0.0.1:{stale}"
        client = stack.enter_context(quorate.blocking.connect(url, call_timeout=GUARD_S))
        client.map("m").put("k", "saved")
        run("snapshot", "save", backup, url=old.url())
        client.map("m").put("k", "newer")
        run("snapshot", "restore", "--lock-wait=0", backup, str(restored), "--name", "n1")
        stack.callback((rehearsal := serve(restored, stale)).end)
        old.stop()
        wait_until(has_refused_the_copy)
        rehearsal.end()
        stack.callback(serve(restored, port).end)
        assert client.map("m").get("k") == "saved"
