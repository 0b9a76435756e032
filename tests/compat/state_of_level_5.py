"""Checks ``store_level_5``, an embedded node's directory.

The entries carry their level, and so do the groups. It has a counter, the name of a deleted generator, and a
task that may fail once and has lost a worker.
"""

from __future__ import annotations

from typing import Final

import quorate

TAKEN: Final = 1000
"""The deleted generator has given out so many numbers."""


async def check(client: quorate.Client) -> None:
    assert await client.counter("counter").get() == 5
    task = await client.work_queue("tasks", attempts=1).take()
    assert (task.value, task.attempt) == ("kept", 2), "a lost worker is no failed attempt"
    assert await client.id_generator("ids").next() > TAKEN, "a number is never given twice"
