"""Fills the directory of an embedded node with what level 8 added, and dies:

    python -P tests/compat/state_of_level_8.py DIRECTORY

That is a lock whose slot has moved and joined its holder's registration, a lock that was deleted while it is
held, and an idle one.
"""

from __future__ import annotations

import os
import signal
import sys

import trio

import quorate
from quorate.router.slots import slot_of_name


async def fill(client: quorate.Client) -> None:
    """Leaves the client holding two locks."""
    idle = await client.lock("idle").acquire()
    await idle.release()
    await client.value("last token").set(idle.token)
    await client.lock("moved").acquire()
    shard_map = await client.shard_map()
    slot = slot_of_name(shard_map.salt, "", "moved")
    await client.admin("slot-move", 3 - shard_map.group(slot), slot, slot)
    while (await client.admin("cluster"))["moves"]:  # noqa: ASYNC110  # There is no event for it.
        await trio.sleep(0.05)
    assert await client.lock("moved").try_acquire() is None  # It is sent when the slot has joined.
    await client.lock("deleted").acquire()
    async with trio.open_nursery() as nursery:  # The holder's own deletion would let go.
        nursery.start_soon(client.lock("deleted").delete)


async def check(client: quorate.Client) -> None:
    """Checks what :func:`fill` has left."""
    assert await client.lock("moved").holder() is not None
    assert not await client.lock("deleted").exists()
    assert await client.lock("deleted").try_acquire() is None
    assert (await client.lock("idle").acquire()).token > await client.value("last token").get()


async def main(directory: str) -> None:
    """Fills the directory."""
    async with quorate.embedded(directory, groups=2, session_timeout=3600) as client:
        await fill(client)
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
