"""Idle watchers are clients that watch a key that never changes. The module works with both trio and asyncio.

The watchers run in a separate process, since the packets that they receive would slow down a Python load
generator. That process is a load generator with ``--idle-watchers``. It prints ``watching`` when all watches
are open, and runs until the harness kills it. It exits if a watch ends, or if its standard input is closed.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterable, Iterable
from typing import Final, NoReturn

import anyio

from quorate.bench.harness.arguments import show
from quorate.bench.load.runs.recording import LoadFailed

WATCHING: Final = "watching"


async def keep_watching(watches: Iterable[AsyncIterable[object]]) -> NoReturn:
    """Prints that the watches are open, and consumes their events until standard input is closed. Raises
    LoadFailed or a watch's error, in an exception group."""
    async with anyio.create_task_group() as tasks:
        for watch in watches:
            tasks.start_soon(_consume_events, watch)
        show(WATCHING)
        await anyio.wait_readable(sys.stdin.fileno())
        tasks.cancel_scope.cancel()
    raise LoadFailed("the parent process has exited")


async def _consume_events(watch: AsyncIterable[object]) -> None:
    async for _ in watch:  # A watch on a follower may begin with the put that created the key.
        pass
    raise LoadFailed("a watch ended")
