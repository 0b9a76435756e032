"""Calls of several requests on a real node, from each kind of client and from the command line."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
import trio

import quorate
import quorate.blocking
from quorate.ops.cli.exits import CONDITION, UNKNOWN
from quorate.primitives.types.queue.machine import OFFER_MANY_MAX
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.testing import Node
from tests.helpers.devprocess import Run

pytestmark = pytest.mark.cluster

MANY = range(PAGE_ROWS_MAX + 2)


@pytest.mark.parametrize("loop", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"])
def test_an_async_client_reports_a_part_and_follows_moved_elements(
    node: Node, quorate_namespace: str, loop: Callable[[Any], None]
) -> None:
    async def main() -> None:
        async with quorate.connect(f"{node.url}/{quorate_namespace}") as client:
            numbers = client.counter_map("numbers", partitions=2)
            await numbers.set(0, 2**63 - 1)
            with pytest.raises(quorate.OverflowRefused) as raised:
                await numbers.add_many(range(50))
            assert raised.value.retry is quorate.Retry.AMBIGUOUS

            elements = client.list("elements")
            await elements.extend(MANY)
            shown = aiter(elements)
            assert await anext(shown) == await elements.pop(0)
            assert [element async for element in shown] == list(MANY[1:])

    loop(main)


def test_a_blocking_client_reports_a_part_and_follows_moved_entries(node: Node) -> None:
    with quorate.blocking.connect(node.url) as client:
        with pytest.raises(quorate.QueueFull) as raised:
            client.queue("mail", capacity=OFFER_MANY_MAX).offer_many(MANY)
        assert (raised.value.retry, raised.value.offered) == (quorate.Retry.AMBIGUOUS, OFFER_MANY_MAX)

        views = client.counter_map("views", pinned=True)
        views.add_many({key: key for key in MANY})
        ranking = views.least_common()
        first = next(ranking)
        views.add_many({0: 10**6, MANY[-1]: -(10**6)})
        assert [first, *ranking] == [(key, key) for key in MANY]


def test_the_exit_code_tells_whether_a_full_queue_took_a_part(run: Run) -> None:
    offer = ("queue", "offer", "small", f"--capacity={OFFER_MANY_MAX}", *["x"] * (OFFER_MANY_MAX + 1))
    code, _, errors = run(*offer)
    assert code == UNKNOWN
    assert f"only the first {OFFER_MANY_MAX} elements were added" in errors
    assert run(*offer)[0] == CONDITION
