"""Writes and checks ``store_level_17``, the directory of a restored node.

Its cluster began with a revision from the clock. It has each kind of generated number: from before the
restore, of primitives that are deleted, and of an import. A log has a gap, and an election has a deposed
leader that has yet to resign. A lock is forfeited, and a queue has set an element aside for a short session.
A work queue has bundles, lanes, lines, outcomes, a removed running task and a task that runs apart.
A dead letter has timed out, and a state machine has notes of its record's fields. The log has transactions
with both shortcuts, and a batch of a group's messages. The last writes are only in the log.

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
from quorate.primitives.types.work_queue.machine_changes import APART_AFTER_LOSSES
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers.generated_numbers import assert_rising, delete, export, generate, load
from tests.helpers.replicas import configs, running
from tests.helpers.waiting import GUARD_S

_PREFIXES: Final = ("restored ", "deleted ", "logged ")
_ACCOUNTS: Final = 16
_HOUR_S: Final = 3600
_YEAR_S: Final = 365 * 24 * _HOUR_S


async def _write_work_queue(client: quorate.Client, holder: quorate.Client) -> None:
    jobs = client.work_queue("tenants")
    await jobs.submit("result", keep_result=_YEAR_S)
    await (await jobs.take()).complete("kept")
    await jobs.submit("removed")
    await jobs.remove((await holder.work_queue("tenants").take()).id)
    await jobs.set_lane_limits(running=5)
    await jobs.set_lane_limits("a", rate=1, per=_YEAR_S, burst=3)
    await jobs.submit_many(["bundled 1", "bundled 2"])
    await jobs.submit_many(["first", "second"], lane="a", sequence="s")
    await jobs.submit("keyed", key="k", lane="b")
    await jobs.pause()


async def _wait_until_unassigned(jobs: quorate.WorkQueue) -> None:
    with trio.fail_after(GUARD_S):
        while True:
            if not (await jobs.stats()).assigned:
                break
            await trio.sleep(0.1)


async def _lose_workers(client: quorate.Client, url: str) -> None:
    """Leaves two tasks that run apart, of which a session of an hour will hold one."""
    jobs = client.work_queue("apart")
    await jobs.submit_many([1, 2])
    for _ in range(APART_AFTER_LOSSES):
        async with quorate.connect(url, session_timeout=2) as worker:
            for task in await worker.work_queue("apart").take_many(2):
                task.abandon()
            await trio.sleep(1)  # Losses within half a session timeout count as one.
        await _wait_until_unassigned(jobs)


async def _check_work_queues(client: quorate.Client) -> None:
    jobs = client.work_queue("tenants")
    assert await jobs.stats() == quorate.WorkStats(4, 0, 1, 0, 0, 7, 1, blocked=1, paused=True)
    ids = [task.id async for task in jobs.tasks()]
    assert len(ids) == 5 and await jobs.result(ids[0] - 2) == "kept"
    assert await jobs.lane_limits("a") == quorate.WorkLimits(1, _YEAR_S, 3, 5)
    assert await jobs.submit("again", key="k") == ids[-1]
    await jobs.resume()
    tasks = await jobs.take_many(9)
    assert [task.value for task in tasks] == ["bundled 1", "first", "keyed", "bundled 2"]
    await jobs.complete_many(tasks)
    assert (await jobs.take()).value == "second"
    task = await client.work_queue("apart").take()
    assert (task.value, task.attempt, task.failures) == (2, APART_AFTER_LOSSES + 1, 0)


async def _write_calls(client: quorate.Client, holder: quorate.Client) -> None:
    late = client.work_queue("late", attempts=1)
    await late.submit("task")
    await late.take(limit=0.05)
    await _wait_until_unassigned(late)
    await client.machine("door", kind="Door").call("enter", {"name": "first"}, visits=2)
    # Of these pairs, some share a group. All keys together do not.
    accounts = client.map("accounts")
    for keys in (*[(key, key + 1) for key in range(_ACCOUNTS - 1)], range(_ACCOUNTS)):
        await client.transact(*[(accounts.increment, key) for key in keys], across_groups=True)
    membership = await holder.group("desk").join("clerk")

    async def answer(message: quorate.Message) -> int:
        return await client.counter("answered").add(message.value)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(membership.serve, answer)
        async with trio.open_nursery() as senders:
            for number in (1, 2, 3):
                senders.start_soon(client.group("desk").send, "clerk", number)
        nursery.cancel_scope.cancel()


async def _check_calls(client: quorate.Client) -> None:
    assert [task.error async for task in client.work_queue("late").dead_letters()] == ["timed out"]
    assert await client.machine("door").ask("look") == {"name": "first", "visits": 2}
    await client.machine("door").call("enter", {"name": "second"})
    balances = await client.map("accounts").get_many(range(_ACCOUNTS))
    assert list(balances.values()) == [2, *[3] * (_ACCOUNTS - 2), 2]
    assert await client.counter("answered").get() == 6
    assert await client.group("desk").member("clerk") is not None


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
    await _write_work_queue(client, holder)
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


async def _wait_for_rate(holder: quorate.Client, nursery: trio.Nursery) -> None:
    limit = holder.rate_limit("rate", rate=1, per=_HOUR_S)
    await limit.acquire("used")
    nursery.start_soon(limit.acquire, "used")
    await trio.testing.wait_all_tasks_blocked()
    assert (await limit.try_acquire("used")).retry_after > _HOUR_S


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
    await _check_work_queues(client)
    await _check_calls(client)
    decision = await client.rate_limit("rate", rate=1, per=_HOUR_S).try_acquire("used")
    assert decision.retry_after > _HOUR_S, "the key is used up, and has a waiter"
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
    restored = quorate.ReplicaConfig(
        name="n1",
        data=data,
        listen=config.listen,
        cluster=config.cluster,
        machines=["tests.compat.machine_of_level_17"],
    )
    url = f"quorate://{config.listen}"
    async with running(restored) as client, quorate.connect(url, session_timeout=_HOUR_S) as holder:
        await _write(client, holder)
        await _lose_workers(client, url)
        await holder.work_queue("apart").take()
        await _write_calls(client, holder)
        async with quorate.connect(url, session_timeout=2) as taker, trio.open_nursery() as nursery:
            await _wait_for_rate(holder, nursery)
            await _set_aside(taker)
            os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    trio.run(main, Path(sys.argv[1]))
