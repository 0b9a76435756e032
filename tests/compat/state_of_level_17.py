"""Writes and checks ``store_level_17``, the directory of a restored node.

Its cluster began with a revision from the clock. It has each kind of generated number: from before the
restore, of primitives that are deleted, and of an import. A log has a gap, and an election has a deposed
leader that has yet to resign. A lock is forfeited, and a queue has set an element aside for a short session.
The last writes are only in the log.

To add a stored form, extend :func:`_write` and :func:`check`, and run ``make_store.py``.
"""

from __future__ import annotations

import os
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import Final

import trio
import trio.testing

import quorate
from quorate.ops.backups import restoring, saving
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.queue.machine import Op as QueueOp
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers.generated_numbers import assert_rising, delete, export, generate, load
from tests.helpers.replicas import configs, running
from tests.helpers.waiting import GUARD_S

_PREFIXES: Final = ("restored ", "deleted ", "logged ")
_HOUR_S: Final = 3600


async def _write(client: quorate.Client, holder: quorate.Client) -> None:
    await client.log("gap").append("after")
    await load(client, await export(client))
    numbers = await generate(client, "restored ", "deleted ")
    await delete(client, "deleted ")
    await load(client, await export(client), "copy")
    grant = await holder.lock("forfeited", delay=_HOUR_S).acquire()
    await holder.command(grant._ref, LockOp.FORFEIT, [grant.token])
    await client.log("gap").retain(entries=100)
    await client.log("gap").retain(size=10_000)
    await holder.election("deposed").stand("old")
    leader = (await client.election("deposed").leadership()).leader
    assert leader is not None and await client.election("deposed").evict(leader)
    numbers |= await generate(client, "logged ")
    await client.value("numbers").set(numbers)


async def _set_aside(taker: quorate.Client) -> None:
    queue = taker.queue("aside")
    await queue.clear()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(taker.command, queue._ref, QueueOp.AWAIT, [], deferred=True))
        await trio.testing.wait_all_tasks_blocked()
        await queue.offer("kept")
    assert await queue.size() == 0


async def check(client: quorate.Client) -> None:
    """Checks what the directory holds, and that its numbers continue."""
    before, after = [entry async for entry in client.log("gap").read()]
    assert (before.index, before.value, after.value) == (0, "before", "after") and after.index > 1
    assert await client.log("gap").size() == 2
    assert (await client.work_queue("restored task id").stats()).submitted == 2
    leader = (await client.election("deposed").leadership()).leader
    assert leader is not None and not await client.election("deposed").evict(leader), "it is deposed already"
    assert await client.lock("forfeited").holder() is None
    assert await client.lock("forfeited").try_acquire() is None, "its delay applies"
    info = await client.log("gap").info()
    assert (info.max_entries, info.max_bytes) == (100, 10_000)
    with trio.fail_after(GUARD_S):
        assert await client.queue("aside").take() == "kept"
    assert await client.work_queue("deleted task id", namespace="copy").submit(None) > 1
    numbers = await client.value("numbers").get()
    assert numbers is not None
    assert_rising(numbers, await generate(client, *_PREFIXES))


async def main(data: Path) -> None:
    """Fills the directory ``data``, and kills this process."""
    with tempfile.TemporaryDirectory() as scratch:
        config = configs(Path(scratch), "n1", groups=2)["n1"]
        async with running(config) as client:
            await generate(client, "restored ")
            await client.log("gap").append("before")
            await saving.save(client, Path(scratch, "backup"))
        restoring.restore(Path(scratch, "backup"), data, "n1", RestoreOptions(), lock_wait_s=0)
    restored = quorate.ReplicaConfig(name="n1", data=data, listen=config.listen, cluster=config.cluster)
    url = f"quorate://{config.listen}"
    async with running(restored) as client, quorate.connect(url, session_timeout=_HOUR_S) as holder:
        await _write(client, holder)
        async with quorate.connect(url, session_timeout=2) as taker:
            await _set_aside(taker)
            os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    trio.run(main, Path(sys.argv[1]))
