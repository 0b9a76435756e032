"""A member serves many senders under trio, under asyncio and with threads."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest

import quorate
import quorate.blocking
from quorate.testing import Node
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("kind", ["trio", "asyncio", "threads"])
def test_each_sender_gets_its_reply_and_a_failed_message_stays(kind: str, node: Node) -> None:
    name, stop, handled = f"served under {kind}", threading.Event(), list[int]()

    def negate(message: quorate.Message) -> int:
        handled.append(message.value)
        if handled.count(50) == 1 and message.value == 50:
            raise KeyError
        return -message.value

    async def serve_async() -> None:
        async def handle(message: quorate.Message) -> int:
            return negate(message)

        async with (
            quorate.connect(node.url, session_timeout=10 * GUARD_S) as client,
            client.group(name).register("a") as member,
        ):
            with pytest.raises(KeyError):
                await member.serve(handle)
            await member.serve(handle, until=lambda: anyio.to_thread.run_sync(stop.wait))

    def serve_in_threads() -> None:
        with group.join("a") as member:
            with pytest.raises(KeyError):
                member.serve(negate)
            member.serve(negate, until=stop.wait)

    with (
        quorate.blocking.connect(node.url, session_timeout=10 * GUARD_S) as client,
        ThreadPoolExecutor() as pool,
    ):
        group = client.group(name)
        sends = [client.submit(group.send_any, number) for number in range(100)]
        serving = pool.submit(
            serve_in_threads if kind == "threads" else lambda: anyio.run(serve_async, backend=kind)
        )
        try:
            assert [send.result(GUARD_S).value for send in sends] == [-number for number in range(100)]
        finally:
            stop.set()
        serving.result(GUARD_S)
    assert sorted(handled) == sorted([50, *range(100)])
