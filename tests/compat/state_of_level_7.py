"""Checks ``store_level_7``, an embedded node's directory.

It has a work queue with two tasks, of which the rate permits one more, and a map whose entry counts members.
Co-located primitives had a transaction that took effect, and one that did not.
"""

from __future__ import annotations

import quorate


async def check(client: quorate.Client) -> None:
    jobs, parts = client.work_queue("jobs"), client.map("parts")
    assert await jobs.limits() == quorate.WorkLimits(1, 1_000_000, 3, 5)
    assert [task.value async for task in jobs.tasks()] == ["c", "d"]
    assert [task.value for task in await jobs.take_many(2)] == ["c"]
    assert await parts.add_once("report", "south") == quorate.Added(False, 2)
    assert await parts.add_once("report", "west") == quorate.Added(True, 3)
    shop = client.together("shop 17")
    assert await shop.transact((shop.counter("stock").get,), (shop.log("audit").size,)) == (5, 1)
