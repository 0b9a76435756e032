"""Checks ``store_level_6``, an embedded node's directory.

It has a key space of etcd's clients, with a lease and a range that was removed at once. Of its eight
revisions, the first two are compacted.
"""

from __future__ import annotations

from typing import Final

import quorate

MANY: Final = [b"many/%03d" % number for number in range(300)]
LEASE: Final = -6


async def check(client: quorate.Client) -> None:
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
