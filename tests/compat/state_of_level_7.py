"""Fills the directory of an embedded node with what level 7 added, and dies:

    python -P tests/compat/state_of_level_7.py DIRECTORY

That is a work queue with limits and tasks that end, and a map whose entry counts members.
"""

from __future__ import annotations

import os
import signal
import sys

import trio

import quorate


async def fill(client: quorate.Client) -> None:
    """Leaves two tasks, of which the rate permits one more."""
    jobs, parts = client.work_queue("jobs"), client.map("parts")
    await jobs.submit_many(["purged"] * 3)
    await jobs.clear(waiting_only=True)
    await jobs.set_limits(rate=1, per=1_000_000, burst=3, running=5)
    await jobs.submit_many(["a", "b", "c", "d"], ttl=1_000_000)
    await jobs.complete_many(await jobs.take_many(2))
    for member in ("north", "south", "north"):
        await parts.add_once("report", member, ttl=1000)
    await parts.set_ttl("report", None)


async def check(client: quorate.Client) -> None:
    """Checks what :func:`fill` has left."""
    jobs, parts = client.work_queue("jobs"), client.map("parts")
    assert await jobs.limits() == quorate.WorkLimits(1, 1_000_000, 3, 5)
    assert [task.value async for task in jobs.tasks()] == ["c", "d"]
    assert [task.value for task in await jobs.take_many(2)] == ["c"]
    assert await parts.add_once("report", "south") == quorate.Added(False, 2)
    assert await parts.add_once("report", "west") == quorate.Added(True, 3)


async def main(directory: str) -> None:
    """Fills the directory."""
    async with quorate.embedded(directory, groups=2) as client:
        await fill(client)
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
