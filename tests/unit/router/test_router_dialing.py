"""Opening the sockets of a client."""

import socket

import anyio.to_thread

from quorate.router.links.dialing import open_socket
from tests.helpers.waiting import GUARD_S


async def test_a_name_is_resolved_in_a_process_that_can_start_no_thread(monkeypatch):
    async def refuse(*_, **__):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(anyio.to_thread, "run_sync", refuse)
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = server.getsockname()
        with await open_socket("localhost", address[1], GUARD_S) as opened:
            assert opened.getpeername() == address
