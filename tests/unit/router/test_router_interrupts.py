"""Ctrl-C at the worst moments of a client."""

from __future__ import annotations

import signal
from collections.abc import Callable
from typing import Any

import pytest
import trio

import quorate
from quorate.primitives.types.queue import handle as queue
from quorate.router.client import trio_driver as client_driver
from quorate.router.client.trio_driver import TrioDriver
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving

pytestmark = pytest.mark.usefixtures("interrupts_heeded")


def interrupting(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps ``function``, so that an interrupt arrives before its first call."""
    signals = [signal.SIGINT]

    def interrupted(*args: Any) -> Any:
        while signals:
            signal.raise_signal(signals.pop())
        return function(*args)

    return interrupted


def test_an_interrupt_between_starting_and_awaiting_a_call_ends_only_that_call(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main() -> None:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            counter = client.counter("c")
            await counter.increment()
            with monkeypatch.context() as patch:
                waits = client_driver._wait_task_rescheduled
                patch.setattr(client_driver, "_wait_task_rescheduled", interrupting(waits))
                with pytest.raises(KeyboardInterrupt):
                    while True:  # If an answer is quicker, the interrupt ends the next call.
                        await counter.increment()
            assert not client._driver._waiting
            assert await counter.increment() >= 2

    trio.run(main)


def test_an_interrupt_while_a_client_leaves_ends_it_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Like pressing Ctrl-C twice."""
    monkeypatch.setattr(TrioDriver, "_next_poll", interrupting(TrioDriver._next_poll))

    async def main() -> None:
        async with serving(ModelCluster()) as server:
            with pytest.raises(KeyboardInterrupt):
                async with quorate.connect(server.url) as client:
                    await client.counter("c").increment()

    trio.run(main)


def test_an_interrupt_does_not_lose_what_a_call_took(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            await client.queue("q").offer("first")
            monkeypatch.setattr(
                queue.Queue, "_decode_taken_element", interrupting(queue.Queue._decode_taken_element)
            )
            taken = []
            with pytest.raises(KeyboardInterrupt):
                taken.append(await client.queue("q").take())
                await trio.sleep_forever()
            assert taken == ["first"]

    trio.run(main)
