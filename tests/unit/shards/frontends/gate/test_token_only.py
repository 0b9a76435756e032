"""Nodes that let in clients by their tokens alone, over TLS. Everybody else still needs a certificate."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import pytest
import trio

import quorate
import quorate.blocking
from quorate.ops.cli import app
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.router.links.link import LinkLost, SocketLink
from quorate.router.links.network import SYSTEM, open_stream
from quorate.router.links.tlslink import dial_secured
from quorate.router.tls.certificates import Credentials
from tests.helpers.certificates import turn_access_off
from tests.helpers.devprocess import free_port
from tests.helpers.loops import both_loops
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


class Node:
    """A node that takes tokens alone, with access control off, and an administrator's certificate."""

    def __init__(self, folder: Path, port: int) -> None:
        self.folder, self.port = folder, port
        self.address = f"127.0.0.1:{port}"
        self.url = f"quorates://{self.address}?ca={folder}/ca.crt"

    def run(self, *words: str) -> int:
        """Runs a command with the administrator's certificate."""
        own = f"&cert={self.folder}/root.crt&key={self.folder}/root.key"
        return app.run(["--url", self.url + own, *words])

    def token(self, user: str) -> Path:
        """A new token of a user."""
        file = self.folder / f"{user}-{time.monotonic_ns()}.token"
        assert self.run("user", "set", user, "admin") == 0
        assert self.run("token", "create", user, "--file", str(file)) == 0
        return file

    def client(self, token: Any) -> Any:
        """A client whose keepalives are too rare to tell it of a revocation within the guard."""
        return quorate.connect(self.url, token=token, session_timeout=10 * GUARD_S)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("certs")
    create_ca(folder, 1)
    create_node(folder, "n1", (), 1)
    create_client(folder, "root", 1)
    made = Node(folder, free_port(1))
    config = quorate.ReplicaConfig(
        name="n1",
        data=tmp_path_factory.mktemp("data"),
        listen=made.address,
        groups=1,
        cluster=f"n1=127.0.0.1:{made.port + 100}",
        allow_token_only=True,
        tls=quorate.Tls(folder / "ca.crt", folder / "n1.crt", folder / "n1.key"),
    )
    with quorate.blocking.Replica(config) as replica:
        turn_access_off(replica)
        yield made


@both_loops
async def test_a_token_is_enough_and_nothing_is_not(node: Node) -> None:
    good = await anyio.to_thread.run_sync(node.token, "alice")
    forged = good.read_text().strip() + "a"
    with anyio.fail_after(GUARD_S):
        async with node.client(good) as client:
            assert await client.counter("c").increment() > 0
        for token, words in ((None, "only clients that show"), (forged, "the token is not valid")):
            async with node.client(token) as client:
                with pytest.raises(quorate.PermissionDenied, match=words):
                    await client.counter("c").increment()


def test_threads_and_the_command_line_need_no_certificate_either(node: Node) -> None:
    token = node.token("bob")
    with quorate.blocking.connect(node.url, token=token) as client:
        client.map("m").put("x", 1)
    assert app.run(["--url", node.url, "--token-file", str(token), "map", "get", "m", "x"]) == 0
    assert app.run(["--url", node.url, "map", "get", "m", "x"]) == 7


@both_loops
async def test_a_revoked_token_ends_what_is_open_although_access_control_is_off(node: Node) -> None:
    token = await anyio.to_thread.run_sync(node.token, "carol")
    with anyio.fail_after(GUARD_S):
        async with node.client(token) as client, client.map("watched").watch() as events:
            await client.map("watched").put("x", 1)
            await anext(events)
            id = token.read_text().split("_")[1]
            assert await anyio.to_thread.run_sync(node.run, "token", "revoke", id) == 0
            with pytest.raises(quorate.PermissionDenied):
                await client.map("watched").wait_for(["never"])
            with anyio.move_on_after(0.1) as wait:
                await anext(events)
            assert wait.cancelled_caught, "the watch waits for a new token in the file"


async def test_nodes_still_need_a_certificate(node: Node) -> None:
    credentials = Credentials(quorate.Tls(node.folder / "ca.crt"))
    dial = partial(open_stream, "127.0.0.1", node.port + 100, GUARD_S)
    with trio.fail_after(GUARD_S):
        link = SocketLink(*await dial_secured(dial, SYSTEM, credentials, "127.0.0.1"))
        with pytest.raises(LinkLost, match="requires a client certificate"):  # TLS 1.3 tells it late.
            await link.receive()
        link.close()


def test_a_certificate_that_is_shown_must_be_valid(node: Node, tmp_path: Path) -> None:
    token = node.token("dora")
    create_ca(tmp_path, 1)
    create_client(tmp_path, "dora", 1)
    foreign = quorate.Tls(node.folder / "ca.crt", tmp_path / "dora.crt", tmp_path / "dora.key")
    with (
        quorate.blocking.connect(node.url, tls=foreign, token=token) as client,
        pytest.raises(quorate.Unavailable, match="does not trust the CA"),
    ):
        client.reach()
