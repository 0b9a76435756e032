"""Fills the directory of an embedded node with what level 6 added, and dies:

    python -P tests/compat/state_of_level_6.py DIRECTORY

That is a key space of etcd's clients, with earlier revisions, a lease and a range that was removed at once.
"""

from __future__ import annotations

import os
import signal
import sys
from typing import Final

import trio

import quorate
from quorate import EtcdPut

MANY: Final = [b"many/%03d" % number for number in range(300)]
LEASE: Final = -6


async def fill(client: quorate.Client) -> None:
    """Leaves eight revisions, of which the first two are compacted."""
    etcd = client.etcd()
    await etcd.put("mode", "green")
    await etcd.put("mode", "blue")
    await etcd.compact(3)
    await etcd.grant(1_000_000_000, lease=LEASE)
    await etcd.put("member", b"\xff", lease=LEASE)
    for first in range(0, len(MANY), 100):
        await etcd.transact([], [EtcdPut(key, b"") for key in MANY[first : first + 100]])
    assert await etcd.remove_range(prefix="many/") == len(MANY)


async def check(client: quorate.Client) -> None:
    """Checks what :func:`fill` has left."""
    etcd = client.etcd()
    assert await etcd.history() == (3, 8)
    assert [entry async for entry in etcd.range()] == [
        (b"member", b"\xff", 4, 4, 1, LEASE),
        (b"mode", b"blue", 3, 2, 2, 0),
    ]
    assert [entry.key async for entry in etcd.range(prefix="many/", revision=7)] == MANY
    async with etcd.watch(revision=3) as events:
        told = [await anext(events) for _ in range(1 + 2 * len(MANY))]
    assert [event.key for event in told] == [b"member", *MANY, *MANY]
    assert await etcd.revoke(LEASE)
    assert await etcd.put("mode", "red") == 10


async def main(directory: str) -> None:
    """Fills the directory."""
    async with quorate.embedded(directory, groups=2) as client:
        await fill(client)
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
