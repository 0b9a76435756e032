"""The order in which a whole node stops: first the handover, then its clients, a part at a time."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

import quorate
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.router.wire.connection import encode_hello
from quorate.router.wire.frames import FrameKind, encode_control
from quorate.shards.frontends import native
from quorate.shards.node.driver import Driver
from quorate.shards.node.node import run_node
from quorate.shards.runtime.process.config import NodeConfig
from tests.helpers.certificates import files
from tests.helpers.devprocess import free_port
from tests.helpers.frame_stream import FrameStream
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
HOST = "127.0.0.1"
PAUSE_S = 0.0987
"""No other sleep has this length, so the test recognizes the pauses between the parts."""


def configs(folder: Path, count: int, *, uses_tls: bool) -> list[NodeConfig]:
    port = free_port(count)
    cluster = {f"n{at + 1}": (HOST, port + 100 + at) for at in range(count)}
    if uses_tls:
        create_ca(folder, 1)
        create_client(folder, "root", 1)
        for name in cluster:
            create_node(folder, name, (), 1)
    return [
        NodeConfig(
            name=name,
            data=folder / name,
            listen=(HOST, port + at),
            peer=peer,
            advertise=(HOST, port + at),
            cluster=cluster,
            groups=1,
            owns_process=False,
            tls=files(folder, name) if uses_tls else None,
        )
        for at, (name, peer) in enumerate(cluster.items())
    ]


@asynccontextmanager
async def greeted(config: NodeConfig, tls: quorate.Tls | None) -> AsyncIterator[FrameStream]:
    """A client that does not reconnect."""
    async with await trio.open_tcp_stream(*config.listen) as stream:
        if tls is not None:
            context = ssl.create_default_context(cafile=tls.ca)
            context.load_cert_chain(tls.cert, tls.key)
            stream = trio.SSLStream(stream, context, server_hostname=HOST)
        client = FrameStream(stream)
        await stream.send_all(encode_hello("test"))
        assert (await client.next())[0] == FrameKind.WELCOME
        yield client


async def served(clients: list[FrameStream]) -> list[int]:
    """The indexes of the clients that still get an answer."""
    found = []
    for index, client in enumerate(clients):
        with suppress(trio.BrokenResourceError):
            await client.stream.send_all(encode_control(FrameKind.MAP_REQUEST, []))
            while (frame := await client.next()) is not None:
                if frame[0] == FrameKind.MAP:
                    found.append(index)
                    break
    return found


async def steps_of_a_stop(folder: Path, patch: pytest.MonkeyPatch, *, nodes: int, uses_tls: bool) -> list:
    """Stops n1 while it has five clients. Notes its steps, each with the clients that it then serves."""
    first, *others = configs(folder, nodes, uses_tls=uses_tls)
    clients, steps, sleep, hand_over = [], [], trio.sleep, Driver.hand_over

    async def noted_sleep(seconds: float) -> None:
        if seconds == PAUSE_S:
            steps.append(("pause", await served(clients)))
        await sleep(seconds)

    async def noted_hand_over(driver: Driver) -> None:
        await hand_over(driver)
        steps.append(("handed over", await served(clients)))

    patch.setattr(native, "DISMISS_BATCH_SIZE", 2)
    patch.setattr(native, "DISMISS_PAUSE_S", PAUSE_S)
    patch.setattr(native, "DISMISS_S", GUARD_S)
    async with trio.open_nursery() as peers, AsyncExitStack() as stack:
        for config in others:
            await peers.start(run_node, config)
        with patch.context() as stopping, trio.fail_after(GUARD_S):
            async with trio.open_nursery() as nursery:
                node = await nursery.start(run_node, first)
                await node.ready.wait()
                tls = files(folder, "root") if uses_tls else None
                for _ in range(5):
                    clients.append(await stack.enter_async_context(greeted(first, tls)))
                stopping.setattr(trio, "sleep", noted_sleep)
                stopping.setattr(Driver, "hand_over", noted_hand_over)
                nursery.cancel_scope.cancel()
        steps.append(("stopped", await served(clients)))
        peers.cancel_scope.cancel()
    return steps


@pytest.mark.parametrize("uses_tls", [False, True], ids=["plaintext", "tls"])
async def test_a_node_with_a_peer_hands_over_and_then_closes_its_clients_in_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, uses_tls: bool
) -> None:
    assert await steps_of_a_stop(tmp_path, monkeypatch, nodes=2, uses_tls=uses_tls) == [
        ("handed over", [0, 1, 2, 3, 4]),
        ("pause", [0, 1, 2, 3, 4]),
        ("pause", [0, 1, 2]),
        ("stopped", []),
    ]


async def test_a_node_without_a_peer_closes_all_its_clients_without_a_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await steps_of_a_stop(tmp_path, monkeypatch, nodes=1, uses_tls=False) == [
        ("handed over", [0, 1, 2, 3, 4]),
        ("stopped", []),
    ]
