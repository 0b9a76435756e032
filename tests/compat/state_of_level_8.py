"""Checks ``store_level_8``, an embedded node's directory.

It has a lock whose slot has moved and joined its holder's registration, a lock that was deleted while it is
held, and an idle one.
"""

from __future__ import annotations

import quorate


async def check(client: quorate.Client) -> None:
    assert await client.lock("moved").holder() is not None
    assert not await client.lock("deleted").exists()
    assert await client.lock("deleted").try_acquire() is None
    assert (await client.lock("idle").acquire()).token > await client.value("last token").get()
