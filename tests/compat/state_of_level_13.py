"""Fills the directory of a node with what level 13 added, and dies:

    python -P tests/compat/state_of_level_13.py DIRECTORY

A dead client's session has marked calls: two with elements of a queue, and one that still waits. Settings
were changed, and a dead letter has an error.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from unittest.mock import patch

import trio
import trio.testing

import quorate
from quorate.shards.node.embedded import embedding
from quorate.shards.replica.interfaces.settings import EngineSettings

ELEMENTS = ["first", "second"]
SETTINGS = {
    "work_queue": "attempts",
    "queue": "capacity",
    "semaphore": "permits",
    "barrier": "parties",
    "latch": "count",
}


async def wait_and_die(directory: str) -> None:
    """Leaves a session with waiting calls."""
    async with (
        quorate.embedded(directory, groups=1, session_timeout=3600) as client,
        trio.open_nursery() as nursery,
    ):
        for kind, setting in SETTINGS.items():
            await getattr(client, kind)(kind, **{setting: 3}).configure(**{setting: 1})
        await client.work_queue("work_queue").submit("bad")
        await (await client.work_queue("work_queue").take()).fail(error="no such user")
        mail = client.queue("mail")
        await mail.offer("creates it")
        await mail.take()
        for _ in range(len(ELEMENTS) + 1):
            nursery.start_soon(mail.take)
        await trio.testing.wait_all_tasks_blocked()
        await mail.poll()  # It is applied after them.
        os.kill(os.getpid(), signal.SIGKILL)


async def offer_and_die(directory: str) -> None:
    """Offers elements to that session, which lives on as on a node with a network."""
    with patch.object(embedding, "EngineSettings", lambda has_all_clients: EngineSettings()):
        async with quorate.embedded(directory, groups=1) as client:
            await client.queue("mail").offer_many(ELEMENTS)
            assert await client.queue("mail").poll() is None
            os.kill(os.getpid(), signal.SIGKILL)


async def check(client: quorate.Client) -> None:
    """Checks that the elements return when the session ends, and that settings and errors are kept."""
    for kind, setting in SETTINGS.items():
        for number in (3, 1):
            assert await getattr(client, kind)(kind, **{setting: number}).exists()
    assert await client.barrier("barrier").parties() == 1
    assert [task.error async for task in client.work_queue("work_queue").dead_letters()] == ["no such user"]
    mail = client.queue("mail")
    assert [await mail.take() for _ in ELEMENTS] == ELEMENTS
    assert await mail.poll() is None


if __name__ == "__main__":
    if sys.argv[2:] == ["wait"]:
        trio.run(wait_and_die, sys.argv[1])
    else:
        subprocess.run([sys.executable, "-P", __file__, sys.argv[1], "wait"], check=False)
        trio.run(offer_and_die, sys.argv[1])
