"""Moves a group's leadership for an administrator, at the command line or in the dashboard."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

import trio

from quorate.primitives.errors import Overloaded, Unavailable
from quorate.router.client.admin import retry_refused
from quorate.router.client.client import Client
from quorate.router.wire.answers import GroupReport

POLL_S: Final = 0.05
"""Interval between checks for the new leader."""
ATTEMPT_S: Final = 1.5
"""The seconds to wait for one leadership transfer. After that time the transfer has failed, because a leader
abandons a transfer after an election timeout."""
ATTEMPTS_MAX: Final = 3
"""The maximum number of transfer requests for one move of a leadership. It is low because the group accepts
no writes during an attempt."""


async def move_leadership(
    client: Client, send_request: Callable[..., Awaitable[Any]], group: int, node: int
) -> bool:
    """Transfers the group's leadership to ``node``, and waits until that node is seen to lead. Returns False
    if it was the leader already. ``send_request`` sends the request, as ``client.admin`` does.

    A request only starts a transfer. The node may fail to start an election in time, or may lose it. The
    balancer may also move the leadership again between two checks. So the request is repeated if the node is
    not seen to lead."""
    if not await send_request("group-transfer", group, node):
        return False
    for _ in range(ATTEMPTS_MAX - 1):
        with trio.move_on_after(ATTEMPT_S):
            await _wait_until_leader(client, group, node)
            return True
        try:
            if not await client.admin("group-transfer", group, node):
                return True
        except Unavailable, Overloaded:
            continue  # The election is still in progress, or the node has fallen behind.
    await _wait_until_leader(client, group, node)
    return True


async def _wait_until_leader(client: Client, group: int, node: int) -> None:
    while True:
        report: GroupReport = await retry_refused(lambda: client.admin("group", group), POLL_S)
        if report["leader"] == node:
            return
        await trio.sleep(POLL_S)
