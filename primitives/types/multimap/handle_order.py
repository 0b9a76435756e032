"""Makes a client send its writes to a multimap in the order in which they were called. Without this, a put
that must read first could be overtaken by a later write."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import anyio

from quorate.primitives.handles.gathering import Gathering, GatheringPort
from quorate.primitives.handles.reference import Reference

_PENDING_WRITES: Final[dict[tuple[Gathering, str, str], deque[anyio.Event]]] = {}
"""For each (client, namespace, name), the queue of writes that have begun but are not sent yet."""


@asynccontextmanager
async def hold_write_order(port: GatheringPort, ref: Reference) -> AsyncIterator[None]:
    """Reserves a write's position in the send order. While the block runs, later writes are held back. On
    exit, the block waits until all earlier writes have been sent. Send the write immediately after the
    block."""
    if port.gathering.step is not None:
        yield
        return
    queue_key, turn = (port.gathering, ref.namespace, ref.name), anyio.Event()
    queue = _PENDING_WRITES.setdefault(queue_key, deque())
    queue.append(turn)
    try:
        yield
        if queue[0] is not turn:
            await turn.wait()
    finally:
        queue.remove(turn)
        if queue:
            queue[0].set()
        else:
            del _PENDING_WRITES[queue_key]


async def wait_for_turn(port: GatheringPort, ref: Reference) -> None:
    """Waits until the earlier writes are sent."""
    if (port.gathering, ref.namespace, ref.name) in _PENDING_WRITES:
        async with hold_write_order(port, ref):
            pass
