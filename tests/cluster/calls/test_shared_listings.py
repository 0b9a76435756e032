"""Several tasks can loop over one listing: each item goes to one of them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

import quorate
import quorate.blocking
from quorate.testing import Node
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

SIZE = 1500
"""More than a page has."""
LISTINGS: dict[str, Callable[[quorate.Client], AsyncIterator[Any]]] = {
    "map": lambda client: client.map("map").items(),
    "set": lambda client: client.set("set").elements(),
    "sorted map": lambda client: client.sorted_map("sorted map").range(limit=SIZE),
    "pages": lambda client: client.sorted_map("sorted map").pages(),
    "list": lambda client: client.list("list").slice(),
    "multimap": lambda client: client.multimap("multimap").items(),
    "counter map": lambda client: client.counter_map("counter map").most_common(SIZE),
    "log": lambda client: client.log("log").read(),
    "tail": lambda client: client.log("log").tail(0),
}


async def fill(client: quorate.Client) -> None:
    numbers = range(SIZE)
    await client.map("map").put_many({number: number for number in numbers})
    await client.set("set").add_all(numbers)
    await client.sorted_map("sorted map").put_many({number: number for number in numbers})
    await client.list("list").extend(numbers)
    await client.multimap("multimap").put_many([("key", number) for number in numbers])
    await client.counter_map("counter map").add_many(numbers)
    await client.log("log").append_many(numbers)


def test_each_item_of_a_shared_listing_goes_to_one_task(node: Node) -> None:
    async def share(items: AsyncIterator[Any]) -> Counter[str]:
        found: Counter[str] = Counter()

        async def take() -> None:
            async for item in items:
                found.update(map(repr, item.items if isinstance(item, quorate.Page) else [item]))
                await asyncio.sleep(0)
                if found.total() >= SIZE:
                    break

        tasks = [asyncio.ensure_future(take()) for _ in range(4)]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        return found

    async def main() -> None:
        async with quorate.connect(node.url) as client:
            await fill(client)
            for name, listing in LISTINGS.items():
                found = await share(listing(client))
                assert (len(found), found.total()) == (SIZE, SIZE), name

    asyncio.run(main())


def test_a_thread_with_an_event_loop_can_iterate_like_any_other(node: Node) -> None:
    async def main() -> None:
        with quorate.blocking.connect(node.url) as client:
            client.set("iterated in a loop").add(1)
            assert list(client.set("iterated in a loop")) == [1]
            jobs = client.work_queue("worked on in a loop")
            jobs.submit_many(range(2))
            tasks = jobs.work(timeout=GUARD_S)
            first = next(tasks)
            waiting = asyncio.get_running_loop().run_in_executor(None, next, tasks)
            first.complete()
            assert (await waiting).complete()

    asyncio.run(main())
