"""TLS of a node and its clients, with real sockets and certificates."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import anyio
import pytest
import trio

import quorate
import quorate.blocking
from quorate.ops.cli import app
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.router.client.fleet import SHARED_READER_CLIENTS_MIN
from quorate.router.links.link import SocketLink
from quorate.router.links.network import SYSTEM, open_stream
from quorate.router.links.tlslink import dial_secured
from quorate.router.tls.certificates import Credentials
from tests.helpers.certificates import files
from tests.helpers.devprocess import free_port
from tests.helpers.loops import both_loops
from tests.helpers.waiting import GUARD_S


@pytest.fixture(scope="module")
def certs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with a CA, the node n1, the client root, and old, whose certificate has expired."""
    directory = tmp_path_factory.mktemp("certs")
    create_ca(directory, 1)
    create_node(directory, "n1", ("n1.test",), 1)
    create_client(directory, "root", 1)
    create_client(directory, "old", 0)
    return directory


def configured(certs: Path, data: Path, *, plaintext: bool = False) -> quorate.ReplicaConfig:
    port = free_port(1)
    return quorate.ReplicaConfig(
        name="n1",
        data=data,
        listen=f"0.0.0.0:{port}",
        peer=f"127.0.0.1:{port + 100}",
        cluster=f"n1=127.0.0.1:{port + 100}",
        advertise=f"127.0.0.1:{port}",
        groups=1,
        tls=files(certs, "n1"),
        allow_plaintext=plaintext,
    )


@pytest.fixture(scope="module")
def address(certs: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a node that accepts TLS only."""
    config = configured(certs, tmp_path_factory.mktemp("node"))
    with quorate.blocking.Replica(config) as replica:
        replica.ready(timeout=GUARD_S)
        yield str(config.advertise)


@pytest.mark.cluster
@both_loops
async def test_a_client_sends_and_receives_more_than_a_socket_holds(address: str, certs: Path) -> None:
    async with quorate.connect(f"quorate://{address}", tls=files(certs, "root")) as client:
        names = client.map("m")
        with anyio.fail_after(GUARD_S):
            async with anyio.create_task_group() as group:
                for at in range(8):
                    group.start_soon(names.put, at, os.urandom(900_000))
            assert {len(await names.get(at) or b"") for at in range(8)} == {900_000}


@pytest.mark.cluster
async def test_the_reader_of_many_clients_receives_large_answers(address: str, certs: Path) -> None:
    async with AsyncExitStack() as stack:
        for _ in range(SHARED_READER_CLIENTS_MIN):
            connecting = quorate.connect(f"quorate://{address}", tls=files(certs, "root"))
            client = await stack.enter_async_context(connecting)
        for size in (1, 16_384, 65_536, 900_000):
            await client.map("shared").put(size, bytes(size))
            assert await client.map("shared").get(size) == bytes(size)


@pytest.mark.cluster
def test_threads_and_the_command_line_take_the_files_from_the_url(
    address: str, certs: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    url = f"quorates://{address}?ca={certs}/ca.crt&cert={certs}/root.crt&key={certs}/root.key"
    with quorate.blocking.connect(url) as client:
        assert client.counter("c").increment() == 1
    assert app.run(["--url", url, "counter", "add", "c"]) == 0
    named = ["--tls-ca", "ca.crt", "--tls-cert", "root.crt", "--tls-key", "root.key"]
    named[1::2] = [str(certs / file) for file in named[1::2]]
    assert app.run(["--url", f"quorate://{address}", *named, "counter", "add", "c"]) == 0
    assert capsys.readouterr().out.split() == ["2", "3"]


@pytest.mark.cluster
def test_the_command_for_another_node_names_its_certificate(
    address: str, certs: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    url = f"quorates://{address}?ca={certs}/ca.crt&cert={certs}/root.crt&key={certs}/root.key"
    assert app.run(["--url", url, "member", "add", "n2"]) == 0
    printed = capsys.readouterr()
    assert f"--tls-cert {certs}/n2.crt --tls-key {certs}/n2.key --tls-ca {certs}/ca.crt" in printed.out
    assert f"`quorate cert node n2 --host 127.0.0.1 --dir {certs}`" in printed.err
    assert app.run(["--url", url, "member", "add", "n2", "--host", "n2.test"]) == 0
    printed = capsys.readouterr()
    assert "--tls-cert n2.crt" in printed.out and "--allow-plaintext" not in printed.out
    assert "copy n2.crt, n2.key and ca.crt to its host" in printed.err


@pytest.mark.cluster
@pytest.mark.parametrize(
    ("who", "host", "words"),
    [
        (None, "127.0.0.1", "requires a client certificate; name one with its key"),
        ("old", "127.0.0.1", "has expired; create a new one"),
        ("root", "127.0.0.2", "does not name 127.0.0.2; add it: `quorate cert node NAME --host 127.0.0.2`"),
    ],
)
@both_loops
async def test_a_refused_client_learns_the_remedy(
    address: str, certs: Path, who: str | None, host: str, words: str
) -> None:
    url = f"quorate://{address.replace('127.0.0.1', host)}"
    async with quorate.connect(url, tls=files(certs, who)) as client:
        with pytest.raises(quorate.Unavailable) as caught, anyio.fail_after(GUARD_S):
            await client.reach()
    assert words in str(caught.value)


@pytest.mark.cluster
def test_a_client_without_a_ca_is_told_to_name_it(address: str) -> None:
    words = r"does not trust .* name the cluster's \(tls-ca\)"
    with (
        quorate.blocking.connect(f"quorates://{address}") as client,
        pytest.raises(quorate.Unavailable, match=words),
    ):
        client.reach(timeout=GUARD_S)


@pytest.mark.cluster
@pytest.mark.parametrize("port", ["peer", "admin"])
def test_a_client_at_another_port_of_the_node_is_told_so(port: str, tmp_path: Path, certs: Path) -> None:
    at = {"listen": free_port(2), "admin": free_port(1)}
    addresses = {name: f"127.0.0.1:{number}" for name, number in at.items()}
    addresses["peer"] = f"127.0.0.1:{at['listen'] + 1}"
    tls = files(certs, "n1") if port == "peer" else None
    cluster = {"n1": addresses["peer"]}
    config = quorate.ReplicaConfig(name="n1", data=tmp_path, cluster=cluster, groups=1, tls=tls, **addresses)
    with quorate.blocking.Replica(config) as replica:
        replica.ready(timeout=GUARD_S)
        own = files(certs, "root") if port == "peer" else None
        with (
            quorate.blocking.connect(f"quorate://{addresses[port]}", tls=own) as client,
            pytest.raises(quorate.Unavailable, match="connect to the address of its --listen"),
        ):
            client.reach(timeout=GUARD_S)


@pytest.mark.cluster
@both_loops
async def test_a_client_without_tls_is_told_so(address: str) -> None:
    async with quorate.connect(f"quorate://{address}") as client:
        with pytest.raises(quorate.QuorateError, match="accepts TLS only; connect with a CA"):
            with anyio.fail_after(GUARD_S):
                await client.counter("c").increment()


@pytest.mark.cluster
@both_loops
async def test_a_client_with_tls_is_told_that_the_node_has_none(tmp_path: Path, certs: Path) -> None:
    address = f"127.0.0.1:{free_port(1)}"
    config = quorate.ReplicaConfig(name="n1", data=tmp_path, listen=address, groups=1)
    tls = files(certs, "root")
    async with quorate.Replica(config), quorate.connect(f"quorate://{address}", tls=tls) as client:
        with pytest.raises(quorate.Unavailable, match="it does not use TLS; connect without TLS, or start"):
            with anyio.fail_after(GUARD_S):
                await client.reach()


@pytest.mark.cluster
@both_loops
async def test_one_port_accepts_both_while_a_cluster_changes_over(tmp_path: Path, certs: Path) -> None:
    config = configured(certs, tmp_path, plaintext=True)
    async with quorate.Replica(config) as replica:
        await replica.ready()
        for tls in (None, files(certs, "root")):
            async with quorate.connect(f"quorate://{config.advertise}", tls=tls) as client:
                with anyio.fail_after(GUARD_S):
                    await client.counter("c").increment()


@pytest.mark.cluster
async def test_the_peer_port_refuses_a_clients_certificate(address: str, certs: Path) -> None:
    host, port = address.split(":")
    dial = partial(open_stream, host, int(port) + 100, GUARD_S)
    link = SocketLink(*await dial_secured(dial, SYSTEM, Credentials(files(certs, "root")), host))
    with trio.fail_after(GUARD_S):
        assert b"'CN=root' is not a node's certificate" in await link.receive()
    link.close()


def test_files_that_cannot_be_used_are_named(tmp_path: Path, certs: Path) -> None:
    both = quorate.Tls(certs / "ca.crt", certs / "root.crt", certs / "old.key")
    for tls, words in (
        (both, r"the key \S+old.key does not fit the certificate \S+root.crt; use"),
        (quorate.Tls(tmp_path / "none.crt"), r"cannot read \S+none.crt: no such file"),
        (quorate.Tls(certs / "ca.key"), r"ca.key has no certificate in PEM format"),
    ):
        with pytest.raises(ValueError, match=words):
            quorate.connect("quorate://127.0.0.1", tls=tls)
    config = configured(certs, tmp_path)
    client = quorate.ReplicaConfig(name="n1", data=tmp_path, listen=config.listen, tls=files(certs, "root"))
    with pytest.raises(quorate.StartError, match=r"root\.crt is not a node's certificate; create one"):
        quorate.blocking.Replica(client).__enter__()
