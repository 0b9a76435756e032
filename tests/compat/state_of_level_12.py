"""Checks ``store_level_12``, an embedded node's directory.

One session has acquired more locks of one slot at once than a group stored answers for at lower levels.
"""

from __future__ import annotations

import quorate

LOCKS = 1100


async def check(client: quorate.Client) -> None:
    for number in range(LOCKS):
        assert await client.map("locks").lock(number).holder() is not None
