"""Fills the directory of an embedded node with what level 12 added, and dies:

    python -P tests/compat/state_of_level_12.py DIRECTORY

One session acquires more locks of one slot at once than a group stores answers for at lower levels.
"""

from __future__ import annotations

import os
import signal
import sys

import trio

import quorate

LOCKS = 1100


async def fill(client: quorate.Client) -> None:
    """Leaves the client holding all locks."""
    locks = client.map("locks", pinned=True)
    await locks.put("exists", True)
    async with trio.open_nursery() as nursery:
        for number in range(LOCKS):
            nursery.start_soon(locks.lock(number).acquire)


async def check(client: quorate.Client) -> None:
    """Checks what :func:`fill` has left."""
    for number in range(LOCKS):
        assert await client.map("locks").lock(number).holder() is not None


async def main(directory: str) -> None:
    """Fills the directory."""
    async with quorate.embedded(directory, groups=1, session_timeout=3600) as client:
        await fill(client)
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
