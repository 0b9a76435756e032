"""Idle watchers: clients that watch a key which never changes. It runs on trio and on asyncio.

They have a process of their own, since the packets that they get would slow down a load in Python. That
process is a load generator with ``--idle-watchers``. It prints ``watching`` when all watches are open, and
runs until the harness kills it. It exits if a watch ends, or if its standard input does.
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
    """Reports that the watches are open, and keeps them so. Raises LoadFailed or a watch's error, in a
    group."""
    async with anyio.create_task_group() as tasks:
        for watch in watches:
            tasks.start_soon(_follow, watch)
        show(WATCHING)
        await anyio.wait_readable(sys.stdin.fileno())
        tasks.cancel_scope.cancel()
    raise LoadFailed("the parent process has exited")


async def _follow(watch: AsyncIterable[object]) -> None:
    async for _ in watch:  # A watch on a follower may begin with the put that created the key.
        pass
    raise LoadFailed("a watch ended")
