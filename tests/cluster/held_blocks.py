"""A block of each type that holds a grant, and ways to leave it in another place than it was entered."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import anyio

import quorate
import quorate.blocking
from quorate import Client
from tests.helpers.waiting import GUARD_S


@asynccontextmanager
async def connected(url: str) -> AsyncIterator[Client]:
    """A client whose session outlasts the guard, so that no expiry frees anything."""
    with anyio.fail_after(GUARD_S):
        async with quorate.connect(url, session_timeout=10 * GUARD_S) as client:
            yield client


async def blocks_of(client: Client) -> list[Any]:
    """One block of every type."""
    await client.work_queue("tasks").submit(1)
    return [
        client.lock("lock"),
        client.lock("again", reentrant=True),
        client.locks("a", "b"),
        client.read_write_lock("r").read(),
        client.read_write_lock("w").write(),
        client.semaphore("one"),
        client.map("keys").lock("key"),
        client.election("leader").campaign(),
        client.map("cached").cached(),
        await client.group("group").join("member"),
        await client.work_queue("tasks").take(),
        await client.kv("kv").grant(),
        await client.barrier("round", parties=1).enter(),
        client.map("keys").watch(),
    ]


async def check_free(client: Client) -> None:
    for lock in (
        client.lock("lock"),
        client.lock("again"),
        client.locks("a", "b"),
        client.read_write_lock("r").write(),
        client.read_write_lock("w").write(),
        client.semaphore("one"),
        client.map("keys").lock("key"),
    ):
        grant = await lock.try_acquire()
        assert grant is not None, lock
        await grant.release()
    assert await client.election("leader").leader() is None
    assert await client.group("group").member("member") is None


async def rows(block: Any) -> AsyncGenerator[Any]:
    async with block as held:
        yield held
        await anyio.sleep_forever()


class Delegating:
    def __init__(self, handle: Any) -> None:
        self.handle = handle

    async def __aenter__(self) -> Any:
        return await self.handle.__aenter__()

    async def __aexit__(self, *error: Any) -> Any:
        return await self.handle.__aexit__(*error)

    def __enter__(self) -> Any:
        return self.handle.__enter__()

    def __exit__(self, *error: Any) -> None:
        self.handle.__exit__(*error)
