"""A program that stands still while it connects, as at a breakpoint, only loses time."""

import socket
import threading
import time

import anyio
import pytest

import quorate
import quorate.blocking
from quorate.router.wire.connection import encode_refused
from quorate.shards.frontends.gate.connection_limits import GREETING_S
from tests.helpers.devprocess import Dev
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
CLIENTS = 16


async def start_all(url):
    async def start(passes):
        """Each client has had another number of passes of the loop when the pause begins."""
        for _ in range(passes):
            await anyio.lowlevel.checkpoint()
        async with quorate.connect(url) as client:
            await client.counter("starts").increment()

    with anyio.fail_after(GUARD_S):
        async with anyio.create_task_group() as starts:
            for passes in range(CLIENTS):
                starts.start_soon(start, passes)
            for _ in range(CLIENTS):
                await anyio.lowlevel.checkpoint()
            time.sleep(1.4 * GREETING_S)  # noqa: ASYNC251  # The whole event loop must stand still.


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_client_connects_again_after_a_pause(backend, tls):
    with Dev(*["--tls"] * tls, groups=1) as dev:
        url = dev.wait_for(r"ready: (\S+)")[1]
        anyio.run(start_all, url, backend=backend)
        with quorate.blocking.connect(url) as client:
            assert client.counter("starts").get() == CLIENTS


def test_a_client_connects_again_after_its_greeting_came_too_late():
    def refuse_twice():
        for _ in range(2):
            with listener.accept()[0] as connection:
                connection.recv(4096)
                connection.sendall(encode_refused("unavailable", "the client sent no greeting within 5 s"))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(GUARD_S)
        node = threading.Thread(target=refuse_twice)
        node.start()
        with quorate.blocking.connect(f"quorate://127.0.0.1:{listener.getsockname()[1]}") as client:
            call = client.submit(client.counter("starts").get)
            node.join()
            assert call.cancel(), call.exception()
