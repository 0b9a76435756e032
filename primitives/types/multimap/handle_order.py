"""Keeps a client's writes to a multimap in the order in which they begin, although a put may read first."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import anyio

from quorate.primitives.handles.gathering import Gathering, GatheringPort
from quorate.primitives.handles.reference import Reference

_LINES: Final[dict[tuple[Gathering, str, str], deque[anyio.Event]]] = {}
"""For each (client, namespace, name), the queue of writes that have begun but are not sent yet."""


@asynccontextmanager
async def keeping_turn(port: GatheringPort, ref: Reference) -> AsyncIterator[None]:
    """Reserves a write's position in the send order. Later writes are held back during the block, and leaving
    it waits for the earlier ones. Send the write immediately after the block."""
    if port.gathering.step is not None:
        yield
        return
    place, turn = (port.gathering, ref.namespace, ref.name), anyio.Event()
    line = _LINES.setdefault(place, deque())
    line.append(turn)
    try:
        yield
        if line[0] is not turn:
            await turn.wait()
    finally:
        line.remove(turn)
        if line:
            line[0].set()
        else:
            del _LINES[place]


async def wait_for_turn(port: GatheringPort, ref: Reference) -> None:
    """Waits until the earlier writes are sent."""
    if (port.gathering, ref.namespace, ref.name) in _LINES:
        async with keeping_turn(port, ref):
            pass
